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

func (entry *lockEntry) codeModeAndSlots(c *snapshotCodec) {
	if codeMode(c, &entry.mode, entry.slots != nil) {
		held := c.allocated(&entry.slots)
		c.codeList(&held.numbers, func(slot *int32, c *snapshotCodec) { c.codeNumber(slot) })
		c.codeList(&held.resources, func(name *string, c *snapshotCodec) { c.codeText(name) })
	}
}

func (requested *requestedLock) codeModeAndSlots(c *snapshotCodec) {
	if !codeMode(c, &requested.mode, requested.wantsSlots) {
		return
	}
	if c.isReading {
		requested.wantsSlots = true
	}
	c.codeSharedText((*string)(&requested.pool))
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
	for entry := range l.holdersAndIntent {
		if entry.slots == nil {
			continue
		}
		if taken == nil {
			taken = newSlotSet()
		}
		if entry.mode != modePermit || !areValidSlots(entry.slots.numbers, entry.permits, len(pool)) ||
			!slices.Equal(entry.slots.resources, newHeldSlots(entry.slots.numbers, pool).resources) {
			return nil, fmt.Errorf("lock %v: the slots of token %d are malformed", l.name, entry.token)
		}
		if !taken.add(entry.slots.ranges) {
			return nil, fmt.Errorf("lock %v: a slot of token %d is taken twice", l.name, entry.token)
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
	for entry := range l.holders.allEntries {
		if !yield(entry) {
			return
		}
	}
	if l.intent != nil && !l.intent.alreadyHeld {
		yield(&l.intent.lockEntry)
	}
}

func (c *stateChecker) checkSlots(lock *lockRecord) {
	if lock.slots == nil && lock.permitEntryCount == 0 {
		return // deriveSlots creates a table for any slot
	}
	ok := c.subject("lock", lock.name)
	want, err := lock.computeTakenSlots()
	c.require(err == nil, "%w", err)
	if lock.slots == nil {
		ok(want == nil, "has slots, and no table of them")
		return
	}
	ok(!c.state.followsOldRule(oldNoSlots) && lock.needsSlotTable(), "has a needless table of slots")
	ok(slices.Equal(slices.Collect(lock.slots.taken.all), slices.Collect(want.all)), "its taken slots are miscounted")
	pool := lock.slots.names
	if pool == nil {
		return
	}
	last, _ := lock.slots.taken.ranges.Max()
	ok(CheckPool(pool) == nil && len(pool) == int(lock.permitLimit) && last.end <= lock.permitLimit,
		"its pool is malformed")
	for entry := range lock.holdersAndIntent {
		ok(entry.mode != modePermit || entry.slots != nil, "has a pool, and a holder or intent without slots")
	}
	for _, d := range lock.lockDelays {
		ok(d.slots.count() == d.permits, "has a pool, and a lock-delay without slots")
	}
}

// checkRequestedSlots checks a lock of a queued request or of a transaction.
func checkRequestedSlots(requested *requestedLock, ok func(bool, string)) {
	if requested.wantsSlots {
		ok(validateSlots(requested.message()) == "", "asks for malformed slots")
	}
}
