package history

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

// leaseLifetime contains the known facts about the lifetime of a lease.
type leaseLifetime struct {
	operations    []Operation // that name the lease
	homeNamespace string      // "" if unknown
	isOneShot     bool
	// earliestExpiry is the earliest time at which the lease may expire. It is
	// NeverReturned if the history has no TTL: such a lease does not expire.
	earliestExpiry int64
	// knownEndedAt is the time of the first answer that shows that the lease has ended,
	// or NeverReturned. firstSightOfEnd is the operation with that answer.
	knownEndedAt    int64
	firstSightOfEnd Operation
}

// keyedRequest identifies a request, which its client may have sent several times with
// one idempotency key.
type keyedRequest struct {
	client          int
	idempotencyKey  string
	kind            OperationKind
	namespace, lock string
}

func keyedRequestOf(op Operation) keyedRequest {
	return keyedRequest{op.Client, op.IdempotencyKey, op.Kind, op.Namespace, op.Lock}
}

// indexedHistory is a history with the facts that concern several locks.
type indexedHistory struct {
	operations     []Operation
	leaseLifetimes map[string]*leaseLifetime
	forceReleases  []Operation
	// firstCallOfKey is the earliest call of each request with an idempotency key. This
	// call may have taken effect, and a later one may only have returned its result.
	firstCallOfKey map[keyedRequest]int64
	covered        Counts // by the check
}

func newIndexedHistory(ops []Operation) *indexedHistory {
	b := &indexedHistory{operations: ops, leaseLifetimes: map[string]*leaseLifetime{}, firstCallOfKey: map[keyedRequest]int64{}, covered: Counts{}}
	for _, op := range ops {
		if op.Lease != "" {
			b.leaseLifetime(op.Lease).addOperation(op)
		}
		if op.Kind == KindForceRelease {
			b.forceReleases = append(b.forceReleases, op)
		}
		if op.IdempotencyKey == "" {
			continue
		}
		if first, tried := b.firstCallOfKey[keyedRequestOf(op)]; !tried || op.CalledAt < first {
			b.firstCallOfKey[keyedRequestOf(op)] = op.CalledAt
		}
	}
	for _, l := range b.leaseLifetimes {
		l.findExpiryAndEnd()
		b.extendLongLease(l)
	}
	return b
}

// leaseLifetime returns the facts about a lease. There are none about the lease "".
func (b *indexedHistory) leaseLifetime(lease string) *leaseLifetime {
	l := b.leaseLifetimes[lease]
	if l == nil {
		l = &leaseLifetime{earliestExpiry: NeverReturned, knownEndedAt: NeverReturned}
		b.leaseLifetimes[lease] = l
	}
	return l
}

// earliestCall returns the earliest time at which the reported effect of op may have
// happened.
func (b *indexedHistory) earliestCall(op Operation) int64 {
	if op.IdempotencyKey == "" {
		return op.CalledAt
	}
	return min(op.CalledAt, b.firstCallOfKey[keyedRequestOf(op)])
}

// ReliableDuration returns how long after sending a request a client may rely on the
// lease that the answer grants or renews. That is the sum of waited_ms and expires_in_ms,
// with 0 for an absent field. A client on another clock than the service should use 2 %
// and 100 ms less. The minimum is one nanosecond, because an Operation without a TTL
// belongs to a lease that does not expire.
func ReliableDuration(waitedMs, expiresInMs int64) time.Duration {
	return max(time.Nanosecond, time.Duration(waitedMs+expiresInMs)*time.Millisecond)
}

// addOperation records an operation, and the home namespace that it shows. The groups of other
// namespaces learn of the lease's end later.
func (l *leaseLifetime) addOperation(op Operation) {
	l.operations = append(l.operations, op)
	switch {
	case op.Kind == KindCreate:
		l.homeNamespace = op.Namespace
	case op.Kind == KindAcquire && op.IsOneShot && !l.isOneShot:
		l.isOneShot = true
		l.homeNamespace = op.Namespace
	case op.Kind == KindAcquire && op.IsOneShot && l.homeNamespace != op.Namespace:
		l.homeNamespace = "" // a multi-lock: any of its namespaces can be the home
	}
}

// findExpiryAndEnd finds the latest time until which an answer allows the client to rely on the
// lease (S3), and the first answer that shows its end.
func (l *leaseLifetime) findExpiryAndEnd() {
	var deadline int64
	for _, op := range l.renewals() {
		deadline = max(deadline, op.CalledAt+int64(op.TTL))
	}
	l.earliestExpiry = cmp.Or(deadline, NeverReturned)
	for _, op := range l.operations {
		known := op.Outcome == OutcomeLeaseGone && op.Kind != KindRead ||
			op.Kind == KindRevoke && op.Outcome == OutcomeDone ||
			op.Kind == KindEvent && op.EventType == EventExpired && l.homeNamespace == op.Namespace
		if known && op.ReturnedAt < l.knownEndedAt {
			l.knownEndedAt, l.firstSightOfEnd = op.ReturnedAt, op
		}
	}
}

// checkLeases finds leases that were used after their end was known, and leases that
// ended without a cause.
func (b *indexedHistory) checkLeases() error {
	for _, op := range b.operations {
		l := b.leaseLifetime(op.Lease)
		alive := op.Kind == KindKeepalive && op.Outcome == OutcomeDone ||
			op.Kind == KindAcquire && op.Outcome == OutcomeGranted ||
			op.Kind == KindRelease && op.Outcome == OutcomeReleased && l.homeNamespace == op.Namespace
		calledAt := op.CalledAt
		if op.Kind == KindRelease { // unlike an acquire, it is replayed after the end of its lease (R8)
			calledAt = b.earliestCall(op)
		}
		if alive && calledAt > l.knownEndedAt {
			return &Violation{Namespace: op.Namespace, Lock: op.Lock, Rule: "S3",
				Description: "a lease was used after its end was known", Operations: []Operation{l.firstSightOfEnd, op}}
		}
		if op.Outcome == OutcomeLeaseGone && l.earliestExpiry != NeverReturned && op.ReturnedAt < l.earliestExpiry && !b.mayHaveEnded(op, l) {
			return &Violation{Namespace: op.Namespace, Lock: op.Lock, Rule: "S3",
				Description: "a lease ended before its TTL, without a request that ends it", Operations: append(l.renewals(), op)}
		}
	}
	return nil
}

// mayHaveEnded reports whether an operation may have ended the lease before the answer
// gone. Expiry is not one.
func (b *indexedHistory) mayHaveEnded(gone Operation, l *leaseLifetime) bool {
	ends := func(op Operation) bool {
		if op.CalledAt > gone.ReturnedAt {
			return false
		}
		switch op.Kind {
		case KindRevoke:
			// After OutcomeLeaseGone too: the node may have repeated a revocation that
			// succeeded.
			return op.Outcome == OutcomeDone || op.Outcome == OutcomeUnknown || op.Outcome == OutcomeLeaseGone
		case KindRelease: // a one-shot lease ends with its last lock
			mayBeRepeat := op.Outcome == OutcomeLeaseGone && !op.IsBatched
			return l.isOneShot && (op.Outcome == OutcomeReleased || op.Outcome == OutcomeUnknown || mayBeRepeat)
		case KindForceRelease:
			return l.isOneShot && (op.Outcome == OutcomeDone || op.Outcome == OutcomeUnknown)
		}
		return false
	}
	return slices.ContainsFunc(l.operations, ends) || slices.ContainsFunc(b.forceReleases, ends)
}

// renewals returns the successful operations that started or renewed the TTL.
func (l *leaseLifetime) renewals() (starts []Operation) {
	for _, op := range l.operations {
		if op.TTL > 0 && (op.Outcome == OutcomeGranted || op.Outcome == OutcomeDone) {
			starts = append(starts, op)
		}
	}
	return starts
}

// sortedLocks returns the locks that operations name or list.
func (b *indexedHistory) sortedLocks() []HoldRef {
	locks := map[HoldRef]bool{}
	for _, op := range b.operations {
		if op.Lock != "" {
			locks[HoldRef{Namespace: op.Namespace, Lock: op.Lock}] = true
		}
		for _, l := range op.Answer.ListedLocks {
			locks[HoldRef{Namespace: op.Namespace, Lock: l.Lock}] = true
		}
	}
	return slices.SortedFunc(maps.Keys(locks), func(a, b HoldRef) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Lock, b.Lock))
	})
}

// operationsOnLock returns the operations that can show or end the holds of a lock.
func (b *indexedHistory) operationsOnLock(namespace, lock string) (ops []Operation) {
	namesLock := func(op Operation) bool { return op.Namespace == namespace && op.Lock == lock }
	for _, op := range b.operations {
		if namesLock(op) || op.Kind == KindList && op.Namespace == namespace ||
			op.Kind == KindRevoke && slices.ContainsFunc(b.leaseLifetime(op.Lease).operations, namesLock) {
			ops = append(ops, op)
		}
	}
	return ops
}
