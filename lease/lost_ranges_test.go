package lease

import (
	"testing"

	"pgregory.net/rapid"

	"lockd/lease/leasepb"
)

// TestEndLostLeases loses one of several groups during transactions. In the others, no lease
// with a part in the lost group lives on, and nobody else gets its locks at once (S1).
// Covers R26.
func TestEndLostLeases(t *testing.T) {
	seen := make(map[string]int)
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld(t, seen)
		for range rapid.SampledFrom([]int{30, 120, 250}).Draw(t, "steps") {
			w.step()
		}
		lost := rapid.IntRange(0, len(w.groups)-1).Draw(t, "lost group")
		cmd := &leasepb.EndLostLeases{LockDelayMs: 1000}
		for _, r := range w.groups[lost].state.activeRanges {
			cmd.Ranges = append(cmd.Ranges, &leasepb.HashRange{First: r.First, Last: r.Last})
		}
		for at := range w.groups {
			if at != lost {
				w.endLostLeases(w.copyOf(at), cmd)
			}
		}
	})
	if !expectsCoverage(t) {
		return
	}
	for _, what := range []string{"lease with a lost lock ended", "lock of a lost lease closed", "other lease lives on", "lost transaction aborted"} {
		if seen[what] == 0 {
			t.Errorf("never happened: %s", what)
		}
	}
}

func (w *world) endLostLeases(s *State, cmd *leasepb.EndLostLeases) {
	t, lost := w.t, newHashRanges(cmd.Ranges)
	s.recordBudget = w.budget
	living := make(map[ID]bool)
	hasLostPart := make(map[ID]bool)
	s.leases.Scan(func(l *lease) bool {
		living[l.id] = !l.isRemote && l.endRecord == nil
		for f := range l.remoteNamespaces.all {
			hasLostPart[l.id] = hasLostPart[l.id] || living[l.id] && lost.containsHash(HashNamespace(f.namespace))
		}
		return true
	})
	pending := s.transactions.Len()
	held := make(map[lockName]ID)
	s.derived.lockEntries.Scan(func(p *lockEntry) bool {
		if !p.isWaiting() {
			held[p.lock] = p.lease
		}
		return true
	})
	for index, more := uint64(1), true; more; index++ {
		r := s.Apply(index, 1, &leasepb.Command{Format: Format, Op: &leasepb.Command_EndLostLeases{EndLostLeases: cmd}}).Result
		if more = r.More; ResultError(r) != nil || index > 10_000 {
			t.Fatalf("entry %d: %v", index, r)
		}
	}
	for s.HasUnfinishedWork() {
		s.Apply(1, 1, &leasepb.Command{Op: &leasepb.Command_ContinueUnfinished{ContinueUnfinished: &leasepb.ContinueUnfinished{}}})
	}
	if err := s.Check(); err != nil {
		t.Fatal(err)
	}
	if s.transactions.Len() < pending {
		w.seen["lost transaction aborted"]++
	}
	for id, wasLiving := range living {
		switch now := s.liveLease(id); {
		case lost.containsHash(id.HomeHash()) && now != nil:
			t.Fatalf("lease %v of the lost group still has locks", id)
		case hasLostPart[id] && now != nil:
			t.Fatalf("lease %v still lives, and may lack locks", id)
		case hasLostPart[id]:
			w.seen["lease with a lost lock ended"]++
		case wasLiving && now != nil:
			w.seen["other lease lives on"]++
		}
	}
	for name, id := range held {
		if !lost.containsHash(id.HomeHash()) && !hasLostPart[id] {
			continue
		}
		if k := s.lockRecord(name); k == nil || len(k.lockDelays) == 0 {
			t.Fatalf("S1: %v of lease %v is free at once", name, id)
		}
		w.seen["lock of a lost lease closed"]++
	}
}
