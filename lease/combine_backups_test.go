package lease

import (
	"bytes"
	"maps"
	"slices"
	"testing"

	"github.com/cespare/xxhash/v2"
	"pgregory.net/rapid"

	"lockd/lease/leasepb"
)

// TestCombineBackups combines the states of several groups during transactions and moves.
// In the new cluster, every lock that was granted and not released is held with the same
// token by a live lease, and there is no other holder.
func TestCombineBackups(t *testing.T) {
	seen := make(map[string]int)
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld(t, seen)
		w.moving = true
		for i := range rapid.SampledFrom([]int{30, 120, 250}).Draw(t, "steps") {
			w.step()
			if i%30 == 29 {
				w.checkCombinedBackups()
			}
		}
	})
	if !expectsCoverage(t) {
		return
	}
	for _, what := range []string{
		"holder merged", "intent merged", "waiter cancelled", "pending transaction aborted", "ended lease merged", "frozen range merged", "staged range merged", "purged range merged",
		"moves in several groups",
	} {
		if seen[what] == 0 {
			t.Errorf("never happened: %s", what)
		}
	}
	t.Log(seen)
}

// checkCombinedBackups combines the states that all groups have at one moment, and
// compares the result with the recorded grants.
func (w *world) checkCombinedBackups() {
	var groups []*State
	for at := range w.groups {
		groups = append(groups, w.copyOf(at))
		w.noteCombinedState(groups[at])
	}
	w.noteConcurrentMoves()
	w.checkCombined(w.combineGroups(groups))
}

// checkCombined compares a combination of the present states with the recorded grants.
func (w *world) checkCombined(s *State) {
	t := w.t
	held := 0
	for lock, token := range w.promised {
		home := w.home(lock.lease)
		if home.liveLease(lock.lease) == nil {
			continue // the lease has ended, and its Drop was not delivered yet
		}
		w.seen["holder merged"]++
		if p := s.lockEntry(lock.lease, lock.lock); p == nil || p.isWaiting() || p.token != token {
			t.Fatalf("lease %v has lost %v:%d", lock.lease, lock.lock, token)
		}
	}
	s.derived.lockEntries.Scan(func(p *lockEntry) bool {
		held++
		was := w.view(HashNamespace(p.lock.namespace))
		before := was.lockEntry(p.lease, p.lock)
		if w.promised[heldLock{p.lease, p.lock}] != p.token && (before == nil || before.isWaiting() || before.token != p.token) {
			t.Fatalf("lease %v has got %v:%d", p.lease, p.lock, p.token)
		}
		return true
	})
	if held != s.Stats().LockHolders {
		t.Fatalf("%d holders, not %d", held, s.Stats().LockHolders)
	}
	for _, id := range w.leases {
		if alive := w.home(id).liveLease(id) != nil; alive != (s.liveLease(id) != nil) && !(alive && w.home(id).liveLease(id).isOneShot) {
			t.Fatalf("lease %v lives: %v", id, s.liveLease(id) != nil)
		}
	}
}

func (w *world) copyOf(at int) *State {
	copied, err := DecodeSnapshot(bytes.NewReader(encode(w.t, w.groups[at].state.Snapshot())))
	if err != nil {
		w.t.Fatal(err)
	}
	return copied
}

// combineGroups combines the given states with that of a group for all other hashes.
func (w *world) combineGroups(groups []*State) *State {
	t := w.t
	var taken hashRanges
	for _, names := range territories {
		for _, n := range names {
			taken = taken.withRanges(newHashRanges([]*leasepb.HashRange{around(n)}))
		}
	}
	rest := New()
	rest.isInitialized, rest.activeRanges = true, wholeHashSpace.withoutRanges(taken)
	greatest := uint64(0)
	for _, g := range groups {
		greatest = max(greatest, g.counter)
	}
	least := rapid.SampledFrom([]uint64{0, 3 * CounterJump}).Draw(t, "least")
	s, err := CombineBackups(append(groups, rest), least)
	if err != nil {
		t.Fatal(err)
	}
	if s.counter < greatest+CounterJump || s.counter < least {
		t.Fatalf("counter %d after %d", s.counter, greatest)
	}
	if st := s.Stats(); st.Waiters+st.Transactions+st.EndedLeases+st.Intents+st.OpenMoves+s.derived.remoteLeaseCount > 0 {
		t.Fatalf("unfinished after the merge: %+v and %d remote leases", st, s.derived.remoteLeaseCount)
	}
	return s
}

// S5: a backup reads the groups' states one after the other, while leases end and
// committed transactions are finished. Every lease in the backup still has all locks of
// its multi-locks.
func TestCombineBackupsOneAfterTheOther(t *testing.T) {
	seen := make(map[string]int)
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld(t, seen)
		w.moving = true
		for range rapid.SampledFrom([]int{30, 120, 250}).Draw(t, "steps") {
			w.step()
		}
		w.holding = true
		promised, groups := maps.Clone(w.promised), make([]*State, len(w.groups))
		for _, at := range rapid.Permutation([]int{0, 1, 2}).Draw(t, "order") {
			groups[at] = w.copyOf(at)
			for range 10 {
				w.step()
			}
		}
		s := w.combineGroups(groups)
		for held, token := range promised {
			if s.liveLease(held.lease) == nil {
				continue
			}
			seen["holder merged"]++
			if w.home(held.lease).liveLease(held.lease) == nil {
				seen["lease that has ended since"]++
			}
			if p := s.lockEntry(held.lease, held.lock); p == nil || p.isWaiting() || p.token != token {
				t.Fatalf("lease %v has lost %v:%d", held.lease, held.lock, token)
			}
		}
	})
	if !expectsCoverage(t) {
		return
	}
	if seen["holder merged"] == 0 || seen["lease that has ended since"] == 0 {
		t.Error("never happened")
	}
	t.Log(seen)
}

// noteCombinedState counts the kinds of records that a combination meets.
func (w *world) noteCombinedState(s *State) {
	st := s.Stats()
	for what, n := range map[string]int{
		"intent merged": st.Intents, "waiter cancelled": st.Waiters, "pending transaction aborted": st.Transactions, "ended lease merged": st.EndedLeases,
	} {
		w.seen[what] += n
	}
	for m := range s.OpenMoves {
		committed := slices.ContainsFunc(w.moves, func(o *testMove) bool { return o.move.Number == m.Number && o.committed })
		switch {
		case m.IsFrozen && committed:
			w.seen["purged range merged"]++
		case m.IsFrozen:
			w.seen["frozen range merged"]++
		case committed:
			w.seen["staged range merged"]++
		}
	}
}

// S5: one group is read before a multi-lock is granted there, and another after it has got a copy of a range
// with one of the locks.
func TestBackupDuringAMoveHasNoHalfOfAMultiLock(t *testing.T) {
	a, b, id := New(), New(), numberedLease(1)
	a.Apply(1, 1, ownAll())
	a.Apply(2, 1, createCommand(id))
	before, err := DecodeSnapshot(bytes.NewReader(encode(t, a.Snapshot())))
	if err != nil {
		t.Fatal(err)
	}
	both := acquireCommand(id, "x", 0)
	both.GetAcquire().Locks = append(both.GetAcquire().Locks, &leasepb.LockRequest{Namespace: "far", Lock: "y", Permits: 1})
	if r := a.Apply(3, 1, both).Result; len(r.Grants) != 2 {
		t.Fatal(r)
	}
	m := &leasepb.Move{Number: 5, Ranges: []*leasepb.HashRange{{First: HashNamespace("far"), Last: HashNamespace("far")}}}
	a.Apply(4, 1, &leasepb.Command{Op: &leasepb.Command_Freeze{Freeze: &leasepb.Freeze{Move: m}}})
	chunk := encode(t, a.FrozenRange(5))
	b.Apply(1, 1, &leasepb.Command{Op: &leasepb.Command_Import{Import: &leasepb.Import{Move: m, Chunk: chunk, ChunkCount: 1, Checksum: xxhash.Sum64(chunk)}}})
	s, err := CombineBackups([]*State{before, b}, 0)
	if err != nil || s.Stats().HeldLocks != 0 {
		t.Errorf("%d locks are held, %v", s.Stats().HeldLocks, err)
	}
}

// After a backup was taken, the client of a silent lease may have renewed it. So a restored
// cluster starts the lease in full (R25).
func TestRestoredLeasesStartInFull(t *testing.T) {
	s := New()
	s.Apply(1, 1, ownAll())
	id := numberedLease(1)
	s.Apply(2, 1, createCommand(id))
	s.Apply(3, 1, &leasepb.Command{Term: 1, Op: &leasepb.Command_CheckpointTimers{CheckpointTimers: &leasepb.CheckpointTimers{
		Leases: []*leasepb.LeaseCheckpoint{{Lease: id[:], RemainingMs: 1}},
	}}})
	restored, err := CombineBackups([]*State{s}, 0)
	if err != nil {
		t.Fatal(err)
	}
	for c := range restored.Timers {
		if c.ID.Lease != id || c.Remaining != 0 {
			t.Errorf("the lease starts with %+v", c)
		}
	}
}

// If no group has survived, nothing brings a format or ranges along. The new cluster must still not follow the rules of
// the first releases, or let a group claim its ranges once more.
func TestCombineWithoutSurvivors(t *testing.T) {
	combined, err := CombineSurvivors(nil, 0)
	if err != nil {
		t.Fatal(err)
	}
	if s := combined.State; !s.IsInitialized() || s.Format() != OldestFormat {
		t.Errorf("initialized: %v, with format %d, want true and %d", s.IsInitialized(), s.Format(), OldestFormat)
	}
}
