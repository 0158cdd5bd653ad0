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
	// A leader of v0.7.0 ignores DayOnly. Without LongOnly, it would return all its leases at each refresh of a page.
	q := &shardpb.LeasesQuery{Namespace: namespace, Limit: int64(limit), DayOnly: true, LongOnly: true}
	return r.queryLeases(ctx, q, after)
}
