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

// stuckWaits are the waits that may never end.
type stuckWaits struct {
	byLease   map[lease.ID]int // their number under each of their blockedLeases
	byRequest map[requestID]int
}

func (w *blockedWait) request() requestID { return requestIDOf(w.view.Queue[0], w.view.Namespace) }

// isBehindHolders reports whether the holders with stuck waits keep the lock from w.
func (stuck stuckWaits) isBehindHolders(w *blockedWait) bool {
	kept := int64(0)
	for _, h := range w.holders {
		if stuck.byLease[lease.IDFromBytes(h.Lease)] > 0 {
			kept += h.Permits
		}
	}
	return kept > w.spare && kept > 0
}

// findDeadlocks returns the deadlocks that two looks at the waits of all groups show. The
// groups do not answer at the same moment, so one look alone can show a circle that never
// existed. What both looks show existed at every moment between them.
//
// A wait is stuck if it waits for holders that have a stuck wait themselves, or for a multi-lock
// with one. So the search begins with all waits, and removes each that could end if only the
// remaining ones stayed. The waits of a request for any lock end together, as soon as one can.
func findDeadlocks(earlier, later []*leasepb.LockView) []*shardpb.Deadlock {
	waits := lastingWaits(earlier, later)
	stuck := stuckWaits{byLease: make(map[lease.ID]int), byRequest: make(map[requestID]int)}
	behindLease, behindRequest := make(map[lease.ID][]*blockedWait), make(map[requestID][]*blockedWait)
	alternatives := make(map[requestID][]*blockedWait)
	for _, w := range waits {
		if w.view.Queue[0].Any {
			alternatives[w.request()] = append(alternatives[w.request()], w)
		}
		for _, id := range w.blockedLeases() {
			stuck.byLease[id]++
		}
		stuck.byRequest[w.request()]++
		for _, h := range w.holders {
			holder := lease.IDFromBytes(h.Lease)
			behindLease[holder] = append(behindLease[holder], w)
		}
		behindRequest[w.ahead] = append(behindRequest[w.ahead], w)
	}
	// A wait is checked again only when a count that concerns it reaches 0, so the search is linear. Thousands of
	// waits can name one lease.
	canEnd := make(map[*blockedWait]bool)
	hasAlternative := make(map[requestID]bool) // one of the request's locks can become available
	for toCheck := slices.Clone(waits); len(toCheck) > 0; {
		w := toCheck[len(toCheck)-1]
		toCheck = toCheck[:len(toCheck)-1]
		isBlocked := stuck.isBehindHolders(w) || stuck.byRequest[w.ahead] > 0
		if canEnd[w] || isBlocked && !hasAlternative[w.request()] {
			continue
		}
		canEnd[w] = true
		if w.view.Queue[0].Any && !hasAlternative[w.request()] {
			hasAlternative[w.request()] = true
			toCheck = append(toCheck, alternatives[w.request()]...)
		}
		for _, id := range w.blockedLeases() {
			if stuck.byLease[id]--; stuck.byLease[id] == 0 {
				toCheck = append(toCheck, behindLease[id]...)
			}
		}
		if stuck.byRequest[w.request()]--; stuck.byRequest[w.request()] == 0 {
			toCheck = append(toCheck, behindRequest[w.request()]...)
		}
	}
	return stuck.circles(slices.DeleteFunc(waits, func(w *blockedWait) bool { return canEnd[w] }))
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

// circles follows each deadlocked lease to a wait that blocks it, until a wait comes again. waits are the stuck ones.
func (stuck stuckWaits) circles(waits []*blockedWait) (found []*shardpb.Deadlock) {
	ofLease, ofRequest := make(map[lease.ID]*blockedWait), make(map[requestID]*blockedWait)
	for _, w := range slices.Backward(waits) { // so that the first one stays
		for _, id := range w.blockedLeases() {
			ofLease[id] = w
		}
		ofRequest[w.request()] = w
	}
	// blockerOf returns a wait that must end before w can. It keeps a holder from releasing, or without one belongs
	// to the multi-lock that is ahead of w.
	blockerOf := func(w *blockedWait) (*blockedWait, *leasepb.Holder) {
		if stuck.isBehindHolders(w) {
			for _, h := range slices.Backward(w.holders) {
				if next := ofLease[lease.IDFromBytes(h.Lease)]; next != nil {
					return next, h
				}
			}
		}
		return ofRequest[w.ahead], nil
	}
	seen := make(map[*blockedWait]bool)
	for _, id := range slices.SortedFunc(maps.Keys(ofLease), func(a, b lease.ID) int { return bytes.Compare(a[:], b[:]) }) {
		var walk []*blockedWait
		var steps []*shardpb.DeadlockedLease
		var holders []*leasepb.Holder // that block each step
		w := ofLease[id]
		for !seen[w] {
			seen[w] = true
			next, holder := blockerOf(w) // not nil: findDeadlocks has removed the waits without one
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
