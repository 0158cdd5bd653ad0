package lease

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"lockd/lease/leasepb"
)

func TestMalformedBatchChangesNothing(t *testing.T) {
	type batch = leasepb.Batch
	foreign := NewID("other", [12]byte{1})
	for name, change := range map[string]func(*batch){
		"short lane":        func(b *batch) { b.Lane = b.Lane[1:] },
		"long hash":         func(b *batch) { b.BodyHash = make([]byte, 17) },
		"no sequence":       func(b *batch) { b.Sequence = 0 },
		"no operations":     func(b *batch) { b.Operations = nil },
		"nil operation":     func(b *batch) { b.Operations[0] = nil },
		"position twice":    func(b *batch) { b.Operations[1].Position = 0 },
		"position too high": func(b *batch) { b.Operations[2].Position = MaxBatchOperations },
		"no new lease":      func(b *batch) { b.NewLease = nil },
		"no TTL":            func(b *batch) { b.NewLease.TtlMs = 0 },
		"foreign lease id":  func(b *batch) { b.Operations[0].Lease = foreign[:] },
		"no permits":        func(b *batch) { b.Operations[0].Permits = 0 },
		"unknown mode":      func(b *batch) { b.Operations[0].Mode = 9 },
		"no limit":          func(b *batch) { b.Operations[0].Mode = modePermit },
		"long lock":         func(b *batch) { b.Operations[1].Lock = strings.Repeat("x", MaxLockNameBytes+1) },
		"short lease id":    func(b *batch) { b.Operations[1].Lease = b.Operations[1].Lease[1:] },
		"negative delay":    func(b *batch) { b.Operations[1].LockDelayMs = -1 },
		"unknown refusal":   func(b *batch) { b.Operations[2].NodeRefusal = 257 },
		"refusal, no name":  func(b *batch) { b.Operations[2].Namespace = "" },
	} {
		t.Run(name, func(t *testing.T) {
			s := newScript(t)
			const line = "batch p 1 0,acquire,jobs/x,a 1,release,jobs/x,a 255,rate,jobs/y"
			cmd := s.build(parseCall(t, line))
			change(cmd.GetBatch())
			requireInvalid(t, s.state, cmd)
			mustApply(t, s.state, s.build(parseCall(t, line)))
		})
	}
}

func requireInvalid(t *testing.T, s *State, cmd *leasepb.Command) {
	t.Helper()
	before := encodeState(t, s)
	if r := s.Apply(1, 1, cmd).Result; r.Code != leasepb.Code_INVALID || len(r.Outcomes) > 0 {
		t.Errorf("the result is %v, want INVALID", r)
	}
	if !bytes.Equal(before, encodeState(t, s)) {
		t.Error("the state has changed")
	}
}

func TestBatchNeedsItsFormatAndNoKey(t *testing.T) {
	s, claim := New(), ownAll()
	claim.Format = uint64(oldNoBatches)
	mustApply(t, s, claim)
	cmd, _ := batchPair("lane", 1)
	requireInvalid(t, s, cmd)

	cmd.Format = uint64(oldNoBatches) + 1
	if r := mustApply(t, s, cmd); r.Outcomes[0].Token == 0 || s.Format() != uint64(oldNoBatches)+1 {
		t.Errorf("a batch with its format: %v in format %d", r, s.Format())
	}
	requireInvalid(t, s, withTestKey('k', cmd))
	forget := &leasepb.ForgetLanes{Lanes: []*leasepb.LaneRef{{Lane: []byte("short")}}}
	requireInvalid(t, s, &leasepb.Command{Term: 1, Op: &leasepb.Command_ForgetLanes{ForgetLanes: forget}})
}

// The memory of a lane does not grow with the number of its batches, and takes no room from locks.
func TestR31LaneHasConstantSize(t *testing.T) {
	s := New()
	mustApply(t, s, ownAll())
	acquires, releases := batchPair("lane", MaxBatchOperations)
	for range 5 {
		if events := applyPair(s.Apply, acquires, releases); events != 2*MaxBatchOperations {
			t.Fatalf("full batches have caused %d events", events)
		}
		want := Stats{Lanes: 1, LaneBytes: laneRecordBytes + MaxBatchOperations*laneOutcomeBytes}
		if got := s.Stats(); got != want {
			t.Fatalf("the totals are %+v, want %+v", got, want)
		}
	}
}

// An acquire allocates its lease, lock, holder and list of holders, and a release nothing.
func TestBatchAllocations(t *testing.T) {
	const size = 64
	s := New()
	mustApply(t, s, ownAll())
	held, _ := batchPair("held", MaxBatchOperations)
	mustApply(t, s, held)
	acquires, releases := batchPair("lane", size)
	if perPair := testing.AllocsPerRun(10, func() { applyPair(s.Apply, acquires, releases) }) / size; perPair > 5 {
		t.Errorf("%.1f allocations for an acquire and its release", perPair)
	}
}

// A restore merges the records of all groups, and gives them to each new group.
func TestR31RestoreKeepsOutcomes(t *testing.T) {
	const first = "batch p 1 0,acquire,jobs/x,a 1,acquire,far/x,b 2,acquire,jobs/x,c"
	const again = "batch p 1 0,acquire,jobs/x,a2 1,acquire,far/x,b2 2,acquire,jobs/x,c2"
	const ok, held, elsewhere = leasepb.Code_OK, leasepb.Code_LOCK_HELD, leasepb.Code_WRONG_GROUP
	s := newScript(t)
	restore := func() *State {
		var groups []*State
		for _, namespace := range []string{"jobs", "far"} {
			s.own(namespace)
			s.command(first)
			groups = append(groups, mustDecode(t, s.state.Snapshot()))
		}
		all, err := CombineSurvivors(groups, 0)
		if err != nil {
			t.Fatal(err)
		}
		return all.State
	}
	requireReplay := func(state *State, want ...leasepb.Code) {
		t.Helper()
		o := state.Apply(1, 1, s.build(parseCall(t, again)))
		got := convertAll(o.Result.Outcomes, (*leasepb.BatchOutcome).GetCode)
		if !slices.Equal(got, want) || len(o.Events) > 0 {
			t.Errorf("the outcomes are %v with %d events, want %v", got, len(o.Events), want)
		}
		must(t, state)
	}
	requireReplay(restore(), ok, ok, held)

	whole := restore()
	byGroup := map[string][]leasepb.Code{"jobs": {ok, elsewhere, held}, "far": {elsewhere, ok, elsewhere}}
	for namespace, want := range byGroup {
		part, err := whole.SplitOff([]*leasepb.HashRange{around(namespace)})
		if err != nil {
			t.Fatal(err)
		}
		requireReplay(mustDecode(t, part), want...)
	}

	fenced := restore()
	fenced.FenceLeases()
	requireReplay(fenced, leasepb.Code_LEASE_NOT_FOUND, leasepb.Code_LEASE_NOT_FOUND, held)

	// A reset forgets the leases, and must not report their grants.
	if lanes := restore().WithoutLeases().Stats().Lanes; lanes != 0 {
		t.Errorf("%d lanes are left after a reset", lanes)
	}
}

func TestCheckFindsMalformedLanes(t *testing.T) {
	for name, damage := range map[string]func(*State, *laneRecord){
		"no sequence":      func(_ *State, r *laneRecord) { r.sequence = 0 },
		"no index":         func(_ *State, r *laneRecord) { r.index = 0 },
		"future index":     func(s *State, r *laneRecord) { r.index = s.counter + 1 },
		"future token":     func(s *State, r *laneRecord) { r.outcomes[0].token = s.counter + 1 },
		"no token":         func(_ *State, r *laneRecord) { r.outcomes[0].token = 0 },
		"order":            func(_ *State, r *laneRecord) { slices.Reverse(r.outcomes) },
		"wrong group":      func(_ *State, r *laneRecord) { r.outcomes[1].code = uint8(leasepb.Code_WRONG_GROUP) },
		"refusal, a lease": func(_ *State, r *laneRecord) { r.outcomes[1].lease = r.outcomes[0].lease },
		"stray refusal":    func(_ *State, r *laneRecord) { r.outcomes[1].nodeRefusal = 1 },
		"ambiguous":        func(_ *State, r *laneRecord) { r.isAmbiguous = true },
		"size":             func(s *State, _ *laneRecord) { s.derived.laneBytes++ },
		"format":           func(s *State, _ *laneRecord) { s.format = uint64(oldNoBatches) },
	} {
		s := newScript(t)
		s.command("batch p 1 0,acquire,jobs/x,a 1,acquire,jobs/x,b")
		if damage(s.state, s.state.lanes.Items()[0]); s.state.Check() == nil {
			t.Errorf("%s: Check finds no problem", name)
		}
	}
}
