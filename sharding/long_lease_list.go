package sharding

import (
	"context"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/shardpb"
)

// ListLongLeases implements the LongLeaseService of the REST API.
func (r *Router) ListLongLeases(
	ctx context.Context, namespace, after string, limit int,
) (leases []*leasepb.LeaseView, next string, err error) {
	topology, err := r.awaitTopology(ctx)
	if err != nil {
		return nil, "", err
	}
	if topology.ClusterFormat < lease.LongLeaseFormat {
		return nil, "", nil // there are none, and a leader of v0.6.0 would ignore the filter
	}
	return r.queryLeases(ctx, &shardpb.LeasesQuery{Namespace: namespace, Limit: int64(limit), LongOnly: true}, after)
}
