package sim

import (
	"cmp"
	"strings"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/test/internal/history"
	"lockd/test/internal/users"
)

// trackedAcquire is an acquire of a client with all its attempts. Its owner name
// identifies it.
type trackedAcquire struct {
	queueEntryCount  int
	heldLocks        map[lease.ID]int // by lease
	grants           []grantKey
	isForSingleLock  bool
	mayBeTransaction bool // a participant may undo parts of it after the answer
	answeredNotDone  bool // an answer said that no lock was or will be granted
	// mayHaveEarlierAttempt: an attempt before the present one had no certain answer.
	mayHaveEarlierAttempt bool
	// lostLockByForce: a lock that it was granted was released by force. A retry may then
	// be refused while the other locks are held.
	lostLockByForce bool
	// ownerIsShared: two concurrent requests have this owner, and may share queue
	// entries.
	ownerIsShared bool
	// hasRenamedEntry: it has given its owner to the queue entry of another request (R28).
	hasRenamedEntry bool
	// mustStayQueued: it waits for a single lock, and must keep its queue entry until its
	// wait is over.
	mustStayQueued bool
	// stoppedWaitingAt is when an attempt last ended before its wait was over, because a lock was
	// released or the transaction ended.
	stoppedWaitingAt time.Duration
	calls            openCalls
	firstSentAt      time.Duration
	isWithdrawn      bool // a withdrawal was acknowledged, and no other request relies on the acquire
	// alternatives are the locks of a request for any one of them, in its order.
	alternatives []lockName
	job          jobStart
	// hold is the minimum hold of locksWithHold, or 0.
	hold          time.Duration
	locksWithHold []*leasepb.LockRequest
	supersedingRequest
}

func (s *Sim) trackedAcquire(owner string) *trackedAcquire {
	a := s.reference.acquiresByOwner[owner]
	if a == nil {
		a = &trackedAcquire{heldLocks: make(map[lease.ID]int)}
		s.reference.acquiresByOwner[owner] = a
	}
	return a
}

// checkAndRecordEvent compares an event with the answer to its acquire, and adds the event to the
// history.
func (s *Sim) checkAndRecordEvent(a *trackedAcquire, e *lease.Event) {
	// A participant learns of the commit before it learns of the lease's end, so it can
	// still carry out the grant.
	over := s.reference.grantRecord(grantKey{lockName{e.Namespace, e.Lock}, e.Lease, e.Token}).isDecided &&
		s.reference.leaseLifetime(e.Lease).endedAt != 0
	tookEffect := e.Type == leasepb.EventType_EVENT_QUEUED && !a.mayBeTransaction ||
		e.Type == leasepb.EventType_EVENT_ACQUIRED && !over
	if (a.answeredNotDone || a.isWithdrawn) && tookEffect {
		s.reportViolation("S6: acquire %s was refused or withdrawn, and later took effect: event %s of %s/%s",
			e.Owner, e.Type, e.Namespace, e.Lock)
	}
	if e.Type == leasepb.EventType_EVENT_QUEUED || e.Type == leasepb.EventType_EVENT_CANCELLED || isPaced(e.Lock) {
		return
	}
	kind := history.EventType(strings.ToLower(strings.TrimPrefix(e.Type.String(), "EVENT_")))
	s.world.History.RecordOperation(history.Operation{
		Client: -1, Kind: history.KindEvent, EventType: kind, Namespace: e.Namespace, Lock: e.Lock, Lease: e.Lease.String(),
		Owner: users.IdentifyingOwner(e.Owner), Requested: history.RequestedMode{Mode: historyMode(e.Mode)},
		Token: int64(e.Token), ReturnedAt: int64(s.now), Outcome: history.OutcomeDone,
		Answer: history.Answer{Slots: toHistorySlots(e.Slots(), e.Resources())},
	})
}

// commandMode and historyMode convert modes by their names: MODE_SHARED is "shared".
func commandMode(m history.LockMode) leasepb.Mode {
	return leasepb.Mode(leasepb.Mode_value["MODE_"+strings.ToUpper(string(m))])
}

func historyMode(m leasepb.Mode) history.LockMode {
	return history.LockMode(strings.ToLower(strings.TrimPrefix(m.String(), "MODE_")))
}

// checkAbandonedRequest is called when a node learns that a client disconnected before
// its answer. In a run without faults the queue entries must soon be gone (R13), and the
// granted locks too. Locks may stay if a later request of the lease relies on them, or if
// an idempotency key allows a retry.
func (s *Sim) checkAbandonedRequest(n *simulatedNode, owner string, cmd *leasepb.Command, began time.Duration) {
	soon := time.Second
	if cmd.Key != nil {
		soon += 2 * s.electionTimeout() // the time for a retry
	}
	id := lease.IDFromBytes(cmd.GetAcquire().GetLease())
	if !s.cfg.WithoutFaults || s.cfg.startFaults != nil || s.cfg.turnDuration != 0 {
		return
	}
	n.scheduleAfter(soon, func() {
		a := s.trackedAcquire(owner)
		if cmd.Key != nil && a.calls.lastSentAt > began {
			return // a retry keeps the place, and its own end is checked
		}
		if a.ownerIsShared || s.reference.leaseLifetime(id).lastJoinedAt >= began {
			return
		}
		if a.queueEntryCount > 0 {
			s.reportViolation("R13: %s after its client disconnected, acquire %s still has %d queue entries",
				soon, owner, a.queueEntryCount)
		}
		for _, held := range a.heldLocks {
			if held > 0 && cmd.Key == nil && !s.reference.hasRegainedLock(a, id) {
				s.reportViolation("R13: %s after its client disconnected, acquire %s still holds %d locks", soon, owner, held)
			}
		}
	})
}

// checkAnswer compares the answer to an acquire with the reference model.
func (s *Sim) checkAnswer(n *simulatedNode, cmd *leasepb.Command, by string, o *requestOutcome) {
	acquire := cmd.GetAcquire()
	if acquire == nil {
		return
	}
	a := s.trackedAcquire(by)
	if o.kind == history.OutcomeRefused || o.kind == history.OutcomeBlocked {
		s.reference.noteRefusedRound(acquire)
	}
	switch o.kind {
	case history.OutcomeGranted:
		for _, g := range o.result.Grants {
			k := grantKey{lockName{g.Namespace, g.Lock}, lease.IDFromBytes(o.result.Lease), g.Token}
			if known := s.reference.grantRecord(k); !known.wasGranted && !known.isDecided {
				s.reportViolation("node %d answers that %s/%s was granted to %s with token %d, which never was",
					n.id, g.Namespace, g.Lock, lease.IDFromBytes(o.result.Lease), g.Token)
			}
		}
		s.reference.checkAnsweredSlots(acquire, o.result)
	case history.OutcomeSuperseded:
		s.checkSupersededAnswer(by, o.successor.Owner)
		fallthrough
	case history.OutcomeRefused, history.OutcomeBlocked, history.OutcomeLeaseGone, history.OutcomeNotDone, history.OutcomeRejected:
		if a.mayHaveEarlierAttempt || a.ownerIsShared || a.mayBeTransaction && a.lostLockByForce {
			return
		}
		if held, isQueued := s.effectsOf(a, lease.IDFromBytes(acquire.Lease)); held != 0 || isQueued {
			s.reportViolation("S6: node %d answers %s to acquire %s, which holds %d locks and has %d queue entries",
				n.id, o.kind, by, held, a.queueEntryCount)
		}
		a.answeredNotDone = true
	}
}

// effectsOf returns the number of locks that an acquire holds, and whether it waits.
//
// Every client is told at once that a lease has ended. Its locks and queue entries go a little later if the entry that
// ends it has no budget left, and in other groups when its Drop arrives (R22). So they do not count.
func (s *Sim) effectsOf(a *trackedAcquire, id lease.ID) (held int, isQueued bool) {
	hasEnded := func(id lease.ID) bool { return s.reference.leaseLifetime(id).endedAt != 0 }
	for holder, locks := range a.heldLocks {
		if !hasEnded(holder) {
			held += locks
		}
	}
	return held, a.queueEntryCount > 0 && !a.mayBeTransaction && !hasEnded(id)
}

// checkWithdrawal is called when a node acknowledges a withdrawal. From then on the acquire holds nothing and does not
// wait, unless another request of its lease may rely on it (R30).
func (s *Sim) checkWithdrawal(owner string, id lease.ID) {
	s.eventCounts["withdrawals"]++
	a := s.trackedAcquire(owner)
	if a.ownerIsShared || s.reference.leaseLifetime(id).lastJoinedAt >= a.firstSentAt {
		return
	}
	a.isWithdrawn = true
	if held, isQueued := s.effectsOf(a, id); held != 0 && !s.reference.hasRegainedLock(a, id) || isQueued {
		s.reportViolation("R30: acquire %s is withdrawn, but holds %d locks and has %d queue entries",
			owner, held, a.queueEntryCount)
	}
}

// waitSlack is how much earlier than its wait an acquire may be refused.
const waitSlack = 20 * time.Millisecond

// checkWaitTime reports an acquire that was refused before its wait was over. Other
// requests of the lease must not shorten the wait. It may end early if the lease leaves
// the queue or loses a lock on which the request relies.
func (s *Sim) checkWaitTime(n *simulatedNode, cmd *leasepb.Command, began, wait time.Duration, o *requestOutcome) {
	if o.kind != history.OutcomeRefused && o.kind != history.OutcomeBlocked {
		return
	}
	// Two clocks may have measured a part of the wait each.
	least := time.Duration(float64(wait)/maxClockRate/maxClockRate) - waitSlack
	if s.now-began >= least {
		return
	}
	id := lease.IDFromBytes(cmd.GetAcquire().GetLease())
	owner := cmp.Or(cmd.GetAcquire().GetOwner(), cmd.GetAcquire().GetOneShot().GetOwner())
	// A request with an idempotency key can wait under the lease of an earlier attempt.
	if max(s.reference.leaseLifetime(id).stoppedWaitingAt, s.trackedAcquire(owner).stoppedWaitingAt) >= began {
		return
	}
	s.reportViolation("R13: node %d answers %s to a request of lease %s with a wait of %s after only %s",
		n.id, o.kind, id, wait, s.now-began)
}

// checkAnswerTime reports a late response of a node that no fault has slowed down.
func (s *Sim) checkAnswerTime(n *simulatedNode, by string, began, wait time.Duration) {
	isSlowed := n.load.slowUntil >= began || n.load.isStarved || n.load.isBusy
	if !isSlowed && s.now-began > time.Duration(float64(wait+maxAnswerTime)*maxClockRate) {
		s.reportViolation("node %d answers %s %s after the request, which had a wait of %s", n.id, by, s.now-began, wait)
	}
}
