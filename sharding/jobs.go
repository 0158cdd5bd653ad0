package sharding

import (
	"cmp"
	"context"
	"time"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// errJobsNeedUpgrade replaces a list in which no job could ever be overdue.
var errJobsNeedUpgrade = &api.UnavailableError{
	RetryAfter: time.Minute,
	Reason:     "the cluster monitors no jobs while it has nodes of an earlier version: upgrade all nodes",
}

// ListJobs implements the JobService of the REST API. Without a namespace, it merges the pages of all groups.
func (r *Router) ListJobs(
	ctx context.Context, o lease.JobListOptions,
) (jobs []*leasepb.JobView, next string, err error) {
	topology, err := r.awaitTopology(ctx)
	if err != nil {
		return nil, "", err
	}
	if topology.ClusterFormat < lease.JobsFormat {
		return nil, "", errJobsNeedUpgrade
	}
	pages, err := r.queryPages(ctx, o.Namespace, &shardpb.JobsQuery{
		Namespace: o.Namespace, Lock: o.Lock, MonitoredOnly: o.MonitoredOnly, Patterns: patternMessages(o.Patterns),
		Contains: o.Contains, After: o.After, Limit: int64(o.Limit),
	})
	if err != nil {
		return nil, "", err
	}
	byName := func(a, b *leasepb.JobView) int {
		return cmp.Or(cmp.Compare(a.Lock.Namespace, b.Lock.Namespace), cmp.Compare(a.Lock.Lock, b.Lock.Lock))
	}
	jobs, more := routing.MergePages(pages, (*shardpb.Page).GetJobs, byName, o.Limit)
	if more {
		last := jobs[len(jobs)-1].Lock
		next = last.Namespace + "/" + last.Lock
	}
	return jobs, next, nil
}
