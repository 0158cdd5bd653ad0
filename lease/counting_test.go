//go:build soak

package lease

import (
	"runtime"
	"testing"

	"lockd/lease/leasepb"
)

// TestEndOfATransactionCostsLittle: the end of a transaction on a shared lock examines
// only the requests that wait for it, however many leases hold the lock and have other
// requests that depend on it.
func TestEndOfATransactionCostsLittle(t *testing.T) {
	for _, n := range []int{10, 10_000} {
		s := New()
		h := HashNamespace("jobs")
		s.Apply(1, 1, &leasepb.Command{Format: Format, Op: &leasepb.Command_ClaimInitialRanges{ClaimInitialRanges: &leasepb.ClaimInitialRanges{Ranges: []*leasepb.HashRange{{First: h, Last: h}}}}})
		want := func(names ...string) (l []*leasepb.LockRequest) {
			for _, name := range names {
				m := modeShared
				if name == "busy" {
					m = modeExclusive
				}
				l = append(l, &leasepb.LockRequest{Namespace: "jobs", Lock: name, Mode: m, Permits: 1})
			}
			return l
		}
		at := uint64(0)
		ask := func(id ID, wait int64, names ...string) leasepb.Code {
			at++
			return s.Apply(1, 1, &leasepb.Command{Op: &leasepb.Command_Acquire{Acquire: &leasepb.Acquire{Lease: id[:], Locks: want(names...), WaitMs: wait, Attempt: &leasepb.Attempt{Boot: 1, Id: at}}}}).Result.Code
		}
		for i := range n + 1 {
			id := NewID("jobs", [12]byte{byte(i), byte(i >> 8), byte(i >> 16), 1})
			s.Apply(1, 1, &leasepb.Command{Op: &leasepb.Command_CreateLease{CreateLease: &leasepb.CreateLease{Lease: id[:], Namespace: "jobs", New: &leasepb.NewLease{TtlMs: 30000}}}})
			if i == 0 {
				ask(id, 0, "busy")
				continue
			}
			if a, b := ask(id, 0, "config"), ask(id, 60000, "config", "busy"); a != leasepb.Code_OK || b != leasepb.Code_QUEUED {
				t.Fatal(a, b)
			}
		}
		id := NewID("default", [12]byte{9})
		transaction := &leasepb.TransactionID{HomeHash: id.HomeHash(), Number: 1}
		at++
		r := s.Apply(1, 1, &leasepb.Command{Op: &leasepb.Command_Prepare{Prepare: &leasepb.Prepare{Transaction: transaction, Acquire: &leasepb.Acquire{
			Lease: id[:], Locks: want("config"), Attempt: &leasepb.Attempt{Boot: 1, Id: at},
		}}}}).Result
		if r.Code != leasepb.Code_OK {
			t.Fatal(r)
		}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		s.Apply(1, 1, &leasepb.Command{Op: &leasepb.Command_Finish{Finish: &leasepb.Finish{Transaction: transaction, Lease: id[:], Namespace: "jobs"}}})
		runtime.ReadMemStats(&after)
		if listed := after.TotalAlloc - before.TotalAlloc; listed > 32<<10 {
			t.Errorf("with %d requests that depend on the lock, the end of a transaction allocates %d bytes", n, listed)
		}
		if err := s.Check(); err != nil {
			t.Fatal(err)
		}
	}
}
