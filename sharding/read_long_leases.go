package sharding

import (
	"context"

	"lockd/lease/leasepb"
	"lockd/sharding/shardpb"
)

// ListLongLeases implements the LongLeaseService of the REST API.
func (r *Router) ListLongLeases(
	ctx context.Context, namespace, after string, limit int,
) (leases []*leasepb.LeaseView, next string, err error) {
	return r.queryLeases(ctx, &shardpb.LeasesQuery{Namespace: namespace, Limit: int64(limit), LongOnly: true}, after)
}

// ListDayLeases implements the PageSearchService of the REST API.
func (r *Router) ListDayLeases(
	ctx context.Context, namespace, after string, limit int,
) (leases []*leasepb.LeaseView, next string, err error) {
	return r.queryLeases(ctx, &shardpb.LeasesQuery{Namespace: namespace, Limit: int64(limit), DayOnly: true}, after)
}
