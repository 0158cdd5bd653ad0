package datagroup

import (
	"testing"

	"lockd/lease/leasepb"
)

// S1: a node that cannot confirm a grant must not take it back if another call with its key may deliver it.
func TestR13OnlyASoleCallMayTakeBackItsKey(t *testing.T) {
	type call struct {
		key                   byte
		isClosed, mayTakeBack bool
	}
	for name, calls := range map[string][]call{
		"alone":                {{key: 1, mayTakeBack: true}},
		"two of three share":   {{key: 1}, {key: 2, mayTakeBack: true}, {key: 1}},
		"beside a closed call": {{key: 1, isClosed: true}, {key: 1, mayTakeBack: true}},
	} {
		r := newContendedRig(t)
		var replies []*reply
		for _, c := range calls {
			rep, cancel := r.serve(r.waiter(c.key))
			r.commit()
			if c.isClosed {
				cancel()
			}
			replies = append(replies, rep)
		}
		r.release(1, "l")
		for i, c := range calls {
			got := replies[i]
			if !c.isClosed && got.code() != leasepb.Code_OK || (got.result.GetNewKey() != nil) != c.mayTakeBack {
				t.Errorf("%s: call %d got %v", name, i, got.result)
			}
		}
	}
}
