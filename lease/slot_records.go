package lease

import (
	"fmt"
	"slices"

	"lockd/lease/leasepb"
)

// A replica that starts from a snapshot must know which slots of a semaphore (slot.go) are taken, or it would give one
// to a second holder (R32). A snapshot stores the slots only with the holder, intent or lock-delay that has them. This
// file encodes them there, rebuilds each lock's set of taken slots, and checks that no slot is taken twice.

// modeHasSlots is added to the mode in a record if slots follow. Records without slots so need no byte for a flag.
const modeHasSlots = 1 << 6

// codeMode writes or reads a mode, and returns whether slots follow it.
func codeMode(c *snapshotCodec, mode *leasepb.Mode, hasSlots bool) bool {
	number := *mode
	if hasSlots {
		number |= modeHasSlots
	}
	c.codeNumber(&number)
	hasSlots = number&modeHasSlots != 0
	if hasSlots && c.followsOldRule(oldNoSlots) {
		c.failCorrupt("slots in format %d", c.format)
	}
	if c.isReading {
		*mode = number &^ modeHasSlots
	}
	return hasSlots
}

func (p *lockEntry) codeModeAndSlots(c *snapshotCodec) {
	if codeMode(c, &p.mode, p.slots != nil) {
		held := c.allocated(&p.slots)
		c.codeList(&held.numbers, func(slot *int32, c *snapshotCodec) { c.codeNumber(slot) })
		c.codeList(&held.resources, func(name *string, c *snapshotCodec) { c.codeText(name) })
	}
}

func (w *requestedLock) codeModeAndSlots(c *snapshotCodec) {
	if !codeMode(c, &w.mode, w.wantsSlots) {
		return
	}
	if c.isReading {
		w.wantsSlots = true
	}
	c.codeSharedText((*string)(&w.pool))
}

func (d *lockDelay) codeModeAndSlots(c *snapshotCodec) {
	if !codeMode(c, &d.mode, d.slots != nil) {
		return
	}
	if c.isReading {
		d.slots = newSlotSet()
	}
	d.slots.code(c)
}

func (l *lockRecord) codePool(c *snapshotCodec) {
	pool := l.pool()
	c.codeSharedText((*string)(&pool))
	if c.isReading {
		l.slots = newSlotTable(pool)
	}
}

// deriveSlots computes the taken slots of a lock that was read from a snapshot.
func (l *lockRecord) deriveSlots() error {
	taken, err := l.computeTakenSlots()
	if taken == nil {
		return err
	}
	if l.slots == nil {
		l.slots = newSlotTable("")
	}
	l.slots.taken = taken
	return nil
}

// computeTakenSlots returns the slots of all holders, the intent and the lock-delays, or nil if they have none. It
// returns an error if some are malformed, or taken twice.
func (l *lockRecord) computeTakenSlots() (taken *slotSet, err error) {
	pool := l.poolNames()
	for p := range l.holdersAndIntent {
		if p.slots == nil {
			continue
		}
		if taken == nil {
			taken = newSlotSet()
		}
		if p.mode != modePermit || !areValidSlots(p.slots.numbers, p.permits, len(pool)) ||
			!slices.Equal(p.slots.resources, newHeldSlots(p.slots.numbers, pool).resources) {
			return nil, fmt.Errorf("lock %v: the slots of token %d are malformed", l.name, p.token)
		}
		if !taken.add(p.slots.ranges) {
			return nil, fmt.Errorf("lock %v: a slot of token %d is taken twice", l.name, p.token)
		}
	}
	for _, d := range l.lockDelays {
		if d.slots == nil {
			continue
		}
		if taken == nil {
			taken = newSlotSet()
		}
		if count := d.slots.count(); count == 0 || count > d.permits || !taken.add(d.slots.all) {
			return nil, fmt.Errorf("lock %v: the slots of lock-delay %d are malformed, or taken twice", l.name, d.index)
		}
	}
	return taken, nil
}

// holdersAndIntent yields the holders, and the intent if it adds another one.
func (l *lockRecord) holdersAndIntent(yield func(*lockEntry) bool) {
	for p := range l.holders.allEntries {
		if !yield(p) {
			return
		}
	}
	if l.intent != nil && !l.intent.alreadyHeld {
		yield(&l.intent.lockEntry)
	}
}

func (c *stateChecker) checkSlots(l *lockRecord) {
	if l.slots == nil && l.permitEntryCount == 0 {
		return // deriveSlots creates a table for any slot
	}
	ok := c.subject("lock", l.name)
	want, err := l.computeTakenSlots()
	c.require(err == nil, "%w", err)
	if l.slots == nil {
		ok(want == nil, "has slots, and no table of them")
		return
	}
	ok(!c.state.followsOldRule(oldNoSlots) && l.needsSlotTable(), "has a needless table of slots")
	ok(slices.Equal(slices.Collect(l.slots.taken.all), slices.Collect(want.all)), "its taken slots are miscounted")
	pool := l.slots.names
	if pool == nil {
		return
	}
	last, _ := l.slots.taken.ranges.Max()
	ok(CheckPool(pool) == nil && len(pool) == int(l.permitLimit) && last.end <= l.permitLimit, "its pool is malformed")
	for p := range l.holdersAndIntent {
		ok(p.mode != modePermit || p.slots != nil, "has a pool, and a holder or intent without slots")
	}
	for _, d := range l.lockDelays {
		ok(d.slots.count() == d.permits, "has a pool, and a lock-delay without slots")
	}
}

// checkRequestedSlots checks a lock of a queued request or of a transaction.
func checkRequestedSlots(w *requestedLock, ok func(bool, string)) {
	if w.wantsSlots {
		ok(validateSlots(w.message()) == "", "asks for malformed slots")
	}
}
