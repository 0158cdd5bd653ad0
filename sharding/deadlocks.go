package sharding

import (
	"bytes"
	"maps"
	"slices"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/shardpb"
)

// blockedWait is a wait for a lock, with those of its holders that hold it since the earlier
// look.
type blockedWait struct {
	waiter  lease.ID
	view    *leasepb.LockView
	holders []*leasepb.Holder
	// ahead is the multi-lock that blocks the lock in both looks without holding it; zero if there is none.
	ahead requestID
	// spare is how many permits holders may keep while the request is granted, and the first one of
	// the queue before it. Exclusive and shared requests wait until all present holders are gone.
	spare int64
}

// blockedLeases returns the leases that are not released while the wait lasts: its own, and those that its caller holds.
func (w *blockedWait) blockedLeases() []lease.ID {
	ids := []lease.ID{w.waiter}
	for _, raw := range w.view.Queue[0].HeldLeases {
		if id := lease.IDFromBytes(raw); !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	return ids
}

// addHeldLeases completes the waits with the leases that their callers hold. For a transaction, another group than
// that of the lock may know them.
func addHeldLeases(waits []*leasepb.LockView, holding []*leasepb.Waiter) {
	held := make(map[lease.ID][][]byte)
	for _, w := range holding {
		id := lease.IDFromBytes(w.Lease)
		held[id] = append(held[id], w.HeldLeases...)
	}
	for _, v := range waits {
		v.Queue[0].HeldLeases = held[lease.IDFromBytes(v.Queue[0].Lease)]
	}
}

// waitID identifies a request in the queue of a lock.
type waitID struct {
	waiter          lease.ID
	namespace, lock string
	queuedAt        int64
}

func waitIDOf(v *leasepb.LockView) waitID {
	w := v.Queue[0]
	return waitID{lease.IDFromBytes(w.Lease), v.Namespace, v.Lock, w.AtUnixMs}
}

// requestID identifies a request that may wait for several locks. Such a request blocks others only until it is
// granted itself, whatever the other requests of its lease wait for.
type requestID struct {
	lease             lease.ID
	transactionNumber uint64
	namespace         string // in which arrivalNumber is unique; "" for a transaction
	arrivalNumber     uint64
}

// requestIDOf returns the id of a request that is listed for a lock in a namespace, or the zero id for nil.
func requestIDOf(w *leasepb.Waiter, namespace string) requestID {
	if w == nil {
		return requestID{}
	}
	id := requestID{lease: lease.IDFromBytes(w.Lease), transactionNumber: w.TransactionNumber}
	if id.transactionNumber == 0 {
		id.namespace, id.arrivalNumber = namespace, w.ArrivalNumber
	}
	return id
}

// stuckWaits are the waits that may never end, under each of their blockedLeases. No list is empty.
type stuckWaits map[lease.ID][]*blockedWait

// findDeadlocks returns the deadlocks that two looks at the waits of all groups show. The
// groups do not answer at the same moment, so one look alone can show a circle that never
// existed. What both looks show existed at every moment between them.
//
// A wait is stuck if it waits for holders that have a stuck wait themselves, or for a multi-lock
// with one. So the search begins with all waits, and removes each that could end if only the
// remaining ones stayed.
func findDeadlocks(earlier, later []*leasepb.LockView) []*shardpb.Deadlock {
	stuck := make(stuckWaits)
	behind := make(map[lease.ID][]lease.ID) // who waits for a lease
	for _, w := range lastingWaits(earlier, later) {
		blocked := w.blockedLeases()
		for _, id := range blocked {
			stuck[id] = append(stuck[id], w)
		}
		for _, h := range w.holders {
			holder := lease.IDFromBytes(h.Lease)
			behind[holder] = append(behind[holder], blocked...)
		}
		if w.ahead != (requestID{}) {
			behind[w.ahead.lease] = append(behind[w.ahead.lease], blocked...)
		}
	}
	canEnd := func(w *blockedWait) bool {
		next, _ := stuck.blockerOf(w)
		return next == nil
	}
	toCheck := slices.Collect(maps.Keys(stuck))
	for len(toCheck) > 0 {
		id := toCheck[len(toCheck)-1]
		toCheck = toCheck[:len(toCheck)-1]
		if !slices.ContainsFunc(stuck[id], canEnd) {
			continue
		}
		if stuck[id] = slices.DeleteFunc(slices.Clone(stuck[id]), canEnd); len(stuck[id]) == 0 {
			delete(stuck, id)
		}
		toCheck = append(toCheck, behind[id]...)
	}
	return stuck.circles()
}

// lastingWaits returns the waits that both looks show, in order of their leases.
func lastingWaits(earlier, later []*leasepb.LockView) (waits []*blockedWait) {
	before := make(map[waitID]*leasepb.LockView)
	for _, v := range earlier {
		before[waitIDOf(v)] = v
	}
	for _, v := range later {
		first := before[waitIDOf(v)]
		if first == nil {
			continue
		}
		w := &blockedWait{waiter: lease.IDFromBytes(v.Queue[0].Lease), view: v}
		if v.Queue[0].Mode == leasepb.Mode_MODE_PERMIT {
			w.spare = v.Limit - max(v.Queue[0].Permits, v.NextPermits)
		}
		if ahead := requestIDOf(v.Ahead, v.Namespace); ahead == requestIDOf(first.Ahead, v.Namespace) {
			w.ahead = ahead
		}
		for _, h := range v.Holders {
			if slices.ContainsFunc(first.Holders, func(o *leasepb.Holder) bool { return o.Token == h.Token }) {
				w.holders = append(w.holders, h)
			}
		}
		waits = append(waits, w)
	}
	return waits
}

// blockerOf returns a stuck wait that must end before w can, or nil. It keeps a holder from releasing, or without one
// belongs to the multi-lock that is ahead of w.
func (stuck stuckWaits) blockerOf(w *blockedWait) (next *blockedWait, holder *leasepb.Holder) {
	kept := int64(0)
	for _, h := range w.holders {
		if waits := stuck[lease.IDFromBytes(h.Lease)]; len(waits) > 0 {
			kept += h.Permits
			next, holder = waits[0], h
		}
	}
	if kept > w.spare {
		return next, holder
	}
	for _, other := range stuck[w.ahead.lease] {
		if requestIDOf(other.view.Queue[0], other.view.Namespace) == w.ahead {
			return other, nil
		}
	}
	return nil, nil
}

// circles follows each deadlocked lease to a wait that blocks it, until a wait comes again.
func (stuck stuckWaits) circles() (found []*shardpb.Deadlock) {
	seen := make(map[*blockedWait]bool)
	for _, id := range slices.SortedFunc(maps.Keys(stuck), func(a, b lease.ID) int { return bytes.Compare(a[:], b[:]) }) {
		var walk []*blockedWait
		var steps []*shardpb.DeadlockedLease
		var holders []*leasepb.Holder // that block each step
		w := stuck[id][0]
		for !seen[w] {
			seen[w] = true
			next, holder := stuck.blockerOf(w) // not nil: findDeadlocks has removed the waits without one
			walk, holders = append(walk, w), append(holders, holder)
			steps = append(steps, &shardpb.DeadlockedLease{
				Lease: w.waiter[:], Owner: w.view.Queue[0].Owner,
				Namespace: w.view.Namespace, Lock: w.view.Lock, BehindMultilock: holder == nil,
			})
			w = next
		}
		if at := slices.Index(walk, w); at >= 0 {
			nameHolders(steps[at:], holders[at:])
			found = append(found, &shardpb.Deadlock{Leases: steps[at:]})
		}
	}
	return found
}

// nameHolders makes each step of a circle name the lease that blocks the previous step, where its caller waits under
// another one. holders has the holder that blocks each step, or nil.
func nameHolders(circle []*shardpb.DeadlockedLease, holders []*leasepb.Holder) {
	for i, h := range holders {
		if next := circle[(i+1)%len(circle)]; h != nil && !bytes.Equal(h.Lease, next.Lease) {
			next.WaitingLease, next.Lease, next.Owner = next.Lease, h.Lease, h.Owner
		}
	}
}
