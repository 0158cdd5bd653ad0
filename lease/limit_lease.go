package lease

import (
	"slices"
	"strings"

	"lockd/lease/leasepb"
)

// leaseLimit is a fixed limit of a single lease. These limits share QUOTA_EXCEEDED with those of a lock and of a group,
// in results and in the log, and the start of the detail identifies them. So the values are part of the protocol
// between nodes, and must not change. Advice for people follows them, and may.
type leaseLimit string

const (
	limitOfLocks        leaseLimit = "the lease holds or waits for 10000 locks"
	limitOfNamespaces   leaseLimit = "the lease has locks in too many namespaces"
	limitOfTransactions leaseLimit = "too many acquires of the lease are under way"
	limitOfAttempts     leaseLimit = "64 requests of the lease wait for these locks"
	limitOfDependents   leaseLimit = "64 requests of the lease for other locks wait"
)

var leaseLimits = []leaseLimit{limitOfLocks, limitOfNamespaces, limitOfTransactions, limitOfAttempts, limitOfDependents}

func (l leaseLimit) refuse(advice string) *leasepb.Result {
	return refuseWith(leasepb.Code_QUOTA_EXCEEDED, string(l)+advice)
}

// exceedsLeaseLimit reports whether a result is the refusal for one of the leaseLimits.
func exceedsLeaseLimit(r *leasepb.Result) bool {
	isNamed := func(l leaseLimit) bool { return strings.HasPrefix(r.Detail, string(l)) }
	return r.Code == leasepb.Code_QUOTA_EXCEEDED && slices.ContainsFunc(leaseLimits, isNamed)
}
