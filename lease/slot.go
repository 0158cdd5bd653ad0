package lease

import (
	"iter"
	"slices"

	"lockd/lease/leasepb"
)

// A holder of a permit lock can ask for slots: the lowest free numbers, one for each permit (R32).
//
// Slots never decide whether a request is granted. Each taken slot belongs to a permit in use, so a lock with room
// for n permits has n free slots below its limit, also after a resize and beside holders without slots. A slot is
// taken by a holder, by the intent that becomes that holder, or by the lock-delay that follows it.

// MaxSlotsPerHolder bounds the permits of a request that asks for slots, because grants and events list each slot.
const MaxSlotsPerHolder = 64

// validateSlots returns the problem of a request with malformed slots or a malformed pool, or "".
func validateSlots(r *leasepb.LockRequest) string {
	switch {
	case r.Slots && (r.Mode != modePermit || r.Permits > MaxSlotsPerHolder):
		return "slots without permits, or too many"
	case len(r.Pool) == 0:
		return ""
	case !r.Slots || r.Limit != int64(len(r.Pool)):
		return "a pool without slots, or of another length than the limit"
	}
	if err := CheckPool(r.Pool); err != nil {
		return err.Error()
	}
	return ""
}

// refuseSlots returns a refusal if a request does not fit the slots of its lock, else nil. own is the entry that the
// lease has for the lock. own and lock may be nil.
func (s *State) refuseSlots(lock *lockRecord, own *lockEntry, requested requestedLock) *leasepb.Result {
	if requested.wantsSlots && s.followsOldRule(oldNoSlots) {
		return refuseWith(leasepb.Code_UNAVAILABLE, "the format of the group has no slots yet")
	}
	if refusal := refuseOtherPool(lock, requested); refusal != nil {
		return refusal
	}
	if own == nil || own.mode != requested.mode || (own.slots != nil) == requested.wantsSlots {
		return nil
	}
	if requested.wantsSlots {
		return refuseWith(leasepb.Code_MODE_CONFLICT,
			"the lease has "+requested.lock.String()+" without slots; ask without them, or release it first")
	}
	return refuseWith(leasepb.Code_MODE_CONFLICT,
		"the lease has "+requested.lock.String()+" with slots; ask with them, or release it first")
}

// heldSlots are the slots of one holder or intent. They are never changed, and messages share their lists. An entry
// that has not asked for slots has a nil pointer.
type heldSlots struct {
	numbers   []int32  // ascending
	resources []string // the name of each, if the lock has a pool
}

// newHeldSlots looks up the names of slots. pool is nil if the lock has none.
func newHeldSlots(numbers []int32, pool []string) *heldSlots {
	held := &heldSlots{numbers: numbers}
	if pool != nil {
		held.resources = convertAll(numbers, func(slot int32) string { return pool[slot] })
	}
	return held
}

// awaitedSlots returns the slots of a queue entry for the request: none yet.
func (requested *requestedLock) awaitedSlots() *heldSlots {
	if !requested.wantsSlots {
		return nil
	}
	return new(heldSlots)
}

func (h *heldSlots) getNumbers() []int32 {
	if h == nil {
		return nil
	}
	return h.numbers
}

func (h *heldSlots) getResources() []string {
	if h == nil {
		return nil
	}
	return h.resources
}

// ranges yields the slots as ranges of consecutive numbers.
func (h *heldSlots) ranges(yield func(slotRange) bool) {
	for rest := h.getNumbers(); len(rest) > 0; {
		length := 1
		for length < len(rest) && rest[length] == rest[length-1]+1 {
			length++
		}
		if !yield(slotRange{first: rest[0], end: rest[length-1] + 1}) {
			return
		}
		rest = rest[length:]
	}
}

// areValidSlots reports whether numbers can be the slots of a holder. poolSize is 0 without a pool.
func areValidSlots(numbers []int32, permits int32, poolSize int) bool {
	last := int32(-1)
	for _, slot := range numbers {
		if slot <= last || slot >= MaxPermitLimit || poolSize > 0 && int(slot) >= poolSize {
			return false
		}
		last = slot
	}
	return len(numbers) == int(permits)
}

// votedSlots returns the slots that another group has reserved for a request, and whether they fit it.
func (requested *requestedLock) votedSlots(vote *leasepb.PreparedLock) (held *heldSlots, isValid bool) {
	if !requested.wantsSlots {
		return nil, true
	}
	pool := requested.pool.names()
	if !areValidSlots(vote.GetSlots(), requested.permits, len(pool)) {
		return nil, false
	}
	return newHeldSlots(slices.Clone(vote.Slots), pool), true
}

// slotTable is the part of a lock's record that exists only while the lock has a pool or a taken slot.
type slotTable struct {
	pool  resourcePool
	names []string // of the pool
	taken *slotSet // by holders, the intent and lock-delays; derived from them
}

func newSlotTable(pool resourcePool) *slotTable {
	return &slotTable{pool: pool, names: pool.names(), taken: newSlotSet()}
}

// clone returns a table that can be changed while another goroutine reads this one.
func (t *slotTable) clone() *slotTable {
	if t == nil {
		return nil
	}
	return &slotTable{pool: t.pool, names: t.names, taken: t.taken.clone()}
}

func (l *lockRecord) pool() resourcePool {
	if l.slots == nil {
		return ""
	}
	return l.slots.pool
}

// poolNames returns the names of the lock's slots, which the caller must not change, or nil.
func (l *lockRecord) poolNames() []string {
	if l.slots == nil {
		return nil
	}
	return l.slots.names
}

func (s *State) setSlotTable(lock *lockRecord, t *slotTable) {
	s.derived.recordBytes += t.sizeBytes() - lock.slots.sizeBytes()
	lock.slots = t
}

// adoptPool gives a lock the pool of a permit request that is about to be counted. Only the first one can change it,
// because refuseOtherPool has refused the others.
func (s *State) adoptPool(lock *lockRecord, requested *requestedLock) {
	if requested.mode == modePermit && lock.pool() != requested.pool {
		s.setSlotTable(lock, newSlotTable(requested.pool))
	}
}

// dropUnusedSlotTable runs at the end of an entry, so that the pool outlasts the moment between a holder or an intent
// and its lock-delay.
func (s *State) dropUnusedSlotTable(lock *lockRecord) {
	if lock.slots != nil && !lock.needsSlotTable() {
		s.setSlotTable(lock, nil)
	}
}

func (l *lockRecord) needsSlotTable() bool {
	return l.permitEntryCount > 0 && (l.slots.pool != "" || l.slots.taken.ranges.Len() > 0)
}

// chooseSlots returns the lowest free slots for a request that is being granted, or nil if it asks for none.
func (s *State) chooseSlots(lock *lockRecord, requested *requestedLock) *heldSlots {
	s.adoptPool(lock, requested)
	if !requested.wantsSlots {
		return nil
	}
	if lock.slots == nil {
		s.setSlotTable(lock, newSlotTable(""))
	}
	return newHeldSlots(lock.slots.taken.lowestMissing(requested.permits), lock.slots.names)
}

// takeSlots marks the slots of a new holder, intent or lock-delay as taken.
func (s *State) takeSlots(lock *lockRecord, held *heldSlots) {
	if held != nil && !lock.slots.taken.add(held.ranges) {
		s.panicInconsistent("one of the slots %v of %v is taken twice", held.numbers, lock.name)
	}
}

// freeSlots is the opposite of takeSlots.
func (s *State) freeSlots(lock *lockRecord, held *heldSlots) {
	if held != nil {
		s.freeSlotRanges(lock, held.ranges)
	}
}

func (s *State) freeSlotRanges(lock *lockRecord, ranges iter.Seq[slotRange]) {
	if !lock.slots.taken.remove(ranges) {
		s.panicInconsistent("a slot of %v is freed, and was not taken", lock.name)
	}
}

// keepSlots makes a new lock-delay keep the slots of the holder or intent that it follows, beside those that it has
// taken over from a joined lock-delay.
func (s *State) keepSlots(lock *lockRecord, delay *lockDelay, held *heldSlots) {
	if held == nil {
		return
	}
	s.takeSlots(lock, held)
	delay.slots = delay.slots.clone()
	delay.slots.add(held.ranges) // takeSlots has ruled out an overlap
}

// withoutSlots returns the entries without their slots. The result of a release does not list them, so that its key
// fits the room that the holders have reserved (R8).
func withoutSlots(entries []*lockEntry) []*lockEntry {
	if !slices.ContainsFunc(entries, func(entry *lockEntry) bool { return entry.slots != nil }) {
		return entries
	}
	return convertAll(entries, func(entry *lockEntry) *lockEntry {
		short := *entry
		short.slots = nil
		return &short
	})
}

// maxListedSlotBytes bounds the slots in one list of a lease's locks, so that the list fits in a message.
const maxListedSlotBytes = 2 << 20

// grantLister builds the grants of such a list. Those beyond the bound have no slots.
type grantLister struct{ slotBytes int64 }

func (list *grantLister) grantMessage(entry *lockEntry) *leasepb.Grant {
	g := entry.grantMessage()
	if list.slotBytes += entry.slots.packedBytes(); list.slotBytes > maxListedSlotBytes {
		g.Slots, g.Resources = nil, nil
	}
	return g
}

// Slots returns the slots of the event's holder in ascending order, or nil. The caller must not change them.
func (e *Event) Slots() []int32 { return e.slots.getNumbers() }

// Resources returns the names of Slots, or nil if the lock has no pool. The caller must not change them.
func (e *Event) Resources() []string { return e.slots.getResources() }

// Sizes in bytes, without strings. They are part of the format.
const (
	slotTableBytes = 250
	heldSlotsBytes = 50
	slotBytes      = 4
	slotRangeBytes = 12 // in the worst case, each taken slot is a range
	resourceBytes  = 16
)

func (t *slotTable) sizeBytes() int64 {
	if t == nil {
		return 0
	}
	return slotTableBytes + int64(len(t.pool)+resourceBytes*len(t.names))
}

// sizeBytes counts the names too, although they share the memory of the pool: the size also limits lists of holders.
func (h *heldSlots) sizeBytes() int64 {
	if h == nil {
		return 0
	}
	return heldSlotsBytes + h.packedBytes() + int64(slotRangeBytes*len(h.numbers)+resourceBytes*len(h.resources))
}

// packedBytes returns the size of the slots in the record of a key, or in a message.
func (h *heldSlots) packedBytes() int64 {
	size := slotBytes * len(h.getNumbers())
	for _, name := range h.getResources() {
		size += 2 + len(name)
	}
	return int64(size)
}

// poolBytes returns the size of the pools that a request names.
func (p *pendingAcquire) poolBytes() (size int64) {
	for i := range p.requestedLocks {
		size += int64(len(p.requestedLocks[i].pool))
	}
	return size
}
