package sim

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
)

// This file checks what a minimum hold promises to its client (R52). Once a node has responded with the grant, no
// conflicting grant begins until the hold has passed in true time. Only a release that names a lock-delay, an operator
// and a repeat (R50) end it sooner. The check knows requests, responses and events, but not how a group keeps a hold.

// maxOutage is the greatest time that a keepalive must promise because of a hold.
const maxOutage = 5 * time.Minute

const unfinishedHolds = "holds of leases that ended before their Finish"

// minimumHold is the hold of one grant.
type minimumHold struct {
	grantKey
	request    *leasepb.LockRequest
	until      time.Duration // it does not end earlier
	isPromised bool          // a node has responded with the grant, although the response may have been lost
	isWaived   bool          // by a release with a lock-delay, by force or by a repeat
	brokenBy   string        // a conflicting grant, which may precede the response
}

// holdsOfLock follows the minimum holds of a lock.
type holdsOfLock struct {
	holds []*minimumHold
	// mayBeClosed is set from an end that justifies a lock-delay until the lock is seen without any.
	mayBeClosed bool
	intent      *grantKey // after the last entry
}

// noteHoldRequest is called when a client sends a command.
func (w *referenceModel) noteHoldRequest(cmd *leasepb.Command) {
	if a := cmd.GetAcquire(); a != nil {
		w.noteAcquireWithHold(a)
	}
	if release := cmd.GetRelease(); release.GetLockDelayMs() > 0 || cmd.Ending.GetEndsHold() {
		for _, l := range release.Locks {
			w.waiveHolds(lockName{l.Namespace, l.Lock}, "a lock-delay", func(h *minimumHold) bool {
				return h.lease == lease.IDFromBytes(release.Lease)
			})
		}
	}
}

// noteAcquireWithHold ignores an acquire unless it names a hold, or its lease has one.
func (w *referenceModel) noteAcquireWithHold(a *leasepb.Acquire) {
	hold := time.Duration(a.OneShot.GetHoldMs()) * time.Millisecond
	if a.OneShot == nil {
		hold = w.leaseLifetime(lease.IDFromBytes(a.Lease)).hold
	}
	if hold == 0 {
		return
	}
	tracked := w.sim.trackedAcquire(cmp.Or(a.Owner, a.OneShot.GetOwner()))
	tracked.hold, tracked.locksWithHold = hold, a.Locks
	for _, l := range a.Locks {
		if name := (lockName{l.Namespace, l.Lock}); w.minimumHolds[name] == nil {
			w.minimumHolds[name] = &holdsOfLock{mayBeClosed: true} // by earlier holders
		}
	}
}

func (w *referenceModel) holdsOf(name lockName) []*minimumHold {
	if l := w.minimumHolds[name]; l != nil {
		return l.holds
	}
	return nil
}

// findHold returns nil for a grant without a hold.
func (w *referenceModel) findHold(k grantKey) *minimumHold {
	holds := w.holdsOf(k.lock)
	if i := slices.IndexFunc(holds, func(h *minimumHold) bool { return h.grantKey == k }); i >= 0 {
		return holds[i]
	}
	return nil
}

func (w *referenceModel) isInForce(h *minimumHold) bool { return !h.isWaived && w.sim.now < h.until }

// beginHold is called with the commit of a transaction and with each grant. The first call counts.
func (w *referenceModel) beginHold(k grantKey, a *trackedAcquire) {
	if a.hold == 0 || w.findHold(k) != nil {
		return
	}
	i := slices.IndexFunc(a.locksWithHold, func(r *leasepb.LockRequest) bool {
		return k.lock == lockName{r.Namespace, r.Lock}
	})
	l := w.minimumHolds[k.lock]
	l.holds = append(l.holds, &minimumHold{
		grantKey: k, request: a.locksWithHold[i], until: w.sim.now + certainDuration(a.hold),
	})
	w.leaseLifetime(k.lease).hold = a.hold
}

// promiseHold is called when a node responds with a grant.
func (w *referenceModel) promiseHold(k grantKey) {
	if h := w.findHold(k); h != nil {
		w.sim.eventCounts["holds promised: "+h.request.Mode.String()]++
		h.isPromised = true
		w.checkUnbroken(h)
	}
}

func (w *referenceModel) checkUnbroken(h *minimumHold) {
	if h.isPromised && h.brokenBy != "" {
		w.sim.reportViolation("R52: %v is granted to %s the hold of %s (token %d) is over",
			h.lock, h.brokenBy, h.lease, h.token)
	}
}

func (w *referenceModel) waiveHolds(name lockName, by string, matches func(*minimumHold) bool) {
	for _, h := range w.holdsOf(name) {
		if w.isInForce(h) && matches(h) {
			w.sim.eventCounts["holds ended by "+by]++
			h.isWaived = true
		}
	}
}

// checkGrantAgainstHolds is called when l has the new holder.
func (w *referenceModel) checkGrantAgainstHolds(k grantKey, l *lockHistory) {
	granted, keptPermits := l.holders[k.lease], int64(0)
	for _, h := range w.holdsOf(k.lock) {
		if h.grantKey == k || !w.isInForce(h) {
			continue
		}
		slots := w.grantRecord(h.grantKey).slots
		switch {
		case granted.mode == leasepb.Mode_MODE_EXCLUSIVE || granted.mode != h.request.Mode,
			slots != nil && slots.Overlaps(granted.slots):
			h.brokenBy = cmp.Or(h.brokenBy, fmt.Sprintf("%s %s before", k.lease, h.until-w.sim.now))
			w.checkUnbroken(h)
		case h.isPromised && l.holders[h.lease] == nil:
			w.sim.eventCounts["grants beside a hold: "+granted.mode.String()]++
			keptPermits += h.request.Permits
		}
	}
	if granted.mode != leasepb.Mode_MODE_PERMIT || keptPermits == 0 {
		return
	}
	permits := keptPermits
	for _, h := range l.holders {
		permits += h.permits
	}
	state := w.stateOwningHash(lease.HashNamespace(k.lock.namespace))
	if limit := state.Lock(k.lock.namespace, k.lock.lock).Limit; permits > limit {
		w.sim.reportViolation("R52: %v has %d permits out, %d of them for holds, and its limit is %d",
			k.lock, permits, keptPermits, limit)
	}
}

// noteEndOfHolder reports whether a minimum hold may keep the share of a holder closed. hasDelay tells whether anything
// else may.
func (w *referenceModel) noteEndOfHolder(k grantKey, e *lease.Event, hasDelay bool) (mayKeepShare bool) {
	l := w.minimumHolds[k.lock]
	if l == nil {
		return false
	}
	if e.Type == leasepb.EventType_EVENT_FORCED && e.Reason != reasonRecordsLost {
		w.waiveHolds(k.lock, "force", func(h *minimumHold) bool { return h.grantKey == k })
	}
	h := w.findHold(k)
	isTakenBack := w.grantRecord(k).isCancelled || w.leaseLifetime(k.lease).isTakenBack
	switch {
	case h == nil:
	case isTakenBack:
		w.sim.eventCounts["holds taken back"]++
	case w.isInForce(h):
		w.sim.eventCounts["holds after "+e.Type.String()]++
	}
	mayKeepShare = h != nil && !isTakenBack
	l.mayBeClosed = l.mayBeClosed || mayKeepShare || hasDelay
	return mayKeepShare
}

// noteEndOfLease is called before a command is applied that may end a lease.
func (w *referenceModel) noteEndOfLease(r *groupRecord, cmd *leasepb.Command) {
	id := lease.IDFromBytes(cmd.GetEndLease().Lease)
	if !hasLiveLease(r.fullState, id) {
		return
	}
	w.leaseLifetime(id).isTakenBack = cmd.Ending.GetIsTakenBack()
	if cmd.GetEndLease().Forced {
		for name := range w.minimumHolds {
			w.waiveHolds(name, "force", func(h *minimumHold) bool { return h.lease == id })
		}
	}
}

// countUnfinishedHolds is called when the home group ends a lease.
func (w *referenceModel) countUnfinishedHolds(id lease.ID) {
	for _, l := range w.minimumHolds {
		for _, h := range l.holds {
			if h.lease == id && h.isPromised && w.isInForce(h) && !w.grantRecord(h.grantKey).wasGranted {
				w.sim.eventCounts[unfinishedHolds]++
			}
		}
	}
}

// checkClosedLocks reports a lock that is closed although nobody may have worked under it. All hosts would skip their
// job. It is called after each entry of a group.
func (w *referenceModel) checkClosedLocks(r *groupRecord) {
	for name, l := range w.minimumHolds {
		if !r.fullState.OwnsHash(lease.HashNamespace(name.namespace)) {
			continue
		}
		var intent *grantKey
		for x := range r.fullState.Intents {
			if x.Token != 0 && name == (lockName{x.Namespace, x.Lock}) {
				intent = &grantKey{name, x.Lease, x.Token}
			}
		}
		if l.intent != nil && (intent == nil || *intent != *l.intent) && w.mayCloseAfterIntent(*l.intent) {
			l.mayBeClosed = true
		}
		l.intent = intent
		if !r.fullState.Lock(name.namespace, name.lock).InLockDelay {
			l.mayBeClosed = false
		} else if !l.mayBeClosed {
			w.sim.reportViolation("R52: %v is closed, although its last grant was taken back or never made", name)
		}
	}
}

// mayCloseAfterIntent is called when an intent has gone.
func (w *referenceModel) mayCloseAfterIntent(k grantKey) bool {
	of := w.leaseLifetime(k.lease)
	if w.grantRecord(k).wasGranted || of.isTakenBack {
		return false
	}
	return w.findHold(k) != nil || of.endedByForce || of.lockDelay > 0 || w.sim.eventCounts["groups reset"] > 0
}

// checkOutagePromise reports a keepalive that does not carry a job through an outage of half its hold.
func (w *referenceModel) checkOutagePromise(id lease.ID, received, expiresIn time.Duration) {
	l := w.leaseLifetime(id)
	least := min(l.hold/2, maxOutage)
	if least <= l.ttl {
		return
	}
	w.sim.eventCounts["keepalives that promise more than the TTL"]++
	elapsed := time.Duration(float64(w.sim.now-received) * maxClockRate)
	if expiresIn+elapsed+2*time.Millisecond < least { // both are rounded
		w.sim.reportViolation("R52: a keepalive of lease %s with a hold of %s promises only %s", id, l.hold, expiresIn)
	}
}

// countHolds counts the promised holds in a state that is moved or lost.
func (w *referenceModel) countHolds(counter string, state *lease.State) {
	for name, l := range w.minimumHolds {
		for _, h := range l.holds {
			if h.isPromised && w.isInForce(h) && state.OwnsHash(lease.HashNamespace(name.namespace)) {
				w.sim.eventCounts[counter]++
			}
		}
	}
}

// checkRestoredHolds reports a promised hold that a restore of this moment would cut short.
func (w *referenceModel) checkRestoredHolds(restored *lease.State) {
	closedFor := make(map[lockName]time.Duration)
	for c := range restored.Timers {
		if name := (lockName{c.ID.Namespace, c.ID.Lock}); c.ID.Kind == lease.TimerLockDelay {
			closedFor[name] = max(closedFor[name], cmp.Or(c.Remaining, c.Duration))
		}
	}
	for _, name := range w.sim.pastHolds.sortedLocks() {
		for _, h := range w.holdsOf(name) {
			if !h.isPromised || !w.isInForce(h) {
				continue
			}
			w.sim.eventCounts["holds restored"]++
			if left := h.until - w.sim.now; float64(closedFor[name])*maxClockRate < float64(left) {
				w.sim.reportViolation("R52: a restore keeps %v closed for %s, and the hold of %s has %s left",
					name, closedFor[name], h.lease, left)
			}
		}
	}
}
