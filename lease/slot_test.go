package lease

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"unsafe"

	"lockd/lease/leasepb"
)

// slotCommand asks for permits of jobs/gpus with slots, under a new one-shot lease.
func slotCommand(n int, permits, limit int64) *leasepb.Command {
	cmd := acquireCommand(numberedLease(n), "gpus", 0)
	a := cmd.GetAcquire()
	a.OneShot = &leasepb.NewLease{TtlMs: 30_000}
	a.Locks[0].Mode, a.Locks[0].Permits, a.Locks[0].Limit, a.Locks[0].Slots = modePermit, permits, limit, true
	return cmd
}

func numberedNames(count, length int) (names []string) {
	for i := range count {
		names = append(names, fmt.Sprintf("%0*d", length, i))
	}
	return names
}

func runLines(t *testing.T, lines ...string) *script {
	s := newScript(t)
	for _, line := range lines {
		s.command(line)
	}
	return s
}

func TestLimitsOfSlotRequests(t *testing.T) {
	pool := func(names ...string) *leasepb.LockRequest {
		return &leasepb.LockRequest{Mode: modePermit, Permits: 1, Limit: int64(len(names)), Slots: true, Pool: names}
	}
	slots := func(permits int64) *leasepb.LockRequest {
		return &leasepb.LockRequest{Mode: modePermit, Permits: permits, Limit: MaxPermitLimit, Slots: true}
	}
	largest := numberedNames(MaxPoolBytes/MaxResourceBytes, MaxResourceBytes)
	for name, c := range map[string]struct {
		request *leasepb.LockRequest
		isValid bool
	}{
		"most slots":          {slots(MaxSlotsPerHolder), true},
		"most names":          {pool(numberedNames(MaxPoolSize, 4)...), true},
		"most bytes":          {pool(largest...), true},
		"too many slots":      {slots(MaxSlotsPerHolder + 1), false},
		"too many names":      {pool(numberedNames(MaxPoolSize+1, 4)...), false},
		"too many bytes":      {pool(append(largest, "a")...), false},
		"long name":           {pool(numberedNames(1, MaxResourceBytes+1)...), false},
		"empty name":          {pool("a", ""), false},
		"name twice":          {pool("a", "b", "a"), false},
		"separator in a name": {pool("a" + poolSeparator + "b"), false},
		"exclusive":           {&leasepb.LockRequest{Permits: 1, Slots: true}, false},
		"pool without slots": {
			&leasepb.LockRequest{Mode: modePermit, Permits: 1, Limit: 1, Pool: []string{"a"}}, false,
		},
		"another limit": {
			&leasepb.LockRequest{Mode: modePermit, Permits: 1, Limit: 2, Slots: true, Pool: []string{"a"}}, false,
		},
	} {
		s, cmd := loaded(0, 0), slotCommand(1, 1, 1)
		c.request.Namespace, c.request.Lock = "jobs", "gpus"
		cmd.GetAcquire().Locks[0] = c.request
		want := leasepb.Code_INVALID
		if c.isValid {
			want = leasepb.Code_OK
		}
		if r := s.Apply(2, 1, cmd).Result; r.Code != want {
			t.Errorf("%s: %v (%s), want %v", name, r.Code, r.Detail, want)
		}
		if _, err := DecodeSnapshot(bytes.NewReader(encodeState(t, s))); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestSlotsNeedTheirFormat(t *testing.T) {
	s, claim := New(), ownAll()
	claim.Format = uint64(oldNoSlots)
	s.Apply(1, 1, claim)
	cmd := slotCommand(1, 1, 2)
	if r := s.Apply(2, 1, cmd).Result; r.Code != leasepb.Code_UNAVAILABLE || s.Stats().Locks != 0 {
		t.Errorf("before the format: %v", r)
	}
	cmd.Format = uint64(oldNoSlots) + 1
	if r := s.Apply(3, 1, cmd).Result; len(r.Grants) != 1 || !slices.Equal(r.Grants[0].Slots, []int32{0}) {
		t.Errorf("with the format: %v", r)
	}
}

func TestPoolConflictNamesBothPools(t *testing.T) {
	long := numberedNames(100, 2)
	changed := slices.Clone(long)
	changed[70] = "new"
	for _, c := range []struct{ held, requested, want, wantToo string }{
		{"pool:1/a+b", "pool:1/b+a", `has the pool ["a" "b"]`, `request has the pool ["b" "a"]`},
		{"pool:1/a+b", "permit:1/2", `has the pool ["a" "b"]`, "request has no pool"},
		{"slots:1/2", "pool:1/a+b", "jobs/p has no pool", `request has the pool ["a" "b"]`},
		{"pool:1/" + strings.Join(long, "+"), "pool:1/" + strings.Join(changed, "+"), `"69" "70"`, `"69" "new"`},
	} {
		s := runLines(t, "acquire jobs/p:"+c.held+" a oneshot")
		r := s.applied(9, s.build(parseCall(t, "acquire jobs/p:"+c.requested+" b oneshot"))).Result
		namesBoth := strings.Contains(r.Detail, c.want) && strings.Contains(r.Detail, c.wantToo)
		if r.Code != leasepb.Code_MODE_CONFLICT || !namesBoth || len(r.Detail) > 400 {
			t.Errorf("%v, want %s and %s", r, c.want, c.wantToo)
		}
	}
}

// Beyond maxLockDelays, lock-delays are joined. The joined one keeps all their slots, and frees them when it ends.
// Covers R32.
func TestJoinedLockDelaysKeepTheirSlots(t *testing.T) {
	const holders = 2 * (maxLockDelays + 5)
	s := loaded(0, 0)
	for i := range holders {
		s.Apply(1, 1, slotCommand(i, 1, MaxPermitLimit))
	}
	for i := 0; i < holders; i += 2 {
		release := releaseCommand(numberedLease(i), "gpus")
		release.GetRelease().LockDelayMs = 1000
		s.Apply(1, 1, release)
	}
	s, err := DecodeSnapshot(bytes.NewReader(encodeState(t, s)))
	if err != nil {
		t.Fatal(err)
	}
	if got := s.Apply(1, 1, slotCommand(holders, 1, MaxPermitLimit)).Result.Grants[0].Slots; got[0] != holders {
		t.Errorf("slots %v during the lock-delays, want %d", got, holders)
	}
	name := lockName{"jobs", "gpus"}
	joined := s.lockRecord(name).lockDelays[maxLockDelays-1]
	end := &leasepb.EndLockDelay{Locks: []*leasepb.LockDelayRef{{Lock: name.lockRefMessage(), Index: joined.index}}}
	s.Apply(1, 1, &leasepb.Command{Term: 1, Op: &leasepb.Command_EndLockDelay{EndLockDelay: end}})
	want := []int32{holders - 12, holders - 10, holders - 8, holders - 6, holders - 4, holders - 2, holders + 1}
	got := s.Apply(1, 1, slotCommand(holders+1, 7, MaxPermitLimit)).Result.Grants[0].Slots
	if !slices.Equal(got, want) {
		t.Errorf("slots %v after the joined lock-delay, want %v", got, want)
	}
	if err := s.Check(); err != nil {
		t.Error(err)
	}
}

func TestSnapshotWithWrongSlotsIsRefused(t *testing.T) {
	holder := func(l *lockRecord) *lockEntry { return l.holders.firstEntry() }
	for name, damage := range map[string]func(*lockRecord){
		"slot of a lock-delay": func(l *lockRecord) { holder(l).slots = newHeldSlots([]int32{1}, l.poolNames()) },
		"slot of an intent":    func(l *lockRecord) { holder(l).slots = newHeldSlots([]int32{2}, l.poolNames()) },
		"two for one permit":   func(l *lockRecord) { holder(l).slots = newHeldSlots([]int32{0, 3}, l.poolNames()) },
		"slot beyond the pool": func(l *lockRecord) { holder(l).slots.numbers[0] = 4 },
		"negative slot":        func(l *lockRecord) { holder(l).slots.numbers[0] = -1 },
		"another resource":     func(l *lockRecord) { holder(l).slots.resources[0] = "d" },
		"holder without slots": func(l *lockRecord) { holder(l).slots = nil },
		"delay without slots":  func(l *lockRecord) { l.lockDelays[0].slots = nil },
		"longer pool":          func(l *lockRecord) { l.slots.pool += poolSeparator + "e" },
		"no pool":              func(l *lockRecord) { l.slots = nil },
	} {
		s := runLines(t, "own jobs",
			"acquire jobs/p:pool:1/a+b+c+d a oneshot", "acquire jobs/p:pool:1/a+b+c+d b oneshot",
			"release jobs/p b delay=1s", "prepare 7 jobs/p:pool:1/a+b+c+d f ns=far", "snapshot").state
		damage(s.lockRecord(lockName{"jobs", "p"}))
		if s.Check() == nil {
			t.Errorf("%s: Check finds nothing", name)
		}
		if _, err := DecodeSnapshot(bytes.NewReader(encodeState(t, s))); !errors.Is(err, ErrCorrupt) {
			t.Errorf("%s: %v, want ErrCorrupt", name, err)
		}
	}
}

func TestRestoreKeepsSlots(t *testing.T) {
	s := runLines(t,
		"acquire jobs/p:pool:1/a+b+c+d a oneshot", "acquire jobs/p:pool:1/a+b+c+d b oneshot",
		"acquire jobs/p:pool:1/a+b+c+d c oneshot", "release jobs/p a delay=1m", "release jobs/p b")
	restored, err := CombineBackups([]*State{s.state}, 0)
	if err != nil {
		t.Fatal(err)
	}
	r := restored.Apply(1, 1, s.build(parseCall(t, "acquire jobs/p:pool:2/a+b+c+d d oneshot"))).Result
	if len(r.Grants) != 1 || !slices.Equal(r.Grants[0].Resources, []string{"b", "d"}) {
		t.Errorf("%v, want the resources b and d", r)
	}
}

// All replicas must agree on whether a group is full, so the size is part of the format.
func TestSizeOfHeldSlots(t *testing.T) {
	s := runLines(t, "acquire jobs/p:pool:2/ab+cd+ef a oneshot")
	holder := s.state.mustLockEntry(s.leases["a"], lockName{namespace: "jobs", lock: "p"})
	if got := holder.slots.sizeBytes(); got != 122 {
		t.Errorf("two slots with names of two bytes have %d bytes, want 122", got)
	}
}

// The pointers to slots fill what was padding in the allocator's size classes.
func TestRecordsKeepTheirSizeClass(t *testing.T) {
	if entry, lock := unsafe.Sizeof(lockEntry{}), unsafe.Sizeof(lockRecord{}); entry > 160 || lock > 176 {
		t.Errorf("a holder has %d bytes, and a lock %d", entry, lock)
	}
}

// BenchmarkSlots acquires and releases a permit while every other slot is taken, which needs the most ranges.
func BenchmarkSlots(b *testing.B) {
	for _, holders := range []int{10, 1000, 100_000} {
		for _, wantsSlots := range []bool{false, true} {
			b.Run(fmt.Sprintf("holders=%d/slots=%v", holders, wantsSlots), func(b *testing.B) {
				s := loaded(0, 0)
				acquire := func(n int) *leasepb.Command {
					cmd := slotCommand(n, 1, MaxPermitLimit)
					cmd.GetAcquire().Locks[0].Slots = wantsSlots
					return cmd
				}
				for i := range 2 * holders {
					s.Apply(1, 1, acquire(i))
				}
				for i := range holders {
					s.Apply(1, 1, releaseCommand(numberedLease(2*i), "gpus"))
				}
				take, release := acquire(0), releaseCommand(numberedLease(0), "gpus")
				b.ReportAllocs()
				for b.Loop() {
					s.Apply(1, 1, take)
					s.Apply(1, 1, release)
				}
			})
		}
	}
}
