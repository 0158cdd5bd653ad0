package routing

import "lockd/lease/leasepb"

// CheckLongLease returns nil.
//
// Deprecated: Every cluster that accepts commands accepts long leases, so there is nothing to check.
func (t *Topology) CheckLongLease(*leasepb.Command) error { return nil }
