package lease

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"lockd/lease/leasepb"
)

// waitsByLease returns the waits of the leases with these numbers, each of which has at most one.
func waitsByLease(s *State, o WaitListOptions, count int) map[int]*leasepb.LockView {
	found := make(map[int]*leasepb.LockView)
	waits, _ := s.Waits(o)
	for _, v := range waits {
		for i := range count {
			if IDFromBytes(v.Queue[0].Lease) == numberedLease(i) {
				found[i] = v
			}
		}
	}
	return found
}

func TestWaitsNameTheMultilockAtTheHeadOfAQueue(t *testing.T) {
	const holder, multilock, behindFree, behindHeld, count = 0, 1, 2, 3, 4
	s := loaded(0, 0)
	for i := range count {
		s.Apply(1, 1, createCommand(numberedLease(i)))
	}
	both := acquireCommand(numberedLease(multilock), "held", 1000)
	both.GetAcquire().Owner = "both"
	free := &leasepb.LockRequest{Namespace: "jobs", Lock: "free", Permits: 1}
	both.GetAcquire().Locks = append(both.GetAcquire().Locks, free)
	s.Apply(1, 1, acquireCommand(numberedLease(holder), "held", 0))
	s.Apply(1, 1, both)
	s.Apply(1, 1, acquireCommand(numberedLease(behindFree), "free", 1000))
	s.Apply(1, 1, acquireCommand(numberedLease(behindHeld), "held", 1000))

	waits := waitsByLease(s, WaitListOptions{Limit: 10, MaxHolders: 10}, count)
	request := waits[multilock].Queue[0]
	want := &leasepb.Waiter{Lease: request.Lease, Owner: "both", ArrivalNumber: request.ArrivalNumber}
	if got := waits[behindFree].Ahead; !proto.Equal(got, want) || got.ArrivalNumber == 0 {
		t.Errorf("ahead at the free lock is %v, want %v", got, want)
	}
	for _, i := range []int{multilock, behindHeld} {
		if got := waits[i].Ahead; got != nil {
			t.Errorf("lease %d only waits for the holder, but %v is ahead", i, got)
		}
	}
	waits = waitsByLease(s, WaitListOptions{Limit: 10, HoldersOnly: true}, count)
	if len(waits) != 1 || waits[multilock] == nil {
		t.Errorf("the waits that can block others are %v", waits)
	}
}

func TestWaitsNameTheMultilockThatReservedALock(t *testing.T) {
	const multilock, waiter, count = 0, 1, 2
	s := loaded(0, 0)
	for i := range count {
		s.Apply(1, 1, createCommand(numberedLease(i)))
	}
	inNamespace(s, 9, lockName{"other", "held"})
	id := numberedLease(multilock)
	both := acquireCommand(id, "free", 1000)
	held := &leasepb.LockRequest{Namespace: "other", Lock: "held", Permits: 1}
	both.GetAcquire().Locks = append(both.GetAcquire().Locks, held)
	s.Apply(1, 1, both)
	transaction := s.TransactionOf(id, AttemptID{Boot: 1, Number: 1})
	for i, lock := range both.GetAcquire().Locks {
		s.Apply(1, 1, &leasepb.Command{Op: &leasepb.Command_Prepare{Prepare: &leasepb.Prepare{
			Transaction: transaction.Message(),
			Acquire: &leasepb.Acquire{
				Lease: id[:], Locks: []*leasepb.LockRequest{lock}, WaitMs: 1000,
				Attempt: &leasepb.Attempt{Boot: 2, Id: uint64(i + 1)},
			},
		}}})
	}
	s.Apply(1, 1, acquireCommand(numberedLease(waiter), "free", 1000))

	waits := waitsByLease(s, WaitListOptions{Limit: 10}, count)
	ahead := waits[waiter].GetAhead()
	if IDFromBytes(ahead.GetLease()) != id || ahead.TransactionNumber != transaction.Number {
		t.Errorf("ahead is %v, want transaction %v", ahead, transaction)
	}
	queued := waitsByLease(s, WaitListOptions{Limit: 10, HoldersOnly: true}, count)[multilock]
	if queued.GetLock() != "held" || queued.Queue[0].TransactionNumber != transaction.Number {
		t.Errorf("the multi-lock's own wait is %v", queued)
	}
}

func TestListOfWaitsHasAGreatestSize(t *testing.T) {
	const holders, waiters = 100, 200
	s := loaded(0, 0)
	for i := range holders + waiters {
		cmd := acquireCommand(numberedLease(i), "a", 1000)
		if i < holders {
			cmd.GetAcquire().Locks[0].Mode, cmd.GetAcquire().Owner = modeShared, strings.Repeat("o", 250)
		}
		s.Apply(1, 1, createCommand(numberedLease(i)))
		s.Apply(1, 1, cmd)
	}
	waits, more := s.Waits(WaitListOptions{Limit: waiters, MaxHolders: holders})
	if len(waits) == 0 || len(waits) == waiters || !more {
		t.Errorf("%d of %d waits are listed, and more: %v", len(waits), waiters, more)
	}
}

// None of these waits is listed, because their leases hold nothing. A search that gives up must say so.
func TestSearchForWaitsIsBounded(t *testing.T) {
	const locks = 100
	s := loaded(0, 0)
	request := func(i int) {
		s.Apply(1, 1, createCommand(numberedLease(i)))
		s.Apply(1, 1, acquireCommand(numberedLease(i), fmt.Sprint(i%locks), 1000))
	}
	for i := range locks + maxScannedWaits {
		request(i)
	}
	options := WaitListOptions{Limit: 10, HoldersOnly: true}
	if waits, more := s.Waits(options); len(waits) != 0 || more {
		t.Errorf("at the bound, %d waits are listed, and more: %v", len(waits), more)
	}
	request(locks + maxScannedWaits)
	if waits, more := s.Waits(options); len(waits) != 0 || !more {
		t.Errorf("past the bound, %d waits are listed, and more: %v", len(waits), more)
	}
}
