package sim

import (
	"cmp"
	"maps"
	"slices"

	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/test/internal/history"
)

// This file follows group resets (R26). A reset ends leases and holds without a request, so the history gets a
// revocation for each, and the model checks instead that no lock is granted while a former holder relies on it.

// reasonRecordsLost is the reason in the events of a reset.
const reasonRecordsLost = "the records of the lease are lost"

// lostHold is a hold that a reset has ended. Its client may still be working.
type lostHold struct {
	lease lease.ID
	mode  leasepb.Mode
}

// noteReset forgets all that a lost group has stored. Its log stays, because a surviving replica can replay it.
func (w *referenceModel) noteReset(id consensus.GroupID) {
	w.sim.eventCounts["groups reset"]++
	r := w.groupRecord(id)
	lost := r.fullState
	w.countLostEarlyRounds(lost)
	w.countHolds("holds in lost groups", lost)
	r.fullState = lease.New()
	maps.DeleteFunc(w.runningTimers, func(_ lease.TimerID, tm runningTimer) bool { return tm.group == r })
	w.forgetDecisions(id)
	w.loseRanks(lost)
	w.sim.loseHistories()
	for name, l := range w.lockHistories {
		if lost.OwnsHash(lease.HashNamespace(name.namespace)) {
			w.forgetLock(l)
		}
	}
	w.forgetReleases(lost)
	for _, id := range w.sim.sortedLeases() {
		if lost.OwnsHash(id.HomeHash()) {
			w.noteLostLease(id, true)
		}
	}
}

// forgetDecisions forgets the lanes of a lost group. The retry of a batch can then be granted a lock for the second
// time, so each first grant, whose response may have been lost, gets its own acquire in the history.
func (w *referenceModel) forgetDecisions(group consensus.GroupID) {
	var granted []history.Operation
	for id, d := range w.decisions {
		if d.group != group {
			continue
		}
		delete(w.decisions, id)
		if op, ok := w.sentAcquires[d.acquire]; ok && d.outcome.Lease != nil {
			op.Client, op.Lease, op.IsBatched = -1, lease.IDFromBytes(d.outcome.Lease).String(), false
			op.Outcome, op.ReturnedAt = history.OutcomeUnknown, history.NeverReturned
			granted = append(granted, op)
		}
	}
	slices.SortFunc(granted, func(a, b history.Operation) int { return cmp.Compare(a.Lease, b.Lease) })
	for _, op := range granted {
		w.sim.world.History.RecordOperation(op)
	}
}

// forgetReleases adds the releases that a lost group has applied to the history. Their records are lost too, so the
// retry of a batch is refused although its first send has ended the hold.
func (w *referenceModel) forgetReleases(lost *lease.State) {
	byToken := func(a, b grantKey) int { return cmp.Compare(a.token, b.token) }
	for _, k := range slices.SortedFunc(maps.Keys(w.grantRecords), byToken) {
		at := w.grantRecords[k].releasedAt
		if at == 0 || isPaced(k.lock.lock) || !lost.OwnsHash(lease.HashNamespace(k.lock.namespace)) {
			continue
		}
		w.sim.world.History.RecordOperation(history.Operation{
			Client: -1, Kind: history.KindRelease, Outcome: history.OutcomeUnknown,
			Namespace: k.lock.namespace, Lock: k.lock.lock, Lease: k.lease.String(), Token: int64(k.token),
			CalledAt: int64(at), ReturnedAt: history.NeverReturned,
		})
	}
}

func (w *referenceModel) forgetLock(l *lockHistory) {
	for id, h := range l.holders {
		w.sim.eventCounts["holders in lost groups"]++
		h.acquire.heldLocks[id]--
		h.acquire.lostLockByForce = true
		l.freeSlots(h, 0, false)
		l.lostHolds = append(l.lostHolds, lostHold{id, h.mode})
	}
	for _, q := range l.queue {
		q.acquire.queueEntryCount--
	}
	clear(l.holders)
	l.queue = nil
}

// noteLostLease ends a lease. A lost home group takes along the key of the request that created the lease.
func (w *referenceModel) noteLostLease(id lease.ID, isHomeLost bool) {
	if l := w.leaseLifetime(id); l.endedAt == 0 {
		l.endedAt = w.sim.now
	}
	w.sim.world.History.RecordOperation(history.Operation{
		Client: -1, Kind: history.KindRevoke, Outcome: history.OutcomeUnknown, Lease: id.String(),
		CalledAt: int64(w.sim.now), ReturnedAt: history.NeverReturned, ForgetsKey: isHomeLost,
	})
}

// followLosses records the leases and holds that an entry has ended because of a reset, and checks its grants.
func (w *referenceModel) followLosses(cmd *leasepb.Command, o *lease.Outcome) {
	for _, c := range o.Timers {
		if cmd.GetEndLostLeases() != nil && c.Stop && c.ID.Kind == lease.TimerLease {
			w.sim.eventCounts["leases ended by a reset"]++
			w.noteLostLease(c.ID.Lease, false)
		}
	}
	for i := range o.Events {
		e := &o.Events[i]
		l := w.lockHistory(lockName{e.Namespace, e.Lock})
		switch {
		case e.Type == leasepb.EventType_EVENT_ACQUIRED:
			w.checkGrantAfterLoss(l, e)
		case isPaced(e.Lock): // clients end its lock-delays by force
		case e.Type == leasepb.EventType_EVENT_FORCED && e.Reason == reasonRecordsLost:
			l.lostHolds = append(l.lostHolds, lostHold{e.Lease, e.Mode})
		}
	}
}

func (w *referenceModel) checkGrantAfterLoss(l *lockHistory, e *lease.Event) {
	conflicts := func(h lostHold) bool {
		of := w.leaseLifetime(h.lease)
		isReliedOn := of.endedAt == 0 || w.sim.now < of.promisedUntil
		return isReliedOn && (h.mode == leasepb.Mode_MODE_EXCLUSIVE || h.mode != e.Mode)
	}
	if slices.ContainsFunc(l.lostHolds, conflicts) {
		w.sim.reportViolation("S1, R26: %s/%s is granted to %s while a holder from before a reset relies on it",
			e.Namespace, e.Lock, e.Lease)
	}
}
