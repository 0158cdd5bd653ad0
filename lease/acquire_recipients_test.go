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

// R13: nodes of earlier formats do not know final acquires, and all replicas must agree.
func TestR13FinalGrantStays(t *testing.T) {
	for _, format := range []uint64{uint64(oldNoFinalAcquires), uint64(oldNoFinalAcquires) + 1} {
		for _, sends := range [][]bool{{true}, {false, true}, {true, false}} {
			id, s, claim := numberedLease(1), New(), ownAll()
			claim.Format = format
			mustApply(t, s, claim)
			mustApply(t, s, createCommand(id))
			var granted *leasepb.Result
			for _, isFinal := range sends {
				cmd := acquireCommand(id, "x", 0)
				cmd.GetAcquire().IsFinal = isFinal
				granted = mustApply(t, s, cmd)
				granted.Attempt = cmd.GetAcquire().Attempt
			}
			mustApply(t, s, UndoGrant(granted, false, 0)[0])
			isHeld := s.lockEntry(id, lockName{namespace: "jobs", lock: "x"}) != nil
			if isHeld != (format == uint64(oldNoFinalAcquires)+1) {
				t.Errorf("format %d, final sends %v: held is %v after the Cancel", format, sends, isHeld)
			}
		}
	}
}

// A queue entry and a transaction do not record that their acquire was final.
func TestR13FinalAcquireIsDecidedAtOnce(t *testing.T) {
	id, s := numberedLease(1), New()
	mustApply(t, s, ownAll())
	mustApply(t, s, createCommand(id))
	two := acquireCommand(id, "x", 0)
	two.GetAcquire().Locks = append(two.GetAcquire().Locks, farAcquire(id, "y").GetAcquire().Locks...)
	for name, cmd := range map[string]*leasepb.Command{
		"a wait": acquireCommand(id, "x", 1), "another namespace": farAcquire(id, "x"), "two locks": two,
	} {
		cmd.GetAcquire().IsFinal = true
		requireCode(t, name, s, cmd, leasepb.Code_INVALID)
	}
}

// R30: a second Prepare and Finish protect a holder from its Cancel only if they are for another request.
func TestR13LateFinishKeepsAGrantOnlyInOldFormats(t *testing.T) {
	first := &leasepb.Attempt{Boot: 1, Id: 1, SendCount: 1}
	for name, c := range map[string]struct {
		format uint64
		second []*leasepb.Attempt
		stays  bool
	}{
		"a copy":             {7, []*leasepb.Attempt{first}, false},
		"a copy in format 6": {6, []*leasepb.Attempt{first}, true},
		"a later send":       {7, []*leasepb.Attempt{{Boot: 1, Id: 1, SendCount: 2}}, true},
		"another request":    {7, []*leasepb.Attempt{first, {Boot: 1, Id: 2, SendCount: 1}}, true},
		"no recipients":      {7, nil, true},
	} {
		s := formatScript{newScript(t), c.format}
		s.do("own far")
		for _, recipients := range [][]*leasepb.Attempt{{first}, c.second} {
			s.do("prepare 1 far/x a")
			finish := s.build(parseCall(t, "finish commit 1 far a locks=far/x:1 decision=2"))
			finish.GetFinish().Recipients = recipients
			s.applied(1, finish)
		}
		s.do("cancel far/x a reason=client attempt=1/1 try=1 hold=1")
		if got := s.holds("far", "x"); got != c.stays {
			t.Errorf("%s: held is %t after the Cancel", name, got)
		}
	}
}

// R4: a transaction relies on a lock that its lease holds, so a Cancel must not take that grant back meanwhile.
func TestR4CancelSparesAHolderWithAnIntent(t *testing.T) {
	s := runLines(t, "own jobs", "create a", "acquire jobs/x a attempt=1/1",
		"acquire jobs/x,far/y a attempt=1/2", "prepare 2 jobs/x a attempt=1/2")
	if got := s.resultOf("cancel jobs/x a attempt=1/1 reason=client"); got.Code != leasepb.Code_RESERVED {
		t.Errorf("the Cancel gets %v, want RESERVED", got)
	}
}
