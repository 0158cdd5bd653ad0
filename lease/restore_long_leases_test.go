package lease

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"lockd/lease/leasepb"
)

// stateWithLongAndShortLease has two leases with their home in the namespace "jobs".
func stateWithLongAndShortLease(t *testing.T) (s *State, long, short ID) {
	s, long, short = New(), NewID("jobs", [12]byte{1}), NewID("jobs", [12]byte{2})
	create := createCommand(long)
	create.GetCreateLease().New.TtlMs = 14 * 24 * 3_600_000
	create.GetCreateLease().New.LockDelayMs = 5000
	for _, cmd := range []*leasepb.Command{ownAll(), create, createCommand(short)} {
		mustApply(t, s, cmd)
	}
	mustApply(t, s, withTestKey('a', acquireCommand(long, "x", 0)))
	mustApply(t, s, farAcquire(long, "y"))
	return s, long, short
}

func TestRestoreWithoutAMajorityFencesLongLeases(t *testing.T) {
	s, long, short := stateWithLongAndShortLease(t)
	mustApply(t, s, farAcquire(short, "dropped"))
	for _, id := range []ID{short, long} {
		for _, l := range []*leasepb.LockRequest{
			{Lock: "shared", Mode: modeShared},
			{Lock: "permits", Mode: modePermit, Limit: 3},
			{Lock: "pool", Mode: modePermit, Limit: 2, Slots: true, Pool: []string{"a", "b"}},
		} {
			l.Namespace, l.Permits = "far", 1
			cmd := farAcquire(id, l.Lock)
			cmd.GetAcquire().Locks[0] = l
			mustApply(t, s, cmd)
		}
	}
	want, _ := s.Lease(long)
	all := mustCombine(t, moveHome(t, s), s)
	kept := all.WithOnlyLongLeases()
	for _, state := range []*State{mustDecode(t, kept.Snapshot()), kept} {
		if err := state.Check(); err != nil {
			t.Fatal(err)
		}
		if got := state.LongLeases(); len(got) != 1 || !proto.Equal(got[0], want) {
			t.Errorf("restored %v, want %v", got, want)
		}
		if stats := state.Stats(); stats.Leases != 1 || stats.HeldLocks != 5 || state.Counter() != all.Counter() {
			t.Errorf("%+v with the counter %d, want %d", stats, state.Counter(), all.Counter())
		}
		if before, after := all.Lock("far", "shared").Index, state.Lock("far", "shared").Index; after < before {
			t.Errorf("the index has fallen from %d to %d", before, after)
		}
		if got := state.Apply(1, 1, farAcquire(long, "z")).Result; !proto.Equal(got, refuseFenced()) {
			t.Errorf("an acquire of the long lease: %v", got)
		}
		mustApply(t, state, &leasepb.Command{Op: &leasepb.Command_EndLease{EndLease: &leasepb.EndLease{Lease: long[:]}}})
		if err := state.Check(); err != nil || state.Stats().HeldLocks != 0 {
			t.Errorf("after the release: %+v, %v", state.Stats(), err)
		}
	}
}

func TestResetClosesTheLocksOfALongLeaseForAnHour(t *testing.T) {
	s, _, _ := stateWithLongAndShortLease(t)
	home := moveHome(t, s)
	lost := &leasepb.EndLostLeases{Ranges: []*leasepb.HashRange{around("far")}, LockDelayMs: 1000}
	mustApply(t, home, &leasepb.Command{Op: &leasepb.Command_EndLostLeases{EndLostLeases: lost}})
	delays := home.lockRecord(lockName{namespace: "jobs", lock: "x"}).lockDelays
	if len(delays) != 1 || delays[0].delayMillis != 3_605_000 {
		t.Errorf("want one lock-delay of an hour and 5 s, got %+v", delays)
	}
}
