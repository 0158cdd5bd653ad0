package lease

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"lockd/lease/leasepb"
)

// summarize runs a whole scan, and calls between after every step but the last.
func summarize(s *State, limit int, between func()) (all []NamespaceSummary) {
	var scan NamespaceScan
	for !scan.Continue(s, limit, func(sum NamespaceSummary) { all = append(all, sum) }) {
		between()
	}
	return all
}

func TestNamespaceScanAgreesWithTheTotals(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		h := newHistory()
		for range rapid.IntRange(1, 50).Draw(t, "steps") {
			h.apply(t, drawCommand(t, h))
		}
		whole, stats := summarize(h.state, math.MaxInt, nil), h.state.Stats()
		leases, locks := 0, 0
		for _, sum := range whole {
			leases, locks = leases+sum.Leases, locks+sum.Locks
		}
		if len(whole) != stats.Namespaces || leases != stats.Leases || locks != stats.Locks {
			t.Fatalf("%+v, but the totals are %+v", whole, stats)
		}
		limit := rapid.IntRange(1, 2*namespaceSearchCost).Draw(t, "limit")
		if got := summarize(h.state, limit, func() {}); !slices.Equal(got, whole) {
			t.Fatalf("in steps: %+v, want %+v", got, whole)
		}

		// Entries between the steps must not make it repeat a namespace.
		changes := 20
		changing := summarize(h.state, limit, func() {
			if changes--; changes >= 0 {
				h.apply(t, drawCommand(t, h))
			}
		})
		for i := 1; i < len(changing); i++ {
			if changing[i-1].Name >= changing[i].Name {
				t.Fatalf("out of order: %+v", changing)
			}
		}
	})
}

func TestNamespaceScanFindsTheOldestHoldAndTheSize(t *testing.T) {
	s := loaded(100, 10)
	old := acquireCommand(numberedLease(7), "old", 0)
	old.AtUnixMs = 1000
	s.Apply(1, 1, old)
	waiter := acquireCommand(numberedLease(8), "lock-0000000", 5000)
	waiter.AtUnixMs = 500
	if r := s.Apply(1, 1, waiter).Result; r.Code != leasepb.Code_QUEUED {
		t.Fatal(r)
	}
	steps := 1
	got := summarize(s, 50, func() { steps++ })
	want := NamespaceSummary{
		Name: "jobs", Leases: 100, Locks: 1001, Bytes: s.Stats().Bytes, OldestLock: "old", OldestGrantUnixMs: 1000,
	}
	if !slices.Equal(got, []NamespaceSummary{want}) || steps < 1101/50 {
		t.Errorf("%+v in %d steps, want %+v", got, steps, want)
	}
}

// BenchmarkNamespaceScan reads a million locks with a lease each, in the steps of a leader. A step is the time for
// which the group's other work waits.
func BenchmarkNamespaceScan(b *testing.B) {
	const locks, stepRecords = 1_000_000, 2048
	for _, namespaces := range []int{1, locks} {
		b.Run(fmt.Sprint("namespaces=", namespaces), func(b *testing.B) {
			s := New()
			s.Apply(1, 1, ownAll())
			for n := range locks {
				scattered := n * 7919 % locks // so that the order of the names is not the order in memory
				namespace, suffix := fmt.Sprint("jobs", scattered%namespaces), numberedLease(scattered)
				id := NewID(namespace, [12]byte(suffix[8:]))
				create, acquire := createCommand(id), acquireCommand(id, fmt.Sprint("lock-", scattered), 0)
				create.GetCreateLease().Namespace, acquire.GetAcquire().Locks[0].Namespace = namespace, namespace
				s.Apply(1, 1, create)
				s.Apply(1, 1, acquire)
			}
			if held := s.Stats().HeldLocks; held != locks {
				b.Fatalf("%d locks are held", held)
			}
			var steps []time.Duration
			for b.Loop() {
				var scan NamespaceScan
				for isDone := false; !isDone; {
					began := time.Now()
					isDone = scan.Continue(s, stepRecords, func(NamespaceSummary) {})
					steps = append(steps, time.Since(began))
				}
			}
			slices.Sort(steps)
			b.ReportMetric(float64(len(steps)/b.N), "steps")
			b.ReportMetric(float64(steps[len(steps)/2].Microseconds()), "p50-µs/step")
			b.ReportMetric(float64(steps[len(steps)*99/100].Microseconds()), "p99-µs/step")
		})
	}
}

// BenchmarkUsage measures what a replica adds to each batch of entries.
func BenchmarkUsage(b *testing.B) {
	s := loaded(100, 10)
	for b.Loop() {
		s.Usage(1 << 20)
	}
}
