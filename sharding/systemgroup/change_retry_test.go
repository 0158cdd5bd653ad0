package systemgroup

import (
	"testing"

	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// The hash of a request's body can differ between the version that has queued a change and the one that retries it.
func TestRetryOfAChangeWithAnotherHash(t *testing.T) {
	for _, c := range []struct {
		format     uint64
		add        uint32
		isAccepted bool
	}{{6, 1, true}, {6, 2, false}, {5, 1, false}} {
		s, _, _ := founded(t)
		s.State.Format = c.format
		queue := func(index uint64, add uint32, body string) *shardpb.SystemApplied {
			kind := shardpb.ChangeKind_CHANGE_ADD_GROUPS
			return s.queueChange(index, &shardpb.Change{Kind: kind, Add: add, Nonce: []byte("key"), Body: []byte(body)}, 0)
		}
		first, retry := queue(2, 1, "old"), queue(3, c.add, "new")
		switch {
		case first.Change != 2:
			t.Fatalf("%+v: the first request: %v", c, first)
		case c.isAccepted && retry.Change != first.Change:
			t.Errorf("%+v: %v, want the first change", c, retry)
		case !c.isAccepted && retry.RefusalCode != routing.RefusalKeyMismatch:
			t.Errorf("%+v: %v, want a mismatch", c, retry)
		}
	}
}
