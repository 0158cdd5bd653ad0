package sharding

import (
	"testing"
	"time"

	"lockd/lease/leasepb"
)

// A job whose minimum hold began anew at a move would skip its next run.
func TestR25MoveContinuesAMinimumHold(t *testing.T) {
	const hold, movedAfter, slack = time.Hour, 20 * time.Second, 3 * time.Second
	inBubble(t, func(t *testing.T) {
		c := newMoveCheckTest(t, startNodes(t, 1)[0])
		namespace := namespacesOnPath(1, 1, 3)[0]
		id := leaseIn(t, c.node, namespace)
		held(t, c.node, id, namespace+"/nightly")
		release := &leasepb.Release{
			Lease: id, Locks: []*leasepb.ReleaseRef{{Namespace: namespace, Lock: "nightly"}},
			LockDelayMs: hold.Milliseconds(),
		}
		opensAt := time.Now().Add(hold)
		_, err := c.node.ExecuteCommand(t.Context(), &leasepb.Command{Op: &leasepb.Command_Release{Release: release}})
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(movedAfter)
		c.awaitDone(c.mustQueue(addOneGroup, nil))

		left := time.Duration(readLockByName(t, c.node, namespace+"/nightly").LockDelayLeftMs) * time.Millisecond
		if want := time.Until(opensAt); left < want-time.Millisecond || left > want+slack {
			t.Errorf("the lock stays closed for %v, want %v", left, want)
		}
	})
}
