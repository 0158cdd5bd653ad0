package lease

import (
	"bytes"
	"testing"

	"github.com/cespare/xxhash/v2"

	"lockd/lease/leasepb"
)

func withTestKey(name byte, cmd *leasepb.Command) *leasepb.Command {
	hash := bytes.Repeat([]byte{name}, len(KeyHash{}))
	cmd.Key = &leasepb.IdempotencyKey{Hash: hash, BodyHash: hash}
	return cmd
}

func farAcquire(id ID, lock string) *leasepb.Command {
	cmd := acquireCommand(id, lock, 0)
	cmd.GetAcquire().Locks[0].Namespace = "far"
	return cmd
}

func mustApply(t *testing.T, s *State, cmd *leasepb.Command) *leasepb.Result {
	t.Helper()
	result := s.Apply(1, 1, cmd).Result
	if err := ResultError(result); err != nil {
		t.Fatalf("%v: %v", cmd, err)
	}
	return result
}

func mustDecode(t *testing.T, snapshot *Snapshot) *State {
	t.Helper()
	s, err := DecodeSnapshot(bytes.NewReader(encode(t, snapshot)))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func mustCombine(t *testing.T, groups ...*State) *State {
	t.Helper()
	s, err := CombineBackups(groups, 0)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// fencedState restores a backup of the oldest format, in which a lease holds jobs/x and far/y.
func fencedState(t *testing.T, id ID) *State {
	t.Helper()
	s, claim := New(), ownAll()
	claim.Format = OldestFormat
	mustApply(t, s, claim)
	mustApply(t, s, withTestKey('c', createCommand(id)))
	mustApply(t, s, withTestKey('a', acquireCommand(id, "x", 0)))
	mustApply(t, s, farAcquire(id, "y"))
	s = mustCombine(t, s)
	s.FenceLeases()
	return s
}

// moveHome moves the namespace "jobs" to a new group, and returns that group.
func moveHome(t *testing.T, from *State) *State {
	t.Helper()
	to := New()
	m := &leasepb.Move{Number: 5, Ranges: []*leasepb.HashRange{around("jobs")}}
	mustApply(t, from, &leasepb.Command{Op: &leasepb.Command_Freeze{Freeze: &leasepb.Freeze{Move: m}}})
	chunk := encode(t, from.FrozenRange(m.Number))
	sum := xxhash.Sum64(chunk)
	mustApply(t, to, &leasepb.Command{Format: from.Format(), Op: &leasepb.Command_Import{
		Import: &leasepb.Import{Move: m, Chunk: chunk, ChunkCount: 1, Checksum: sum},
	}})
	mustApply(t, to, &leasepb.Command{Op: &leasepb.Command_Activate{
		Activate: &leasepb.Activate{Move: m, ChunkCount: 1, Checksum: sum},
	}})
	return to
}

// R26: no command tells the holder of a fenced lease that the lease lives, wherever its record has been since.
func TestR26FencedLeaseCannotAcquire(t *testing.T) {
	id := numberedLease(1)
	for name, homeGroup := range map[string]func(*testing.T, *State) *State{
		"restored":        func(_ *testing.T, s *State) *State { return s },
		"restarted":       func(t *testing.T, s *State) *State { return mustDecode(t, s.Snapshot()) },
		"moved":           moveHome,
		"backed up again": func(t *testing.T, s *State) *State { return mustCombine(t, mustDecode(t, s.Snapshot())) },
		"split into groups": func(t *testing.T, s *State) *State {
			home, err := s.SplitOff([]*leasepb.HashRange{around("jobs")})
			if err != nil {
				t.Fatal(err)
			}
			return mustDecode(t, home)
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := homeGroup(t, fencedState(t, id))
			if s.Format() < fenceFormat {
				t.Errorf("format %d can be read by versions that ignore the mark", s.Format())
			}
			checkFenced(t, s, id)
		})
	}
}

func checkFenced(t *testing.T, s *State, id ID) {
	t.Helper()
	multi := acquireCommand(id, "new", 1000)
	multi.GetAcquire().Locks = append(multi.GetAcquire().Locks, farAcquire(id, "new").GetAcquire().Locks...)
	for name, cmd := range map[string]*leasepb.Command{
		"a free lock":               acquireCommand(id, "new", 0),
		"a lock that it holds":      acquireCommand(id, "x", 0),
		"another namespace":         farAcquire(id, "new"),
		"a multi-lock":              multi,
		"the replay of an acquire":  withTestKey('a', acquireCommand(id, "x", 0)),
		"the replay of its create":  withTestKey('c', createCommand(numberedLease(2))),
		"a late copy of its create": createCommand(id),
		"another TTL": {Term: 1, Op: &leasepb.Command_ChangeLease{
			ChangeLease: &leasepb.ChangeLease{Lease: id[:], TtlMs: 90_000},
		}},
	} {
		if r := s.Apply(1, 1, cmd).Result; r.Code != leasepb.Code_LEASE_NOT_FOUND {
			t.Errorf("%s: %v", name, r)
		}
	}
	other := numberedLease(3)
	mustApply(t, s, createCommand(other))
	if r := s.Apply(1, 1, acquireCommand(other, "x", 0)).Result; r.Code != leasepb.Code_LOCK_HELD {
		t.Errorf("its lock is not taken: %v", r)
	}
	for timer := range s.Timers {
		if timer.ID.Kind == TimerLease && timer.IsFenced != (timer.ID.Lease == id) {
			t.Errorf("timer %+v", timer)
		}
	}
	mustApply(t, s, releaseCommand(id, "x"))
	mustApply(t, s, acquireCommand(other, "x", 0))
	if err := s.Check(); err != nil {
		t.Error(err)
	}
}
