package sim

import (
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/test/internal/history"
)

type grantKey struct {
	lock  lockName
	lease lease.ID
	token uint64
}

type lockName struct{ namespace, lock string }

// grantRecord collects the entries and the answers about one grant.
type grantRecord struct {
	wasGranted  bool
	isDecided   bool           // by a committed transaction; its group may not have carried it out yet
	isAnswered  bool           // a client knows it
	isCancelled bool           // it ended because its client had disconnected
	releasedAt  time.Duration  // by a client
	slots       *history.Slots // nil until an event or a response shows the grant
}

// intentsOf returns the grants for which a group has voted.
func intentsOf(state *lease.State) map[grantKey]bool {
	intents := make(map[grantKey]bool)
	for x := range state.Intents {
		intents[grantKey{lockName{x.Namespace, x.Lock}, x.Lease, x.Token}] = true
	}
	return intents
}

func (w *referenceModel) grantRecord(k grantKey) *grantRecord { return recordOf(w.grantRecords, k) }

// noteStoppedWait records that a request ended before its wait was over.
func (w *referenceModel) noteStoppedWait(id lease.ID, owner string) {
	w.leaseLifetime(id).stoppedWaitingAt, w.sim.trackedAcquire(owner).stoppedWaitingAt = w.sim.now, w.sim.now
}

// lockHistory follows one lock by its events alone.
type lockHistory struct {
	partlyForcedAt time.Duration // when an entry last had budget for only some holders of a forced release
	lastToken      uint64
	lockDelays     []lockDelay // may be over
	holders        map[lease.ID]*lockHolder
	queue          []queueEntry
	slots          map[int]*slotRecord
	lostHolds      []lostHold
	lostGrants     []grantKey
	endedHolds     []endedHold   // the oldest first
	rank           uint64        // the greatest one since the last clearing
	rankedAt       time.Duration // when a new request last came with it
}

func (w *referenceModel) lockHistory(name lockName) *lockHistory {
	if w.lockHistories[name] == nil {
		w.lockHistories[name] = &lockHistory{holders: make(map[lease.ID]*lockHolder)}
	}
	return w.lockHistories[name]
}

type lockHolder struct {
	mode    leasepb.Mode
	permits int64
	slots   history.Slots
	owner   string          // the current one
	acquire *trackedAcquire // that made the grant
}

// lockDelay keeps the part of a former holder taken.
type lockDelay struct {
	lockHolder
	until      time.Duration // it does not end earlier
	eventIndex uint64        // of the event that began it
}

type queueEntry struct {
	lease      lease.ID
	mode       leasepb.Mode
	eventIndex uint64
	order      uint64          // the eventIndex of its first round (R43)
	acquire    *trackedAcquire // whose owner the entry has
	isVacant   bool            // its request was superseded, and the successor has had no event yet
}

// holdsAnyOf tells whether a lease already holds a lock of an acquire.
func (w *referenceModel) holdsAnyOf(id lease.ID, a *leasepb.Acquire) bool {
	return slices.ContainsFunc(a.Locks, func(l *leasepb.LockRequest) bool {
		record := w.lockHistories[lockName{l.Namespace, l.Lock}]
		return record != nil && record.holders[id] != nil
	})
}

// checkEvent checks one event of a lock against S1, S2 and the order of the queue.
func (w *referenceModel) checkEvent(r *groupRecord, e *lease.Event) {
	if e.Index <= r.lastEventIndex {
		w.sim.reportViolation("group %d: event %d after %d", r.id, e.Index, r.lastEventIndex)
	}
	r.lastEventIndex = e.Index
	name := lockName{e.Namespace, e.Lock}
	l := w.lockHistory(name)
	w.sim.traceEvent(nil, "event", e.Index, e.Token, func() string {
		return fmt.Sprintf("%s %s/%s %s %s %s", e.Type, e.Namespace, e.Lock, e.Lease, e.Owner, e.Reason)
	})
	a := w.sim.trackedAcquire(e.Owner)
	switch e.Type {
	case leasepb.EventType_EVENT_QUEUED:
		w.sim.eventCounts["queued"]++
		if !w.takePlace(name, l, a, e) {
			a.queueEntryCount++
			w.addToQueue(l, queueEntry{lease: e.Lease, mode: e.Mode, eventIndex: e.Index, acquire: a})
		}
	case leasepb.EventType_EVENT_CANCELLED:
		w.sim.eventCounts["cancelled"]++
		if a.mustStayQueued && e.Reason != "wait_over" {
			w.sim.reportViolation("FIFO: %s loses its queue entry for %v (%s) while its client waits", e.Owner, name, e.Reason)
		}
		a.queueEntryCount--
		if e.Reason == reasonSuperseded {
			w.vacatePlace(name, l, e)
		} else {
			l.removeFromQueue(e.Lease)
		}
		if e.Reason == "released" {
			w.noteStoppedWait(e.Lease, e.Owner)
		}
	case leasepb.EventType_EVENT_ACQUIRED:
		w.takePlace(name, l, a, e)
		w.checkJobGrant(name, l, a.job)
		w.checkGrant(r, name, l, e)
		w.checkGrantAgainstHolds(grantKey{name, e.Lease, e.Token}, l)
		w.beginHold(grantKey{name, e.Lease, e.Token}, a)
		w.checkGrantedWait(name, l, e.Lease)
		a.heldLocks[e.Lease]++
		a.grants = append(a.grants, grantKey{name, e.Lease, e.Token})
		if l.removeFromQueue(e.Lease) {
			w.sim.eventCounts["grants to waiters"]++
			a.queueEntryCount--
		}
	case leasepb.EventType_EVENT_UPDATED:
		w.checkUpdate(name, l, a, e)
		return // the history has no owners that change
	default: // released, expired, forced
		if h, ok := l.holders[e.Lease]; ok {
			if h.owner != e.Owner {
				w.sim.reportViolation("R28: %v ends with the owner %s, and had %s", name, e.Owner, h.owner)
			}
			a.lostLockByForce = a.lostLockByForce || e.Type == leasepb.EventType_EVENT_FORCED
			a = h.acquire
		}
		a.heldLocks[e.Lease]--
		if e.Type == leasepb.EventType_EVENT_FORCED {
			w.noteLoss(grantKey{name, e.Lease, e.Token})
		}
		a.lostLockByForce = a.lostLockByForce || e.Type == leasepb.EventType_EVENT_FORCED
		if e.Type == leasepb.EventType_EVENT_RELEASED && e.Reason == "" {
			w.grantRecord(grantKey{name, e.Lease, e.Token}).releasedAt = w.sim.now
		}
		if e.Reason == "client_gone" || e.Reason == "node_gone" {
			w.checkCancelledGrant(grantKey{name, e.Lease, e.Token})
		}
		if h, ok := l.holders[e.Lease]; ok {
			delete(l.holders, e.Lease)
			l.noteEndedHold(h.acquire.job, e)
			delay := w.lockDelayAfter(e)
			hasDelay := delay > 0 || e.Type == leasepb.EventType_EVENT_FORCED
			hasHold := w.noteEndOfHolder(grantKey{name, e.Lease, e.Token}, e, hasDelay)
			l.freeSlots(h, e.Index, hasDelay || hasHold)
			if delay > 0 {
				w.sim.eventCounts["lock-delays after "+e.Type.String()]++
				l.lockDelays = append(l.lockDelays, lockDelay{*h, w.sim.now + time.Duration(float64(delay)/maxClockRate), e.Index})
			}
		} else {
			l.removeFromQueue(e.Lease)
		}
	}
	w.sim.notePastEvent(r.id, name, e)
	w.sim.checkAndRecordEvent(a, e)
}

// checkUpdate follows the new owner that the acquire a gives to a holder or to a queue entry (R28).
func (w *referenceModel) checkUpdate(name lockName, l *lockHistory, a *trackedAcquire, e *lease.Event) {
	w.leaseLifetime(e.Lease).lastJoinedAt = w.sim.now
	if e.Token == 0 {
		w.sim.eventCounts["updates of queue entries"]++
		i := slices.IndexFunc(l.queue, func(q queueEntry) bool { return q.lease == e.Lease })
		if i < 0 {
			w.sim.reportViolation("R28: %s does not wait for %v, and its queue entry is updated", e.Lease, name)
			return
		}
		if l.queue[i].acquire != a {
			// The entry can outlive a and its retries, for the request that made it.
			a.ownerIsShared, a.hasRenamedEntry = true, true
		}
		l.queue[i].acquire.queueEntryCount--
		l.queue[i].acquire = a
		a.queueEntryCount++
		return
	}
	w.sim.eventCounts["updates of holders"]++
	h, known := l.holders[e.Lease], w.grantRecord(grantKey{name, e.Lease, e.Token})
	if h == nil || !known.wasGranted || h.mode != e.Mode {
		w.sim.reportViolation("R28: %s does not hold %v with token %d, and is updated", e.Lease, name, e.Token)
		return
	}
	h.owner = e.Owner
}

// lockDelayAfter returns for how long the part of a former holder stays taken.
func (w *referenceModel) lockDelayAfter(e *lease.Event) time.Duration {
	of := w.leaseLifetime(e.Lease)
	switch {
	case e.Type == leasepb.EventType_EVENT_EXPIRED:
		return of.lockDelay
	case of.endedByForce && e.Type == leasepb.EventType_EVENT_FORCED && w.appliedCommand.GetForceRelease() == nil:
		// Until its Drop arrives, another group can still release the locks of the lease in other ways.
		return of.forcedDelay
	case e.Type == leasepb.EventType_EVENT_FORCED && w.isForcedWithoutDelay():
		mayWork := max(of.promisedUntil-w.sim.now, 0) // as the client was told
		if of.endedAt != 0 {
			return min(mayWork, of.forcedDelay)
		}
		return mayWork
	case w.appliedCommand.GetBatch() != nil:
		return w.releaseDelays[grantKey{lockName{e.Namespace, e.Lock}, e.Lease, e.Token}]
	}
	return time.Duration(w.appliedCommand.GetRelease().GetLockDelayMs()+w.appliedCommand.GetForceRelease().GetLockDelayMs()) * time.Millisecond
}

func (w *referenceModel) isForcedWithoutDelay() bool {
	force := w.appliedCommand.GetForceRelease()
	return force != nil && force.LockDelayMs == nil
}

// checkAnsweredGrant reports a grant that was taken back before its client is told of it.
func (w *referenceModel) checkAnsweredGrant(r *leasepb.Result) {
	for _, g := range r.Grants {
		k := grantKey{lockName{g.Namespace, g.Lock}, lease.IDFromBytes(r.Lease), g.Token}
		known := w.grantRecord(k)
		if known.isAnswered = true; known.isCancelled {
			w.sim.reportViolation("R13: a client gets token %d for %v, which was revoked", g.Token, k.lock)
		}
		w.promiseHold(k)
	}
}

// checkCancelledGrant reports a grant that is taken back after its client was told of it.
func (w *referenceModel) checkCancelledGrant(k grantKey) {
	known := w.grantRecord(k)
	if known.isCancelled = true; known.isAnswered {
		w.sim.reportViolation("R13: token %d for %v is revoked, although a client has got it", k.token, k.lock)
	}
	w.sim.world.History.RecordOperation(history.Operation{
		Client: -1, CalledAt: int64(w.sim.now), ReturnedAt: history.NeverReturned, Kind: history.KindRelease, Outcome: history.OutcomeUnknown,
		Namespace: k.lock.namespace, Lock: k.lock.lock, Lease: k.lease.String(), Token: int64(k.token),
	})
}

// removeFromQueue removes the queue entry of a lease, and tells whether there was one.
func (l *lockHistory) removeFromQueue(id lease.ID) bool {
	i := slices.IndexFunc(l.queue, func(q queueEntry) bool { return q.lease == id })
	if i >= 0 {
		l.queue = slices.Delete(l.queue, i, i+1)
	}
	return i >= 0
}

// checkGrant checks one grant, and adds its holder.
func (w *referenceModel) checkGrant(r *groupRecord, name lockName, l *lockHistory, e *lease.Event) {
	s := w.sim
	s.eventCounts["grants"]++
	if e.Token <= l.lastToken {
		s.reportViolation("S2: %v: token %d is granted after %d", name, e.Token, l.lastToken)
	}
	l.lastToken = e.Token
	l.lockDelays = slices.DeleteFunc(l.lockDelays, func(d lockDelay) bool { return d.until <= s.now })
	delayedPermits := int64(0)
	for _, d := range l.lockDelays {
		switch {
		case d.eventIndex > e.Token: // the token is of an intent from before the lock-delay
		case d.mode == leasepb.Mode_MODE_EXCLUSIVE || d.mode != e.Mode:
			s.reportViolation("R14: %v is granted (%s) %s before its lock-delay (%s) is over", name, e.Mode, d.until-s.now, d.mode)
		default:
			delayedPermits += d.permits
		}
	}
	k := grantKey{name, e.Lease, e.Token}
	known := w.grantRecord(k)
	home := r.fullState
	if w.frozenByEntry != nil && w.frozenByEntry.OwnsHash(e.Lease.HomeHash()) {
		home = w.frozenByEntry // a freeze grants locks before it takes the range away
	}
	if home.OwnsHash(e.Lease.HomeHash()) {
		// An entry that ends a move can bring home the commit of a transaction and the
		// end of its lease. The grant then comes first (R22).
		if !hasLiveLease(home, e.Lease) && !(known.isDecided && w.leaseLifetime(e.Lease).endedAt != 0) {
			s.reportViolation("%v is granted to lease %s, which has ended", name, e.Lease)
		}
	} else if !known.isDecided && !w.intentsBeforeEntry[k] {
		s.eventCounts["grants without a transaction"]++
		if home := w.stateOwningHash(e.Lease.HomeHash()); home != nil && !home.ListsNamespace(e.Lease, name.namespace) {
			s.reportViolation("R22: %v is granted to %s, and its home group will not release it when the lease ends", name, e.Lease)
		}
	} else if !known.isDecided {
		s.reportViolation("R3: %v is granted to %s with token %d, but the home group has not committed that grant", name, e.Lease, e.Token)
	}
	for _, q := range l.queue {
		if q.lease == e.Lease {
			break
		}
		if q.eventIndex > e.Token { // the token is of an intent that is older than the queue entry
			continue
		}
		// A queued request for several locks does not delay shared grants if it is shared
		// itself.
		if q.mode != leasepb.Mode_MODE_SHARED || e.Mode != leasepb.Mode_MODE_SHARED {
			s.reportViolation("FIFO: %v is granted to %s while %s waits before it", name, e.Lease, q.lease)
		}
	}
	known.wasGranted = true
	for id, h := range l.holders {
		if h.mode == leasepb.Mode_MODE_EXCLUSIVE || h.mode != e.Mode {
			s.reportViolation("S1: %v is granted to %s (%s) while %s holds it (%s)", name, e.Lease, e.Mode, id, h.mode)
		}
	}
	slots := toHistorySlots(e.Slots(), e.Resources())
	w.checkGrantedSlots(k, l, slots)
	l.holders[e.Lease] = &lockHolder{mode: e.Mode, slots: slots, owner: e.Owner, acquire: s.trackedAcquire(e.Owner)}
	if e.Mode == leasepb.Mode_MODE_PERMIT {
		v := w.stateOwningHash(lease.HashNamespace(name.namespace)).Lock(name.namespace, name.lock)
		permits := delayedPermits
		for _, h := range v.Holders {
			permits += h.Permits
			if lease.IDFromBytes(h.Lease) == e.Lease {
				l.holders[e.Lease].permits = h.Permits
			}
		}
		if permits > v.Limit {
			s.reportViolation("S1: %v has %d permits out, its limit is %d", name, permits, v.Limit)
		}
	}
}

// isHeldUnderToken tells whether a lease holds a lock with a token, in the reference
// state.
func (w *referenceModel) isHeldUnderToken(name lockName, id lease.ID, token uint64) bool {
	state := w.stateOwningHash(lease.HashNamespace(name.namespace))
	return state != nil && slices.ContainsFunc(state.Lock(name.namespace, name.lock).Holders, func(h *leasepb.Holder) bool {
		return lease.IDFromBytes(h.Lease) == id && h.Token == token
	})
}

// comparableView encodes a view without its index and remaining times. Two reads at the
// same index must give the same text. It returns "" where views cannot be compared.
func (w *referenceModel) comparableView(v *leasepb.LockView) string {
	if w.stateOwningHash(lease.HashNamespace(v.Namespace)) == nil {
		return ""
	}
	look := proto.CloneOf(v)
	look.Index, look.LockDelayLeftMs = 0, 0
	for _, h := range look.Holders {
		h.ExpiresInMs, h.HeardMs, h.TtlMs, h.RenewalMark = 0, nil, 0, 0
	}
	text, err := proto.MarshalOptions{Deterministic: true}.Marshal(look)
	if err != nil {
		w.sim.reportViolation("encode a lock view: %v", err)
	}
	return fmt.Sprintf("%q", text)
}

// exclusiveHolds returns all locks that have an exclusive holder.
func (w *referenceModel) exclusiveHolds() map[grantKey]bool {
	held := make(map[grantKey]bool)
	for name, l := range w.lockHistories {
		for id, h := range l.holders {
			if h.mode == leasepb.Mode_MODE_EXCLUSIVE {
				held[grantKey{name, id, l.lastToken}] = true
			}
		}
	}
	return held
}
