package routing

import (
	"cmp"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// errLongLeaseNeedsUpgrade has the code that an older node returns for such a TTL, which clients do not retry.
var errLongLeaseNeedsUpgrade = &api.InvalidError{
	Field:  "ttl",
	Reason: "must be at most 24h until the cluster's format is raised: long leases need all nodes upgraded",
}

// CheckLongLease refuses a command that creates a long lease while a node of an older version could lead its group.
// That node would permit work for the whole TTL (R26).
func (t *Topology) CheckLongLease(cmd *leasepb.Command) error {
	created := cmp.Or(cmd.GetCreateLease().GetNew(), cmd.GetAcquire().GetOneShot(), cmd.GetBatch().GetNewLease())
	if lease.IsLongTTL(created.GetTtlMs()) && t.ClusterFormat < lease.LongLeaseFormat {
		return errLongLeaseNeedsUpgrade
	}
	return nil
}
