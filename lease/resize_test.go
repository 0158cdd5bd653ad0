package lease

import (
	"slices"
	"testing"

	"lockd/lease/leasepb"
)

// A transaction sets the limit of a lock in its first round only. In later ones, another
// request may have changed the limit since.
func TestLaterRoundsDoNotResize(t *testing.T) {
	s := New()
	id := NewID("jobs", [12]byte{1})
	s.Apply(1, 1, &leasepb.Command{Op: &leasepb.Command_ClaimInitialRanges{ClaimInitialRanges: &leasepb.ClaimInitialRanges{
		Ranges: []*leasepb.HashRange{{First: HashNamespace("jobs"), Last: HashNamespace("jobs")}},
	}}, Format: Format})
	s.Apply(2, 1, &leasepb.Command{Op: &leasepb.Command_CreateLease{CreateLease: &leasepb.CreateLease{Lease: id[:], Namespace: "jobs", New: &leasepb.NewLease{TtlMs: 1000}}}})
	begun := s.Apply(3, 1, &leasepb.Command{Op: &leasepb.Command_Acquire{Acquire: &leasepb.Acquire{
		Lease: id[:], WaitMs: 1000, Attempt: &leasepb.Attempt{Boot: 1, Id: 1},
		Locks: []*leasepb.LockRequest{{Namespace: "far", Lock: "p", Mode: modePermit, Permits: 1, Limit: 2, Resize: true}},
	}}}).Result
	if begun.Transaction == nil {
		t.Fatal(begun)
	}
	first := s.Transaction(TransactionIDOf(begun.Transaction)).Locks[0]
	again := s.Apply(4, 1, &leasepb.Command{Term: 1, Op: &leasepb.Command_Decide{Decide: &leasepb.Decide{Transaction: begun.Transaction, Verdict: leasepb.Verdict_VERDICT_RESTART}}}).Result
	second := s.Transaction(TransactionIDOf(again.Transaction)).Locks[0]
	if !first.Resize || first.AnyLimit || second.Resize || !second.AnyLimit {
		t.Errorf("the first round asks for %v, and the second for %v", first, second)
	}
}

// A request that waits when the limit of its lock changes is granted under the new limit, also as
// part of a transaction.
func TestGrantKeepsTheNewLimit(t *testing.T) {
	for _, inTransaction := range []bool{false, true} {
		s := New()
		index := uint64(0)
		do := func(cmd *leasepb.Command) *leasepb.Result {
			index++
			return s.Apply(index, 1, cmd).Result
		}
		do(&leasepb.Command{Op: &leasepb.Command_ClaimInitialRanges{ClaimInitialRanges: &leasepb.ClaimInitialRanges{
			Ranges: []*leasepb.HashRange{{First: HashNamespace("jobs"), Last: HashNamespace("jobs")}},
		}}, Format: Format})
		request := func(lease ID, attempt uint64, wait int64, lock *leasepb.LockRequest) *leasepb.Acquire {
			lock.Namespace, lock.Lock, lock.Permits = "jobs", "pool", 1
			return &leasepb.Acquire{Lease: lease[:], Locks: []*leasepb.LockRequest{lock}, WaitMs: wait, Attempt: &leasepb.Attempt{Boot: 1, Id: attempt}}
		}
		holder, waiter := NewID("jobs", [12]byte{1}), NewID("jobs", [12]byte{2})
		for _, id := range []ID{holder, waiter} {
			do(&leasepb.Command{Op: &leasepb.Command_CreateLease{CreateLease: &leasepb.CreateLease{Lease: id[:], Namespace: "jobs", New: &leasepb.NewLease{TtlMs: 1000}}}})
		}
		do(&leasepb.Command{Op: &leasepb.Command_Acquire{Acquire: request(holder, 1, 0, &leasepb.LockRequest{})}})
		four := &leasepb.LockRequest{Mode: modePermit, Limit: 4}
		transaction := &leasepb.TransactionID{HomeHash: HashNamespace("far"), Number: 1}
		if inTransaction {
			waiter = NewID("far", [12]byte{2})
			do(&leasepb.Command{Op: &leasepb.Command_Prepare{Prepare: &leasepb.Prepare{Transaction: transaction, Acquire: request(waiter, 2, 1000, four)}}})
		} else {
			do(&leasepb.Command{Op: &leasepb.Command_Acquire{Acquire: request(waiter, 2, 1000, four)}})
		}
		resize := request(holder, 3, 0, &leasepb.LockRequest{Mode: modePermit, Limit: 3, Resize: true})
		resize.Lease, resize.OneShot = slices.Clone(resize.Lease), &leasepb.NewLease{TtlMs: 1000}
		resize.Lease[len(resize.Lease)-1] ^= 1 // of another client
		do(&leasepb.Command{Op: &leasepb.Command_Acquire{Acquire: resize}})
		do(&leasepb.Command{Op: &leasepb.Command_EndLease{EndLease: &leasepb.EndLease{Lease: holder[:]}}})
		if inTransaction {
			do(&leasepb.Command{Op: &leasepb.Command_Finish{Finish: &leasepb.Finish{
				Transaction: transaction, Lease: waiter[:], Namespace: "jobs", Commit: true, DecisionNumber: 1,
				Locks: []*leasepb.PreparedLock{{Namespace: "jobs", Lock: "pool", Token: s.lockRecord(lockName{"jobs", "pool"}).intent.token}},
			}}})
		}
		l := s.lockRecord(lockName{"jobs", "pool"})
		if l == nil || l.holders.len() != 1 || l.intent != nil || l.permitEntryCount != 1 || l.permitLimit != 3 {
			t.Errorf("in a transaction: %v: the lock is %+v, want a holder and the limit 3", inTransaction, l)
		}
	}
}
