package lease

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"math"
	"time"

	"github.com/tidwall/btree"

	"lockd/lease/leasepb"
)

// A group remembers the outcomes of requests for their retries, and must forget them in time, but never early. If each
// new leader began their retention anew, frequent elections would let the records fill the group.
//
// Keys, numbered requests and lanes expire by one replicated clock (R37). A leader continues the clock from its last
// value in the log, so the clock never runs faster than real time, and a change of leader restarts nothing.
//
// Between two AgeRecords entries, the state does not know the time. A deadline counted from the last value would be too
// early. So a new record gets only a serial number, and a later entry starts its retention: the first one whose leader
// had applied the record before it read the clock.

// recordClock is the clock of a group. The clocks of different groups are unrelated.
type recordClock struct {
	now        time.Duration
	lastSerial int64
}

func (clock *recordClock) code(c *snapshotCodec) {
	c.codeNumber(&clock.now)
	c.codeNumber(&clock.lastSerial)
}

// retention says when a record expires. Records of older formats have the zero value, and so are the first to start.
type retention struct {
	serial int64         // until it starts
	endsAt time.Duration // on the recordClock; 0 until it starts
}

func (r retention) isRunning() bool { return r.endsAt != 0 }

func (r *retention) code(c *snapshotCodec) {
	c.codeNumber(&r.serial)
	c.codeNumber(&r.endsAt)
}

func (s *State) newRetention() retention {
	if s.followsOldRule(oldRecordTimers) {
		return retention{}
	}
	s.clock.lastSerial++
	return retention{serial: s.clock.lastSerial}
}

func (s *State) isValidRetention(r retention) bool {
	if r.isRunning() {
		return r.endsAt > 0 && r.serial == 0
	}
	return r.serial >= 0 && r.serial <= s.clock.lastSerial
}

// retentionIndex finds the records of one table whose retention is the next to start or to end.
type retentionIndex struct {
	unstarted *btree.BTreeG[retainedRef] // by serial number
	running   *btree.BTreeG[retainedRef] // by deadline
}

// retainedRef refers to a key, or with its hash alone to a lane.
type retainedRef struct {
	order int64
	keyRef
}

func lessKeyRef(a, b keyRef) bool {
	if a.homeHash != b.homeHash {
		return a.homeHash < b.homeHash
	}
	if x, y := binary.BigEndian.Uint64(a.hash[:]), binary.BigEndian.Uint64(b.hash[:]); x != y {
		return x < y // faster than bytes.Compare, and nearly always enough
	}
	return bytes.Compare(a.hash[:], b.hash[:]) < 0
}

func newRetentionIndex() retentionIndex {
	less := func(a, b retainedRef) bool {
		return a.order < b.order || a.order == b.order && lessKeyRef(a.keyRef, b.keyRef)
	}
	return retentionIndex{unstarted: newOrderedTree(less), running: newOrderedTree(less)}
}

func (index retentionIndex) clone() retentionIndex {
	return retentionIndex{unstarted: index.unstarted.Copy(), running: index.running.Copy()}
}

func (index retentionIndex) update(ref keyRef, r retention, change int64) {
	tree, item := index.unstarted, retainedRef{order: r.serial, keyRef: ref}
	if r.isRunning() {
		tree, item.order = index.running, int64(r.endsAt)
	}
	if change == indexed {
		tree.Load(item) // it usually belongs at the end
	} else {
		tree.Delete(item)
	}
}

// NextAgeRecords returns the entry that would continue the clock for keys and lanes where it stands. The leader adds
// the time that has passed (R37).
func (s *State) NextAgeRecords() *leasepb.AgeRecords {
	return &leasepb.AgeRecords{ClockNs: int64(s.clock.now), LastSerial: s.clock.lastSerial}
}

// AgingWork reports what AgeRecords entries have left to do: the first serial number whose retention has not started,
// and the first time on their clock at which a record can be deleted. Each is math.MaxInt64 if there is none.
func (s *State) AgingWork() (firstSerial int64, firstDeadline time.Duration) {
	keys, lanes := s.keyRecords.retentions, s.derived.laneRetentions
	firstSerial = min(firstOrder(keys.unstarted), firstOrder(lanes.unstarted))
	if len(s.abandonedRanges) > 0 {
		return firstSerial, 0
	}
	return firstSerial, time.Duration(min(firstOrder(keys.running), firstOrder(lanes.running)))
}

func firstOrder(tree *btree.BTreeG[retainedRef]) int64 {
	if first, found := tree.Min(); found {
		return first.order
	}
	return math.MaxInt64
}

// maxAgedRecords bounds each of the five tasks of an AgeRecords entry, so that none can starve another. It is part of
// the format.
const maxAgedRecords = 1024

// ageRecords advances the clock, and starts and ends retentions.
type ageRecords struct{ *leasepb.AgeRecords }

func (cmd ageRecords) validate() string {
	if cmd.GetClockNs() < 0 || cmd.GetClockNs() > math.MaxInt64/2 {
		return "the clock is out of range"
	}
	return ""
}

func (ageRecords) isLeaderOnly() bool { return true }

func (cmd ageRecords) apply(s *State) *leasepb.Result {
	if s.followsOldRule(oldRecordTimers) {
		return refuseWith(leasepb.Code_INVALID, "the group's format has no clock for records")
	}
	s.clock.now = max(s.clock.now, time.Duration(cmd.GetClockNs()))
	keys, lanes := s.keyRecords.retentions, s.derived.laneRetentions
	takeUpTo(keys.unstarted, cmd.GetLastSerial(), s.startKeyRetention)
	takeUpTo(lanes.unstarted, cmd.GetLastSerial(), s.startLaneRetention)
	takeUpTo(keys.running, int64(s.clock.now), s.deleteKeyAt)
	takeUpTo(lanes.running, int64(s.clock.now), func(ref keyRef) { s.deleteLane(s.laneRecord(laneID(ref.hash))) })
	s.deleteAbandonedKeys(s.abandonedRanges, maxAgedRecords)
	s.inheritRoom(keyRoom{}) // it shrinks with the table
	return &leasepb.Result{}
}

// takeUpTo calls take, which removes the item, for at most maxAgedRecords items whose order is at most last.
func takeUpTo(tree *btree.BTreeG[retainedRef], last int64, take func(keyRef)) {
	for range maxAgedRecords {
		first, found := tree.Min()
		if !found || first.order > last {
			return
		}
		take(first.keyRef)
	}
}

func (s *State) startKeyRetention(ref keyRef) {
	s.keyRecords.changeSummary(ref, func(k *keySummary) {
		timer := k.expiryTimer()
		k.retention = retention{endsAt: s.clock.now + min(cmp.Or(timer.Remaining, timer.Duration), timer.Duration)}
	})
}

func (s *State) startLaneRetention(ref keyRef) {
	started := *s.laneRecord(laneID(ref.hash))
	started.retention = retention{endsAt: s.clock.now + KeyRetention}
	s.setLane(&started)
}

// adoptKeys adds the keys in the active ranges of another state, each with the time that it had left there. The other
// clock has stood still since its last entry, which only makes that time longer.
func (s *State) adoptKeys(from *State) {
	table := s.keyRecords
	for p := range from.keyRecords.packedIn(from.activeRanges) {
		s.deleteKeyAt(p.keyRef) // an earlier copy
		k := p.summary(&table.codec)
		if k.retention.isRunning() {
			k.remainingMillis = max(k.retention.endsAt-from.clock.now, 0).Milliseconds() + 1
		}
		if !k.state.isPending() {
			k.retention = s.newRetention()
			s.startTimer(k.expiryTimer())
		}
		table.store(table.tree.Set, p.withSummary(k, &table.codec))
	}
}
