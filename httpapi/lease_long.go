package httpapi

import (
	"lockd/api"
	"lockd/httpapi/internal/pagequery"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// leaseFilter has the parameters that narrow a list of leases.
type leaseFilter struct {
	owner    string // a part of an owner; "" for any
	longOnly bool
	page     pagequery.Options
}

// matcher returns the test for a lease that filterLease has filtered, or nil if all leases match.
func (f leaseFilter) matcher() func(*leasepb.LeaseView) bool {
	hasOwner := ownerMatcher(f.owner, f.page.IgnoreCase)
	if !f.longOnly && !f.page.DayLeasesOnly {
		return hasOwner
	}
	return func(v *leasepb.LeaseView) bool { return f.matchesTTL(v.TtlMs) && (hasOwner == nil || hasOwner(v)) }
}

func (f leaseFilter) matchesTTL(ttlMillis int64) bool {
	isDay := ttlMillis == api.MaxOrdinaryTTL.Milliseconds()
	return (!f.longOnly || lease.IsLongTTL(ttlMillis)) && (!f.page.DayLeasesOnly || isDay)
}
