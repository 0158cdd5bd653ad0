package httpapi

import (
	"context"

	"lockd/lease"
	"lockd/lease/leasepb"
)

// LongLeaseService lists long leases. With a Service that does not implement it, such a list reads all leases.
type LongLeaseService interface {
	// ListLongLeases is ListLeases for long leases only.
	ListLongLeases(
		ctx context.Context, namespace, after string, limit int,
	) (leases []*leasepb.LeaseView, next string, err error)
}

// leaseFilter has the parameters that narrow a list of leases.
type leaseFilter struct {
	owner    string // a part of an owner; "" for any
	longOnly bool
}

// matcher returns the test for a lease that filterLease has filtered, or nil if all leases match.
func (f leaseFilter) matcher() func(*leasepb.LeaseView) bool {
	hasOwner := ownerMatcher(f.owner)
	if !f.longOnly {
		return hasOwner
	}
	return func(v *leasepb.LeaseView) bool { return lease.IsLongTTL(v.TtlMs) && (hasOwner == nil || hasOwner(v)) }
}
