package datagroup

import (
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
)

// If a lock and its lease are in different groups, the node that serves an acquire must ask the lease's group whether
// the lease is alive (R29). To save a round trip, it sends that query at the same time as the acquire. But the lease
// might then end after the query and before the lock became free, and the client would get a lock that was never free
// while its lease lived (S6). So the lock's group reports for how long the lock was unchanged, and the node queries
// again unless that time reaches back to the start of its first query.

// lockChangeSlots is the size of lockChanges. Locks that share a slot count as changed together, which only costs a
// serving node another query.
const lockChangeSlots = 1024

// lockChanges has the times at which locks last changed, at the latest. A serving node needs them to decide whether a
// read of the lease that overlapped an acquire can confirm it (R29).
type lockChanges struct {
	all    time.Duration                   // the start of the leadership, or the last move
	bySlot *[lockChangeSlots]time.Duration // nil before the first change
}

func lockChangeSlot(namespace, lock string) uint64 {
	return (lease.HashNamespace(namespace)*31 + lease.HashNamespace(lock)) % lockChangeSlots
}

// noteEntry records the changes of an entry. If it is the acquire of a remote lease, its result says for how long the
// locks were unchanged before. now must have been read after the entry was committed.
func (c *lockChanges) noteEntry(now time.Duration, cmd *leasepb.Command, o *lease.Outcome) {
	if o.Result.IsLeaseRemote {
		o.Result.UnchangedUs = (now - c.lastChange(cmd.GetAcquire().GetLocks())).Microseconds()
	}
	if o.ActiveRangesChanged {
		c.all = now
	}
	for namespace, lock := range o.ChangedLocks {
		if c.bySlot == nil {
			c.bySlot = new([lockChangeSlots]time.Duration)
		}
		c.bySlot[lockChangeSlot(namespace, lock)] = now
	}
}

func (c *lockChanges) lastChange(locks []*leasepb.LockRequest) time.Duration {
	last := c.all
	if c.bySlot != nil {
		for _, l := range locks {
			last = max(last, c.bySlot[lockChangeSlot(l.Namespace, l.Lock)])
		}
	}
	return last
}
