package sim

import (
	"slices"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/test/internal/history"
)

// This file checks slots (R32). It follows each slot by the events of its lock, and knows nothing of how a group finds
// the free ones.

// slotRecord is one slot of a lock.
type slotRecord struct {
	lastToken uint64
	isHeld    bool
	// mayBeDelayed is set from the start of a lock-delay until the lock is seen without any.
	mayBeDelayed bool
	// takenUntil is the group's counter when the slot became free. A transaction chooses its slots when it takes its
	// token, which can be earlier.
	takenUntil uint64
}

// maxSimulatedLimit is the greatest limit of any lock.
const maxSimulatedLimit = 4

func (l *lockHistory) slot(n int) *slotRecord {
	if l.slots == nil {
		l.slots = make(map[int]*slotRecord)
	}
	return recordOf(l.slots, n)
}

func toHistorySlots(numbers []int32, resources []string) history.Slots {
	slots := history.Slots{Resources: slices.Clone(resources)}
	for _, n := range numbers {
		slots.Numbers = append(slots.Numbers, int(n))
	}
	return slots
}

// checkGrantedSlots checks the slots of a new holder, before it is added to l. l has no lock-delays that may be over.
func (w *referenceModel) checkGrantedSlots(k grantKey, l *lockHistory, slots history.Slots) {
	s, name := w.sim, k.lock
	w.checkSameSlots(k, slots)
	if len(slots.Numbers) == 0 {
		return
	}
	s.eventCounts["grants with slots"]++
	s.eventCounts["grants with resources"] += min(1, len(slots.Resources))
	for id, h := range l.holders {
		if h.slots.Overlaps(slots) {
			s.reportViolation("R32: %v of %v are granted to %s while %s has %v", slots, name, k.lease, id, h.slots)
		}
	}
	for _, d := range l.lockDelays {
		s.eventCounts["slots granted beside a lock-delay"] += min(1, len(d.slots.Numbers))
		if d.slots.Overlaps(slots) {
			s.reportViolation("R32: %v of %v are granted during the lock-delay of %v", slots, name, d.slots)
		}
	}
	for n := range slices.Max(slots.Numbers) + 1 {
		slot := l.slot(n)
		if !slices.Contains(slots.Numbers, n) {
			if !slot.isHeld && !slot.mayBeDelayed && slot.takenUntil < k.token {
				s.reportViolation("R32: %v of %v are granted, although slot %d is free", slots, name, n)
			}
			continue
		}
		if k.token <= slot.lastToken {
			s.reportViolation("R32: slot %d of %v gets token %d after %d", n, name, k.token, slot.lastToken)
		}
		*slot = slotRecord{lastToken: k.token, isHeld: true}
	}
}

// freeSlots records that a holder has gone with the event of an index.
func (l *lockHistory) freeSlots(h *lockHolder, index uint64, mayBeDelayed bool) {
	for _, n := range h.slots.Numbers {
		slot := l.slots[n]
		slot.isHeld, slot.mayBeDelayed, slot.takenUntil = false, mayBeDelayed, index
	}
}

// noteDelayedIntents finds the lock-delays that follow an intent whose lease has ended. No event shows their slots.
func (w *referenceModel) noteDelayedIntents(state *lease.State) {
	for k := range w.intentsBeforeEntry {
		home := w.stateOwningHash(k.lease.HomeHash())
		isAlive := home != nil && hasLiveLease(home, k.lease) // a lost home has no state
		if isAlive || !state.Lock(k.lock.namespace, k.lock.lock).InLockDelay {
			continue
		}
		for n := range maxSimulatedLimit {
			if slot := w.lockHistory(k.lock).slot(n); !slot.isHeld {
				slot.mayBeDelayed = true
			}
		}
	}
}

// noteOpenedSlots finds the slots of a group whose lock-delays are over. No event reports that.
func (w *referenceModel) noteOpenedSlots(state *lease.State) {
	for name, l := range w.lockHistories {
		for _, slot := range l.slots {
			if !slot.mayBeDelayed || !state.OwnsHash(lease.HashNamespace(name.namespace)) {
				continue
			}
			if !state.Lock(name.namespace, name.lock).InLockDelay {
				slot.mayBeDelayed, slot.takenUntil = false, state.Counter()
			}
		}
	}
}

// checkSameSlots compares the slots of a grant with those in all earlier events, responses and reads.
func (w *referenceModel) checkSameSlots(k grantKey, slots history.Slots) {
	known := w.grantRecord(k)
	if known.slots == nil {
		known.slots = &slots
	}
	if !known.slots.Equal(slots) {
		w.sim.reportViolation("R32: token %d of %v has the slots %v, and had %v", k.token, k.lock, slots, *known.slots)
	}
}

// checkSlotsOfHolders compares the holders in a view of a lock with their grants.
func (w *referenceModel) checkSlotsOfHolders(v *leasepb.LockView) {
	for _, h := range v.Holders {
		k := grantKey{lockName{v.Namespace, v.Lock}, lease.IDFromBytes(h.Lease), h.Token}
		w.checkSameSlots(k, toHistorySlots(h.Slots, h.Resources))
	}
}

// checkAnsweredSlots compares the slots in a response with the request, and with the grant.
func (w *referenceModel) checkAnsweredSlots(acquire *leasepb.Acquire, result *leasepb.Result) {
	for i, g := range result.Grants {
		want, slots := acquire.Locks[i], toHistorySlots(g.Slots, g.Resources)
		w.checkSameSlots(grantKey{lockName{g.Namespace, g.Lock}, lease.IDFromBytes(result.Lease), g.Token}, slots)
		limit := int(want.Limit)
		if isPaced(g.Lock) && len(want.Pool) == 0 {
			limit = maxSimulatedLimit // the limit can grow while a request waits
		}
		if want.Slots && !slots.Satisfies(int(want.Permits), limit, want.Pool) {
			w.sim.reportViolation("R32: the request {%v} gets the slots %v", want, slots)
		}
	}
}
