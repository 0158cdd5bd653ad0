package datagroup

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"lockd/consensus"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
)

// newNarrowRig returns a home group whose windows have room for one acquire.
func newNarrowRig(t *testing.T) *homeRig {
	h := newEarlyRig(t)
	h.s.policy.WindowBytes = 1
	return h
}

// ownLocks is multiLock for locks that no other lease wants.
func (h *homeRig) ownLocks(n int) *leasepb.Command {
	cmd := h.multiLock(n, 0)
	for _, l := range cmd.GetAcquire().Locks {
		l.Lock = fmt.Sprint(n)
	}
	return cmd
}

// grantNext lets the one transaction that has begun commit, after a time.
func (h *homeRig) grantNext(after time.Duration) {
	h.t.Helper()
	h.turn(0)
	var prepares []*sentRequest
	for _, e := range h.sent {
		if e.command.GetPrepare() != nil {
			prepares = append(prepares, e)
		}
	}
	h.sent = nil
	if len(prepares) != 2 {
		h.t.Fatalf("%d Prepares are sent, want those of one transaction", len(prepares))
	}
	h.now += after
	for _, e := range prepares {
		h.hear(e, voteFor(e, 7))
	}
	h.pass(0)
}

func TestR35EarlyRoundTakesRoomUntilItsEntryIsApplied(t *testing.T) {
	h := newNarrowRig(t)
	first := h.beginEarly(h.ownLocks(1))
	second := h.serveOnce(h.ownLocks(2))
	h.proposeWithVotes(first)
	h.now += time.Minute // no follower responds
	h.turn(0)
	if h.expect(); len(h.log) != 1 {
		t.Fatalf("%d entries are appended", len(h.log))
	}
	h.commit()
	h.grantNext(0)
	if first.code() != leasepb.Code_OK || second.code() != leasepb.Code_OK {
		t.Errorf("got %+v and %+v", first.reply, second.reply)
	}
}

func TestR35SilentParticipantTakesRoomOnlyBriefly(t *testing.T) {
	h := newNarrowRig(t)
	h.create(1, time.Hour, 0)
	ordinary := h.ownLocks(1)
	ordinary.GetAcquire().OneShot = nil
	h.serveOnce(ordinary)
	h.pass(0)
	h.expect("try a", "try z")

	h.serveOnce(h.ownLocks(2))
	single, _ := h.serve(h.acquire(3, "single", time.Hour, 0))
	h.pass(prepareRoomTime - time.Millisecond)
	if h.expect(); single.code() != leasepb.Code_OK {
		t.Errorf("an acquire in one group got %+v", single)
	}
	if at := h.s.leader.nextWakeup(); at > h.now+time.Millisecond {
		t.Errorf("the leader sleeps for %v", at-h.now)
	}
	h.pass(time.Millisecond)
	sent := h.expect("try a", "try z")

	// The group is silent now. Its acquires take room only for their entries, until it votes again.
	h.serveOnce(h.ownLocks(4))
	h.serveOnce(h.ownLocks(5))
	h.pass(0)
	h.expect("try a", "try z", "try a", "try z")
	h.hear(sent[0], voteFor(sent[0], 7))
	h.serveOnce(h.ownLocks(6))
	h.serveOnce(h.ownLocks(7))
	h.pass(0)
	h.expect("try a", "try z")
}

func TestR35OldTransactionQueueShedsOnlyNewWork(t *testing.T) {
	h := newNarrowRig(t)
	h.s.policy.MaxAge = 150 * time.Millisecond
	h.grant(9, "9", time.Hour)
	ofHolder := h.ownLocks(9)
	ofHolder.GetAcquire().OneShot = nil
	var calls []*earlyCall
	for _, cmd := range []*leasepb.Command{
		h.ownLocks(1), h.ownLocks(2), h.ownLocks(3), withTestKey(h.ownLocks(4)), withTestKey(h.ownLocks(4)), ofHolder,
	} {
		calls = append(calls, h.serveOnce(cmd))
	}
	h.grantNext(time.Minute) // one pause does not make the queue old
	for i, c := range calls {
		if isShed := i == 2; errors.Is(c.err, consensus.ErrOverloaded) != isShed {
			t.Errorf("call %d got %+v", i, c.reply)
		}
	}
	if retry := withTestKey(h.ownLocks(4)); !h.s.leader.transactionWindow.hasCopyOf(retry) {
		t.Error("the replica's queue would refuse a retry of a waiting acquire")
	}
}

func TestR35TransactionQueueEndsWithTheLeadership(t *testing.T) {
	h := newNarrowRig(t)
	h.beginEarly(h.ownLocks(1))
	waiting := h.serveOnce(h.ownLocks(2))
	h.depose()
	if !routing.CertainlyNotDone(waiting.err) {
		t.Errorf("got %+v", waiting.reply)
	}
}
