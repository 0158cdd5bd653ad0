package users

import (
	"slices"
	"time"

	"lockd/test/internal/history"
)

// UseAnyLock requests any one of a few locks for which other users compete, and works with it (R40).
func (u *User) UseAnyLock(namespace string) {
	var locks []history.Operation
	for _, i := range u.Perm(3)[:2+u.IntN(2)] {
		op := ExclusiveLock(namespace, commonLocks[i].name)
		op.IsAlternative = true
		locks = append(locks, op)
	}
	l := Lease{Home: namespace, TTL: u.Between(time.Second, MaxTTL)}
	held := u.Acquire(&l, locks, u.drawOptions())
	if held == nil {
		return
	}
	held = slices.DeleteFunc(held, func(op history.Operation) bool { return op.Outcome != history.OutcomeGranted })
	u.Work(held)
	if u.Chance(0.9) {
		u.Release(l, held)
	}
}

// WantsAny reports whether the request is for any one of its locks.
func (r *Request) WantsAny() bool { return r.Operations[0].IsAlternative }

// GrantedOperations returns the operations to which the grants of a response belong, given the lock of the first grant.
// For a request for any lock, that is the one with this lock, or none if the request has not named it.
func (r *Request) GrantedOperations(firstLock string) []history.Operation {
	if !r.WantsAny() {
		return r.Operations
	}
	i := slices.IndexFunc(r.Operations, func(op history.Operation) bool { return op.Lock == firstLock })
	if i < 0 {
		return nil
	}
	return r.Operations[i : i+1]
}
