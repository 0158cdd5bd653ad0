package lease

import (
	"testing"

	"lockd/lease/leasepb"
)

// S1: the home group passes the Cancel of a keyed grant on to the groups of its locks. A copy of that Cancel can
// arrive after the key was deleted and has been granted the lock again.
func TestR13LateCancelOfAKeySparesItsNextGrant(t *testing.T) {
	s := newScript(t)
	s.command("create a")
	acquire := func() *leasepb.Result {
		s.index++
		return s.applied(s.index, s.build(parseCall(t, "acquire jobs/x a key=k attempt=1/1"))).Result
	}
	apply := func(cancel *leasepb.Cancel) *leasepb.Result {
		s.index++
		return s.applied(s.index, &leasepb.Command{Op: &leasepb.Command_Cancel{Cancel: cancel}}).Result
	}
	first := acquire()
	cancel := UndoGrant(first, false, 0)[0].GetCancel()
	undone := apply(&leasepb.Cancel{
		Lease: cancel.Lease, Lock: cancel.Lock, Reason: cancel.Reason, UnclaimedKey: first.NewKey,
	})
	if len(undone.Released) != 1 {
		t.Fatalf("the first grant was not taken back: %v", undone)
	}
	second := acquire()
	cancel.Attempt = undone.Attempt
	if late := apply(cancel); len(late.Released) != 0 {
		t.Fatalf("a late Cancel of token %d has released %v", first.Grants[0].Token, late.Released)
	}
	cancel.Attempt.SendCount = second.NewKey.Index
	if own := apply(cancel); len(own.Released) != 1 {
		t.Errorf("the Cancel of the second grant has released nothing: %v", own)
	}
}
