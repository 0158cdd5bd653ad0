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

func (rc *requestContext) mayReadNamespace(namespace string) bool {
	return rc.caller.MaySome(access.Read, namespace)
}

// readablePatterns returns the locks that the caller may read, for the groups to skip the others. It is nil for all.
func (rc *requestContext) readablePatterns() (patterns []lease.LockPattern) {
	if rc.caller.May(access.Need{Verb: access.Read}) {
		return nil
	}
	for _, rule := range rc.caller.ReadRules() {
		patterns = append(patterns, lease.LockPattern{Namespace: rule.Namespace, Lock: rule.LockName})
	}
	return patterns
}

func (rc *requestContext) isHiddenGrant(g *leasepb.Grant) bool {
	return !rc.caller.MayRead(g.Namespace, g.Lock)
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
func (rc *requestContext) filterLease(v *leasepb.LeaseView) bool {
	if rc.caller.InOpenCluster {
		return true
	}
	v.Locks, v.Waiting = slices.DeleteFunc(v.Locks, rc.isHiddenGrant), slices.DeleteFunc(v.Waiting, rc.isHiddenGrant)
	if rc.caller.MayRead(v.Namespace, "") {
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
	if !rc.mayReadNamespace(v.Namespace) {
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
func (rc *requestContext) filterLostLocks(r *lease.KeepaliveResult) {
	isHidden := func(l *leasepb.LostLock) bool { return !rc.caller.MayRead(l.Lock.GetNamespace(), l.Lock.GetLock()) }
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
func (rc *requestContext) filterError(err error) error {
	isHidden := func(v *leasepb.LockView) bool { return !rc.caller.MayRead(v.Namespace, v.Lock) }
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
func (rc *requestContext) authorizeForce(namespace, lock string) error {
	err := rc.caller.Authorize(access.Force, namespace, lock)
	if err == nil || rc.caller.MayRead(namespace, lock) || lock == "" && rc.mayReadNamespace(namespace) {
		return err
	}
	return rc.caller.Refuse(access.Need{Verb: access.Force})
}
