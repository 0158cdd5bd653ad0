package sharding

import (
	"cmp"
	"context"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// errJobsNeedUpgrade replaces a list in which no job could ever be overdue. It has the code that an older node
// returns for this route, which clients do not retry.
var errJobsNeedUpgrade = &api.NotFoundError{
	Reason: "the cluster monitors no jobs while it has nodes of an earlier version: upgrade all nodes",
}

// ListJobs implements the JobService of the REST API. Without a namespace, it merges the pages of all groups.
func (r *Router) ListJobs(ctx context.Context, o lease.JobListOptions) (lease.JobPage, error) {
	topology, err := r.awaitTopology(ctx)
	if err != nil {
		return lease.JobPage{}, err
	}
	if topology.ClusterFormat < lease.JobsFormat {
		return lease.JobPage{}, errJobsNeedUpgrade
	}
	pages, err := r.queryPages(ctx, o.Namespace, &shardpb.JobsQuery{
		Namespace: o.Namespace, Lock: o.Lock, MonitoredOnly: o.MonitoredOnly, Patterns: patternMessages(o.Patterns),
		Contains: o.Contains, After: o.After, Limit: int64(o.Limit),
	})
	if err != nil {
		return lease.JobPage{}, err
	}
	byName := func(a, b *leasepb.JobView) int {
		return cmp.Or(cmp.Compare(a.Lock.Namespace, b.Lock.Namespace), cmp.Compare(a.Lock.Lock, b.Lock.Lock))
	}
	jobs, more := routing.MergePages(pages, (*shardpb.Page).GetJobs, byName, o.Limit)
	locks := make([]*leasepb.LockView, len(jobs))
	for i, job := range jobs {
		locks[i] = job.Lock
	}
	for i, lock := range r.withHolderTimes(ctx, locks, r.readLeaseEnd) {
		jobs[i].Lock = lock
	}
	merged := lease.JobPage{Jobs: jobs}
	for _, page := range pages {
		merged.LastEvictedMs = max(merged.LastEvictedMs, page.LastJobEvictionUnixMs)
	}
	if more {
		last := jobs[len(jobs)-1].Lock
		merged.Next = last.Namespace + "/" + last.Lock
	}
	return merged, nil
}
