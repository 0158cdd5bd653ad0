package lease

import (
	"bytes"
	"fmt"
	"math"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/cespare/xxhash/v2"

	"lockd/lease/leasepb"
)

// agingGroup is a group whose records the test stores directly.
type agingGroup struct {
	*State
	t *testing.T
}

func newAgingGroup(t *testing.T, format uint64, ranges hashRanges) *agingGroup {
	s := New()
	s.format, s.isInitialized, s.activeRanges, s.recordBudget = format, true, ranges, 8
	return &agingGroup{s, t}
}

func (g *agingGroup) expect(want leasepb.Code, cmd *leasepb.Command) Outcome {
	g.t.Helper()
	o := g.Apply(1, 1, cmd)
	if err := g.Check(); err != nil || o.Result.Code != want {
		g.t.Fatalf("%T: %v, want %v; check: %v", cmd.Op, o.Result, want, err)
	}
	return o
}

func (g *agingGroup) must(cmd *leasepb.Command) Outcome {
	g.t.Helper()
	return g.expect(leasepb.Code_OK, cmd)
}

func (g *agingGroup) restart() {
	g.t.Helper()
	var b bytes.Buffer
	if err := g.Snapshot().Encode(&b); err != nil {
		g.t.Fatal(err)
	}
	restored, err := DecodeSnapshot(&b)
	if err != nil {
		g.t.Fatal(err)
	}
	restored.recordBudget = g.recordBudget
	g.State = restored
}

func nthKey(n int) keyRef { return keyRef{homeHash: uint64(n % 4), hash: hashOfKey(fmt.Sprint(n))} }

func (g *agingGroup) addKey(n int, entries ...*lockEntry) {
	ref := nthKey(n)
	g.rememberKey(&keyRecord{
		homeHash: ref.homeHash, hash: ref.hash, state: keyDone, replayRule: replayAlways, lockEntries: entries,
	})
}

func (g *agingGroup) addLane(n int) {
	g.storeLane(laneRecord{id: laneID{byte(n)}, sequence: g.counter + 1})
}

func ageCommand(clock time.Duration, lastSerial int64) *leasepb.Command {
	age := &leasepb.AgeRecords{ClockNs: int64(clock), LastSerial: lastSerial}
	return &leasepb.Command{Term: 1, Op: &leasepb.Command_AgeRecords{AgeRecords: age}}
}

// requireAt advances the clock, and counts the keys and lanes that are left.
func (g *agingGroup) requireAt(clock time.Duration, want int) {
	g.t.Helper()
	for range 100 {
		g.must(ageCommand(clock, g.clock.lastSerial))
		if serial, deadline := g.AgingWork(); serial == math.MaxInt64 && deadline > clock {
			break
		}
	}
	if n := g.keyRecords.Len() + g.lanes.Len(); n != want {
		g.t.Fatalf("%d records at %v, want %d", n, clock, want)
	}
}

// agingMove has the keys of three homes out of four.
func agingMove(number uint64) *leasepb.Move {
	return &leasepb.Move{Number: number, Ranges: []*leasepb.HashRange{{Last: 1}, {First: 3, Last: 3}}}
}

func copyCommand(c *leasepb.CopyRecords) *leasepb.Command {
	return &leasepb.Command{Op: &leasepb.Command_CopyRecords{CopyRecords: c}}
}

func (g *agingGroup) freeze(m *leasepb.Move, ahead bool) {
	g.must(&leasepb.Command{Op: &leasepb.Command_Freeze{Freeze: &leasepb.Freeze{Move: m, CopiesAhead: ahead}}})
}

func (g *agingGroup) exported(m *leasepb.Move) *leasepb.Command {
	var b bytes.Buffer
	if err := g.FrozenRange(m.Number).Encode(&b); err != nil {
		g.t.Fatal(err)
	}
	all := &leasepb.Import{Move: m, Chunk: b.Bytes(), ChunkCount: 1, Checksum: xxhash.Sum64(b.Bytes())}
	return &leasepb.Command{Op: &leasepb.Command_Import{Import: all}}
}

// moveTo calls traffic before each step up to the freeze. It returns the bytes that were sent after the freeze.
func (g *agingGroup) moveTo(to *agingGroup, m *leasepb.Move, ahead bool, traffic func()) (frozenBytes int) {
	for i := uint64(0); ahead; i++ {
		c := g.RecordsToCopy(m, 1, i)
		to.must(copyCommand(c))
		to.restart()
		to.must(copyCommand(g.RecordsToCopy(m, 1, i)))
		if g.FrozenRange(m.Number) != nil {
			frozenBytes += len(c.Chunk)
		} else if traffic(); c.IsCaughtUp {
			g.freeze(m, true)
		}
		ahead = !c.IsLast
	}
	g.freeze(m, false)
	g.restart()
	exported := g.exported(m)
	to.must(exported)
	activate := &leasepb.Activate{Move: m, ChunkCount: 1, Checksum: exported.GetImport().Checksum}
	to.must(&leasepb.Command{Op: &leasepb.Command_Activate{Activate: activate}})
	g.must(&leasepb.Command{Op: &leasepb.Command_Purge{Purge: &leasepb.Purge{Move: m}}})
	g.restart()
	return frozenBytes + len(exported.GetImport().Chunk)
}

func newAgingPair(t *testing.T, format uint64, keys int) (from, to *agingGroup) {
	from, to = newAgingGroup(t, format, wholeHashSpace), newAgingGroup(t, format, nil)
	for n := range keys {
		from.addKey(n)
	}
	return from, to
}

// A stream that outlived its move would keep a page in memory, and might collect changes without end.
func TestR37StreamEndsWithItsMove(t *testing.T) {
	m := agingMove(1)
	for step, cmd := range map[string]*leasepb.Command{
		"Purge": {Op: &leasepb.Command_Purge{Purge: &leasepb.Purge{Move: m}}},
		"Thaw":  {Op: &leasepb.Command_Thaw{Thaw: &leasepb.Thaw{Move: m}}},
	} {
		from, _ := newAgingPair(t, Format, 10)
		if from.RecordsToCopy(m, 1, 0) == nil {
			t.Fatal("no stream has begun")
		}
		from.freeze(m, true)
		from.must(cmd)
		if from.stream != nil {
			t.Errorf("the stream is left after the %s", step)
		}
	}
}

func TestR37RetentionStartsAfterTheLeaderHasTheRecord(t *testing.T) {
	g, _ := newAgingPair(t, Format, 1)
	g.addLane(1)
	delayed := ageCommand(time.Second, g.clock.lastSerial)
	g.addKey(2)
	g.addLane(2)
	g.must(delayed)
	g.restart()
	g.requireAt(time.Minute, 4)
	g.requireAt(time.Second+KeyRetention-1, 4)
	g.requireAt(time.Second+KeyRetention, 2)
	g.requireAt(time.Minute+KeyRetention-1, 2)
	g.requireAt(time.Minute+KeyRetention, 0)
}

func TestR37RecordsOfFormat6ExpireAfterTheUpgrade(t *testing.T) {
	g, _ := newAgingPair(t, 6, maxAgedRecords+20)
	g.addLane(1)
	g.expect(leasepb.Code_INVALID, ageCommand(0, 0))
	if g.clock != (recordClock{}) || g.NextMoveBatch(agingMove(1).Ranges, 100).CopiesAhead {
		t.Fatal("format 6 has a clock, or copies ahead")
	}
	g.format = Format
	g.requireAt(0, maxAgedRecords+21)
	g.requireAt(KeyRetention-1, maxAgedRecords+21)
	if o := g.must(ageCommand(KeyRetention, 0)); len(o.Timers) != maxAgedRecords+1 {
		t.Errorf("one entry has deleted %d records", len(o.Timers))
	}
	g.requireAt(KeyRetention, 0)
}

func TestR37MovedKeysKeepTheirAge(t *testing.T) {
	for _, ahead := range []bool{false, true} {
		from, to := newAgingPair(t, Format, 40)
		from.requireAt(0, 40)
		from.requireAt(time.Minute, 40)
		to.requireAt(time.Hour, 0)
		from.moveTo(to, agingMove(1), ahead, func() {})
		from.requireAt(time.Minute, 10)
		to.requireAt(time.Hour, 30)
		to.requireAt(time.Hour+time.Minute-1, 30)
		to.requireAt(time.Hour+time.Minute+time.Millisecond, 0)
	}
}

func TestR37CopyAheadMissesNoChange(t *testing.T) {
	for seed := range 12 {
		random := rand.New(rand.NewPCG(uint64(seed), 0))
		from, to := newAgingPair(t, Format, 40)
		from.moveTo(to, agingMove(1), true, func() {
			for range 2 * seed { // from some seed on, the stream cannot catch up
				switch n := random.IntN(60); random.IntN(3) {
				case 0:
					from.addKey(n)
				case 1:
					from.deleteKeyAt(nthKey(n))
				default:
					from.addLane(n)
				}
			}
		})
		for n := range 60 {
			ref := nthKey(n)
			want, _ := from.keyRecords.Summary(ref)
			if got, _ := to.keyRecords.Summary(ref); to.OwnsHash(ref.homeHash) && got.index != want.index {
				t.Fatalf("seed %d: key %d is %+v, want %+v", seed, n, got, want)
			}
		}
		for want := range from.lanes.Scan {
			if got := to.laneRecord(want.id); got == nil || got.sequence != want.sequence {
				t.Fatalf("seed %d: the lane is %+v, want %+v", seed, got, want)
			}
		}
	}
}

func TestR37FreezeDoesNotGrowWithTheKeys(t *testing.T) {
	from, to := newAgingPair(t, Format, 2000)
	from.recordBudget = 500
	batch := from.NextMoveBatch(agingMove(1).Ranges, 2000)
	if sent := from.moveTo(to, agingMove(1), batch.CopiesAhead, func() { from.addKey(0) }); sent > 500 {
		t.Errorf("%d bytes were copied while the range was frozen", sent)
	}
}

func TestR37KeyLargerThanAChunk(t *testing.T) {
	from, to := newAgingPair(t, Format, 0)
	var released []*lockEntry
	for range 600 {
		released = append(released, &lockEntry{lock: lockName{"jobs", strings.Repeat("x", MaxLockNameBytes)}})
	}
	from.addKey(0, released...)
	want := from.keyRecords.Get(nthKey(0))
	from.moveTo(to, agingMove(1), true, func() {})
	if !reflect.DeepEqual(to.keyRecords.Get(nthKey(0)), want) {
		t.Error("the key has changed")
	}
}

func TestR37CancelledCopyLeavesNothing(t *testing.T) {
	from, to := newAgingPair(t, Format, 40)
	m := agingMove(1)
	to.must(copyCommand(from.RecordsToCopy(m, 1, 0)))
	from.RecordsToCopy(m, 1, 1)
	to.expect(leasepb.Code_MOVE_GAP, copyCommand(from.RecordsToCopy(m, 1, 2)))
	if from.RecordsToCopy(m, 1, 0) != nil || from.RecordsToCopy(m, 2, 3) != nil {
		t.Fatal("a stream begins twice, or continues in another term")
	}
	to.expect(leasepb.Code_MOVE_REFUSED, copyCommand(from.RecordsToCopy(m, 2, 0)))
	from.freeze(m, true)
	to.expect(leasepb.Code_MOVE_GAP, from.exported(m))
	from.must(&leasepb.Command{Op: &leasepb.Command_Thaw{Thaw: &leasepb.Thaw{Move: m}}})
	to.must(&leasepb.Command{Op: &leasepb.Command_Discard{Discard: &leasepb.Discard{Move: m}}})
	from.requireAt(0, 40)
	to.expect(leasepb.Code_MOVE_REFUSED, copyCommand(from.RecordsToCopy(agingMove(2), 2, 0)))

	for n := 1; n < 40; n++ {
		from.deleteKeyAt(nthKey(n))
	}
	from.moveTo(to, agingMove(3), false, nil)
	to.requireAt(0, 1)
}

func TestR37CopiedLanesTakeNoRoom(t *testing.T) {
	for format, want := range map[uint64]int64{6: 2 * laneRecordBytes, Format: laneRecordBytes} {
		from, to := newAgingPair(t, format, 0)
		from.addLane(1)
		from.addLane(2)
		from.moveTo(to, agingMove(1), false, nil)
		to.addLane(1)
		if to.restart(); to.derived.laneBytes != want {
			t.Errorf("format %d: the lanes count as %d bytes, want %d", format, to.derived.laneBytes, want)
		}
	}
}

func TestR37FreezeWaitsUntilFewKeysAreLeft(t *testing.T) {
	from, to := newAgingPair(t, Format, 40)
	m, keys := agingMove(1), 40
	index := uint64(0)
	copyPage := func() *leasepb.CopyRecords {
		c := from.RecordsToCopy(m, 1, index)
		index++
		if r := to.Apply(1, 1, copyCommand(c)).Result; r.Code != leasepb.Code_OK {
			t.Fatal(r)
		}
		return c
	}
	for !copyPage().IsCaughtUp {
		for i := 0; i < 4*from.recordBudget && index >= 2 && index < 30; i++ { // a burst that outruns the copy
			from.addKey(4 * keys)
			keys++
		}
	}
	from.freeze(m, true)
	frozenAt := index
	for !copyPage().IsLast {
	}
	if pages := index - frozenAt; pages > 17 {
		t.Errorf("%d pages were copied while the range was frozen, want at most 17", pages)
	}
}

// The survivor of a removal serves the loads of two groups, each of which had used most of its budget.
func TestR37MovedKeysBringTheirRoomExceptInOldFormats(t *testing.T) {
	const budget = 40 * keyBytes
	for _, c := range []struct {
		format uint64
		ahead  bool
		isFull bool
	}{{6, false, true}, {Format, false, false}, {Format, true, false}} {
		from, to := newAgingPair(t, c.format, 40)
		to.activeRanges = hashRanges{{First: 2, Last: 2}}
		addOwnKeys := func(first, count int) {
			for n := range count {
				to.addKey(4*(first+n) + 2)
			}
		}
		requireFull := func(want bool, cmd *leasepb.Command) {
			t.Helper()
			to.restart()
			cmd.MaxKeyBytes, cmd.MaxGroupBytes = budget, budget
			to.beginEntry(1, cmd)
			if refusal := to.refuseNewKey(replayWhileHeld, false); (refusal != nil) != want {
				t.Fatalf("%+v: with %d keys, the refusal is %v", c, to.keyRecords.Len(), refusal)
			}
			if taken := to.keyBytesInLockRoom(); !want && taken > 0 {
				t.Fatalf("%+v: keys take %d bytes of the room for locks", c, taken)
			}
		}
		addOwnKeys(0, 30)
		from.moveTo(to, agingMove(1), c.ahead, func() {})
		if requireFull(c.isFull, &leasepb.Command{}); c.isFull {
			continue
		}
		requireFull(true, &leasepb.Command{NodeFullOfKeys: "n1"})

		// The room outlasts the moved keys while the load continues, and does not grow.
		to.requireAt(0, 60)
		addOwnKeys(100, 60)
		to.requireAt(time.Minute, 120)
		to.requireAt(KeyRetention, 60)
		requireFull(false, &leasepb.Command{})
		addOwnKeys(200, 10)
		requireFull(true, &leasepb.Command{})

		// It ends with the load.
		to.requireAt(2*KeyRetention, 10)
		to.requireAt(3*KeyRetention, 0)
		addOwnKeys(0, 40)
		requireFull(true, &leasepb.Command{})
	}
}

func TestR37RoomLeavesWithTheKeys(t *testing.T) {
	for _, ahead := range []bool{false, true} {
		from, to := newAgingPair(t, Format, 40)
		to.activeRanges = hashRanges{{First: 2, Last: 2}}
		to.addKey(2)
		from.moveTo(to, agingMove(1), ahead, func() {})
		from.requireAt(0, 10)
		to.moveTo(from, agingMove(2), ahead, func() {})
		to.requireAt(0, 1)
		if to.beginEntry(1, &leasepb.Command{MaxKeyBytes: keyBytes}); !to.isFullOfKeys() {
			t.Errorf("copied ahead: %t: the group has kept room of keys that have left", ahead)
		}
	}
}

// Only the leader knows how much time has passed (R-time).
func TestR37OnlyTheLeaderAdvancesTheClock(t *testing.T) {
	g := newAgingGroup(t, Format, nil)
	for _, term := range []uint64{0, 2} {
		cmd := ageCommand(time.Hour, 0)
		cmd.Term = term
		if r := g.Apply(1, 1, cmd).Result; r.Code != leasepb.Code_DROPPED || g.clock.now != 0 {
			t.Errorf("a command of term %d in term 1: %v, and the clock is at %v", term, r, g.clock.now)
		}
	}
}
