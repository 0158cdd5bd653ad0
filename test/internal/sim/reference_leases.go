package sim

import (
	"bytes"
	"maps"
	"slices"
	"time"

	"lockd/consensus"
	"lockd/lease"
	"lockd/sharding/routing"
)

type leaseLifetime struct {
	ttl time.Duration
	// runsSince is when the TTL last started for certain: at the grant, or when a node
	// received the last acknowledged keepalive.
	runsSince  time.Duration
	ttlStarted bool
	// promisedUntil is the earliest possible end that a client was told.
	promisedUntil time.Duration
	// checkpoint is the time that the next leader gives the lease from its election on, if the
	// log has a checkpoint; 0: there is none.
	checkpoint       time.Duration
	lockDelay        time.Duration // after its TTL
	hold             time.Duration // the minimum hold of its locks
	isTakenBack      bool          // its node has ended it, because the client had disconnected
	endedByForce     bool
	forcedDelay      time.Duration // the lock-delay then
	endedAt          time.Duration // 0: not yet
	endedByTTL       bool
	isExpireProposed bool
	lastThaw         thawRecord
	lastKeepaliveAt  time.Duration // to any node
	lastJoinedAt     time.Duration // when a request last asked for a lock that the lease held or waited for
	// stoppedWaitingAt is as in trackedAcquire.
	stoppedWaitingAt time.Duration
	acquires         openCalls
}

// thawRecord is a Thaw that has started the TTL of a lease again.
type thawRecord struct {
	group          *groupRecord
	entryCount     int // of the group, up to the Thaw
	priorRunsSince time.Duration
}

// followLeaseEnd is called when the home group ends a lease. The other groups must soon
// release the locks of the lease.
func (w *referenceModel) followLeaseEnd(r *groupRecord, id lease.ID) {
	var remoteLocks []*lockHistory
	for name, l := range w.lockHistories {
		if l.holders[id] != nil && !r.fullState.OwnsHash(lease.HashNamespace(name.namespace)) {
			remoteLocks = append(remoteLocks, l)
		}
	}
	if len(remoteLocks) > 0 {
		w.expectWithinSecond("lease ends that reached other groups", grantKey{lease: id}, func() bool {
			return !slices.ContainsFunc(remoteLocks, func(l *lockHistory) bool { return l.holders[id] != nil })
		})
	}
}

// noteTimerChange records the start of a lease's TTL, and the end of the lease.
func (w *referenceModel) noteTimerChange(r *groupRecord, c *lease.TimerChange) {
	w.trackTimer(r, c)
	if c.ID.Kind != lease.TimerLease {
		return
	}
	l := w.leaseLifetime(c.ID.Lease)
	if c.Stop {
		// A freeze stops the timer too, and the lease continues in the frozen range (R7).
		if home := w.stateOwningHash(c.ID.Lease.HomeHash()); home != nil && !hasLiveLease(home, c.ID.Lease) {
			l.endedAt = w.sim.now
			w.followLeaseEnd(r, c.ID.Lease)
			w.countUnfinishedHolds(c.ID.Lease)
		}
		return
	}
	if w.appliedCommand.GetChangeLease() != nil {
		l.checkpoint = 0
		return // an Expire can be behind this entry; only the answer to a client counts
	}
	if w.appliedCommand.GetThaw() != nil && l.isExpireProposed {
		return // an Expire from before the Freeze can be behind this entry
	}
	if c.Remaining > 0 {
		return // the lease has moved with its checkpoint
	}
	if w.appliedCommand.GetThaw() != nil {
		l.lastThaw = thawRecord{r, len(r.entries), l.runsSince}
	}
	l.ttl, l.ttlStarted = c.Duration, true
	l.runsSince = max(l.runsSince, w.sim.now)
}

func (w *referenceModel) leaseLifetime(id lease.ID) *leaseLifetime {
	return recordOf(w.leaseLifetimes, id)
}

// CollectProposals implements consensus.StateMachine.
func (m *checkedMachine) CollectProposals(now, resumed time.Duration) ([]consensus.Proposal, time.Duration) {
	proposals, wake := m.StateMachine.CollectProposals(now, resumed)
	for _, p := range proposals {
		if m.group == routing.SystemGroup {
			m.node.sim.reference.noteProposal(m.node, p.Data)
		} else if cmd, err := lease.DecodeCommand(p.Data); err == nil {
			for _, id := range cmd.GetExpire().GetLeases() {
				m.noteExpireProposed(lease.ID(id))
			}
		}
	}
	return proposals, wake
}

// noteExpireProposed notes that this leader's timer of a lease has fired. A busy leader can apply its log later than
// its followers. Until it has applied a Thaw, it confirms no keepalive (R5), and its timer runs from before the Freeze.
func (m *checkedMachine) noteExpireProposed(id lease.ID) {
	w := m.node.sim.reference
	l := w.leaseLifetime(id)
	l.isExpireProposed = true
	if thaw := l.lastThaw; thaw.group == w.groupRecord(m.group) && m.appliedEntries < thaw.entryCount {
		l.runsSince = min(l.runsSince, thaw.priorRunsSince)
	}
}

// maxClockRate is the greatest rate of a node's clock, compared with true time.
const maxClockRate = 1.0051

// checkExpiry reports a lease that expired early (S3).
func (w *referenceModel) checkExpiry(id lease.ID) {
	w.sim.eventCounts["expiries"]++
	l := w.leaseLifetime(id)
	l.endedAt, l.endedByTTL = w.sim.now, true
	w.checkNotEarly(id, l)
}

// noteCheckpoint records how much time the log gives a lease or a lock-delay under the next
// leader. 0 means all of it.
func (w *referenceModel) noteCheckpoint(r *groupRecord, timer lease.TimerID, remaining time.Duration) {
	tm, runs := w.runningTimers[timer]
	// A group ignores a checkpoint behind a Freeze (R1). By then, the new group may run the timer already.
	if !runs || tm.group != r {
		return
	}
	tm.startedAt, tm.remaining = w.sim.now, remaining
	w.runningTimers[timer] = tm
	if timer.Kind != lease.TimerLease {
		return
	}
	l := w.leaseLifetime(timer.Lease)
	l.checkpoint = remaining
	if remaining > 0 {
		// The leader has measured this before a Thaw was applied that has started the TTL in full.
		l.runsSince = min(l.runsSince, w.sim.now+remaining-l.ttl)
	}
	w.checkNotEarly(timer.Lease, l)
}

func (w *referenceModel) checkNotEarly(id lease.ID, l *leaseLifetime) {
	if next := w.sim.now + time.Duration(float64(l.checkpoint)*maxClockRate); l.checkpoint > 0 && next < l.promisedUntil && l.endedAt == 0 {
		w.sim.reportViolation("R25: a leader that is elected now ends lease %s %s before the time that its client relies on", id, l.promisedUntil-next)
	}
	if l.endedByTTL && l.endedAt < l.promisedUntil {
		w.sim.reportViolation("S3: lease %s expired %s before the time that its client relies on", id, l.promisedUntil-l.endedAt)
	}
	if least := time.Duration(float64(l.ttl) / maxClockRate); l.endedByTTL && l.endedAt < l.runsSince+least {
		w.sim.reportViolation("S3: lease %s with a TTL of %s expired %s after it was granted or renewed", id, l.ttl, l.endedAt-l.runsSince)
	}
}

// notePromise records an answer that tells how long a lease still lives. received is when
// the request arrived.
func (w *referenceModel) notePromise(id lease.ID, received, expiresIn time.Duration) {
	l := w.leaseLifetime(id)
	l.promisedUntil = max(l.promisedUntil, received+time.Duration(float64(expiresIn)/maxClockRate))
	w.checkNotEarly(id, l)
}

// noteRenewal records an acknowledged keepalive. received is when the node received it.
func (w *referenceModel) noteRenewal(id lease.ID, received, ttl, expiresIn time.Duration) {
	l := w.leaseLifetime(id)
	l.ttl = ttl
	w.notePromise(id, received, expiresIn)
	w.checkOutagePromise(id, received, expiresIn)
	if l.endedAt != 0 && l.endedAt < received {
		w.sim.reportViolation("S6: a keepalive of lease %s succeeded, although it was sent %s after the end of the lease", id, received-l.endedAt)
	}
	if !l.ttlStarted {
		return // the TTL of a one-shot lease starts with its first grant
	}
	l.runsSince = max(l.runsSince, received)
	w.checkNotEarly(id, l)
	w.sim.eventCounts["renewals"]++
}

// sortedLeases returns the ids of all leases of the run, in order.
func (s *Sim) sortedLeases() []lease.ID {
	return slices.SortedFunc(maps.Keys(s.reference.leaseLifetimes), func(a, b lease.ID) int { return bytes.Compare(a[:], b[:]) })
}
