package datagroup

import (
	"errors"
	"testing"
	"time"

	"lockd/lease/leasepb"
	"lockd/sharding/routing"
)

// behindBarrier returns a group in which a forced release of the shared lock jobs/x waits for the holder's home.
func behindBarrier(t *testing.T) (h *homeRig, forced *reply, note *sentRequest) {
	h = newHomeRig(t)
	h.finish(1, 5, "x", h.do(h.sharedPrepare(1, false)).result.Grants[0].Token)
	forced = h.forceX()
	return h, forced, h.expect("lost locks")[0]
}

func (h *homeRig) forceX() *reply {
	force := &leasepb.ForceRelease{Lock: &leasepb.LockRef{Namespace: "jobs", Lock: "x"}}
	forced := h.do(&leasepb.Command{Op: &leasepb.Command_ForceRelease{ForceRelease: force}})
	h.pass(0)
	return forced
}

func (h *homeRig) sharedPrepare(n byte, isPatient bool) *leasepb.Command {
	cmd := h.preparing(n, 5, "x", 0, isPatient)
	cmd.GetPrepare().Acquire.Locks[0].Mode = leasepb.Mode_MODE_SHARED
	return cmd
}

func (h *homeRig) shareX(n int, wait time.Duration) *reply {
	cmd := h.acquire(n, "x", time.Minute, wait)
	cmd.GetAcquire().Locks[0].Mode = leasepb.Mode_MODE_SHARED
	return h.do(cmd)
}

func TestR24BarrierDelaysNewHolders(t *testing.T) {
	h, forced, note := behindBarrier(t)
	if impatient := h.do(h.sharedPrepare(2, false)); impatient.code() != leasepb.Code_RESERVED {
		t.Errorf("a Prepare that does not wait for intents: %+v", impatient)
	}
	try, patient, waiter := h.shareX(2, 0), h.do(h.sharedPrepare(3, true)), h.shareX(3, time.Minute)
	if h.pass(maxVoteDelay / 2); try.heard || patient.heard || waiter.heard {
		t.Fatalf("behind the barrier: %+v, %+v, %+v", try, patient, waiter)
	}
	h.answer(note, &leasepb.Result{})
	if len(forced.result.GetReleased()) != 1 || waiter.code() != leasepb.Code_OK {
		t.Fatalf("the release is %+v, the wait %+v", forced, waiter)
	}
	if try.code() != leasepb.Code_RESERVED || !errors.Is(patient.err, routing.ErrSettled) {
		t.Errorf("the requests are not told to retry: %+v, %+v", try, patient)
	}
}

func TestR24BarrierExpiresWithoutItsRelease(t *testing.T) {
	h, _, note := behindBarrier(t)
	h.fail(note)
	try, waiter := h.shareX(2, 0), h.shareX(3, time.Minute)
	if _, wake := h.s.CollectProposals(h.now, 0); wake == 0 || wake > h.now+routing.LeaderTimeout {
		t.Errorf("the leader sleeps from %v until %v", h.now, wake)
	}
	h.pass(routing.LeaderTimeout)
	if try.code() != leasepb.Code_RESERVED || len(try.result.BlockingLocks) != 1 || waiter.heard {
		t.Fatalf("the try is %+v, the wait %+v", try, waiter)
	}
	if h.pass(3 * time.Second); waiter.code() != leasepb.Code_OK || h.view("x").HoldersCount != 2 {
		t.Errorf("the wait is %+v, the lock %v", waiter, h.view("x"))
	}
}

func TestR24BarrierOutlastsItsLeader(t *testing.T) {
	h, _, _ := behindBarrier(t)
	try := h.shareX(2, 0)
	if h.depose(); !routing.CertainlyNotDone(try.err) {
		t.Errorf("the try is %+v", try)
	}
	h.elect()
	waiter := h.shareX(3, time.Minute)
	forced := h.forceX()
	if waiter.heard {
		t.Fatalf("the next leader admits a holder: %+v", waiter)
	}
	h.answer(h.expect("lost locks")[0], &leasepb.Result{})
	if len(forced.result.GetReleased()) != 1 || waiter.code() != leasepb.Code_OK {
		t.Errorf("the release is %+v, the wait %+v", forced, waiter)
	}
}
