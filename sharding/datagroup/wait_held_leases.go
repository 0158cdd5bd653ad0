package datagroup

import (
	"bytes"
	"slices"

	"lockd/internal/holding"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// A program holds lock A under one lease, and waits for lock B under another. The replicated state does not show that
// the two leases have one caller, so the search for deadlocks would miss a cycle through them. An acquire that may wait
// can therefore name the other leases that its caller holds. The leader remembers them during the wait, and adds them
// to the list of waits that the search reads.

// heldLeases are the leases that the callers of waiting attempts hold (Command.HeldLeases). Only the leader keeps
// them. Its successor learns them when the serving nodes send their attempts again.
type heldLeases map[lease.AttemptID]*holdingWaiter

// holdingWaiter is never changed in place, because scans read it in the background.
type holdingWaiter struct {
	lease         lease.ID
	held          [][]byte
	isTransaction bool // it may wait in other groups
}

// holdingWaiters has the attempts of each waiting lease whose caller holds others.
type holdingWaiters map[lease.ID][]*holdingWaiter

func (h heldLeases) byLease() holdingWaiters {
	waiters := make(holdingWaiters, len(h))
	for _, w := range h {
		waiters[w.lease] = append(waiters[w.lease], w)
	}
	return waiters
}

// Contains implements lease.WaitListOptions.HoldsOthers.
func (h holdingWaiters) Contains(id lease.ID) bool { return h[id] != nil }

// messages tells the search for deadlocks which other leases the caller of each waiting lease holds. It returns one
// Waiter for each such lease, sorted by lease, with at most holding.MaxLeases distinct held leases. An attempt counts
// if its lease is the waiter in one of waits, or if it is a transaction: that may be queued in another group, which
// lists the wait but does not know what its caller holds.
func (h holdingWaiters) messages(waits []*leasepb.LockView) (messages []*leasepb.Waiter) {
	isListed := make(map[lease.ID]bool, len(waits))
	for _, v := range waits {
		isListed[lease.IDFromBytes(v.Queue[0].Lease)] = true
	}
	for id, attempts := range h {
		var held [][]byte
		for _, w := range attempts {
			if isListed[id] || w.isTransaction {
				held = append(held, w.held...)
			}
		}
		if len(held) > 0 {
			slices.SortFunc(held, bytes.Compare)
			held = slices.CompactFunc(held, bytes.Equal)
			held = held[:min(len(held), holding.MaxLeases)] // each attempt can name others
			messages = append(messages, &leasepb.Waiter{Lease: id[:], HeldLeases: held})
		}
	}
	slices.SortFunc(messages, func(a, b *leasepb.Waiter) int { return bytes.Compare(a.Lease, b.Lease) })
	return messages
}
