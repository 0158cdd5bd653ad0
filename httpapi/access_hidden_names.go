package httpapi

import (
	"errors"
	"slices"

	"lockd/internal/access"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// No response names a lock, namespace or owner that its caller may not read, unless the request has named it. A
// lease's secret makes no difference: it may have been handed to a helper process, or outlive its caller's rule.

func (x *requestContext) mayReadNamespace(namespace string) bool {
	return x.caller.MaySome(access.Read, namespace)
}

// readablePatterns returns the locks that the caller may read, for the groups to skip the others. It is nil for all.
func (x *requestContext) readablePatterns() (patterns []lease.LockPattern) {
	if x.caller.May(access.Need{Verb: access.Read}) {
		return nil
	}
	for _, rule := range x.caller.ReadRules() {
		patterns = append(patterns, lease.LockPattern{Namespace: rule.Namespace, Lock: rule.LockName})
	}
	return patterns
}

func (x *requestContext) isHiddenGrant(g *leasepb.Grant) bool {
	return !x.caller.MayRead(g.Namespace, g.Lock)
}

// withoutHidden is slices.DeleteFunc for a list that may be shared, such as one in the result of a command.
func withoutHidden[T any](items []T, isHidden func(T) bool) []T {
	if !slices.ContainsFunc(items, isHidden) {
		return items
	}
	return slices.DeleteFunc(slices.Clone(items), isHidden)
}

// filterLease removes what the caller may not read from a lease. It reports whether the caller may see the rest: it
// may read the whole home namespace, or one of the locks.
func (x *requestContext) filterLease(v *leasepb.LeaseView) bool {
	if x.caller.InOpenCluster {
		return true
	}
	v.Locks, v.Waiting = slices.DeleteFunc(v.Locks, x.isHiddenGrant), slices.DeleteFunc(v.Waiting, x.isHiddenGrant)
	if x.caller.MayRead(v.Namespace, "") {
		return true
	}
	visible := slices.Concat(v.Locks, v.Waiting)
	if len(visible) == 0 {
		return false
	}
	// An acquire can name another owner than the lease's, and only that one appears on the lock.
	if !slices.ContainsFunc(visible, func(g *leasepb.Grant) bool { return g.Owner == v.Owner }) {
		v.Owner = visible[0].Owner
	}
	if !x.mayReadNamespace(v.Namespace) {
		v.Namespace, v.MadeBy, v.Metadata = "", "", nil
	}
	return true
}

// hiddenLossReason replaces the operator's reason, which may well name the lock.
const hiddenLossReason = "the caller may not read which lock it was, or why"

// filterLostLocks replaces all lost locks that the caller may not read with one entry without a name.
//
// The holder must still stop (S1), and clients find out in two ways. lockd's own give up a lease whose list is not
// empty, so an entry must remain. Others look for the names of their locks, and give up all if the count is greater
// than the list. So the count exceeds the list, even if only one lock is hidden.
func (x *requestContext) filterLostLocks(r *lease.KeepaliveResult) {
	isHidden := func(l *leasepb.LostLock) bool { return !x.caller.MayRead(l.Lock.GetNamespace(), l.Lock.GetLock()) }
	first := slices.IndexFunc(r.LostLocks, isHidden)
	if first < 0 {
		return
	}
	nameless := &leasepb.LostLock{Token: r.LostLocks[first].Token, Reason: hiddenLossReason}
	r.LostLocks = append(withoutHidden(r.LostLocks, isHidden), nameless)
	r.LostCount = max(r.LostCount, len(r.LostLocks)+1)
}

// filterError removes the locks that the caller may not read from a refusal. Another request of the same lease can
// have brought them in.
func (x *requestContext) filterError(err error) error {
	isHidden := func(v *leasepb.LockView) bool { return !x.caller.MayRead(v.Namespace, v.Lock) }
	var held *lease.LockHeldError
	if !errors.As(err, &held) || !slices.ContainsFunc(held.BlockingLocks, isHidden) {
		return err
	}
	filtered := *held
	filtered.BlockingLocks = withoutHidden(held.BlockingLocks, isHidden)
	return &filtered
}

// authorizeForce checks the rule for a lock that the request has not named, or for a whole namespace if lock is "".
// If the caller may not read the name, the refusal names the rule for all locks instead.
func (x *requestContext) authorizeForce(namespace, lock string) error {
	err := x.caller.Authorize(access.Force, namespace, lock)
	if err == nil || x.caller.MayRead(namespace, lock) || lock == "" && x.mayReadNamespace(namespace) {
		return err
	}
	return x.caller.Refuse(access.Need{Verb: access.Force})
}
