package routing

import (
	"errors"
	"testing"

	"google.golang.org/protobuf/proto"

	"lockd/lease"
)

// Whether a leader knows its answer at once or later: an error that it gives is the error of the call.
func TestErrorAsAnAnswer(t *testing.T) {
	later, earlier := &Promise{}, &Promise{}
	earlier.Settle(nil, lease.ErrWrongGroup)
	for name, answer := range map[string]any{"at once": lease.ErrWrongGroup, "known promise": earlier, "later": later} {
		calls := 0
		c := &ReplicaCall{Respond: func(answer proto.Message, err error) {
			if calls++; answer != nil || !errors.Is(err, lease.ErrWrongGroup) {
				t.Errorf("%s: answered %v, %v", name, answer, err)
			}
		}}
		c.Applied(answer, nil)
		later.Settle(nil, lease.ErrWrongGroup)
		if calls != 1 {
			t.Errorf("%s: %d answers", name, calls)
		}
	}
}
