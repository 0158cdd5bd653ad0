package sharding

import (
	"cmp"
	"context"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// ListJobs implements the Service of the REST API. Without a namespace, it merges the pages of all groups.
func (r *Router) ListJobs(ctx context.Context, o lease.JobListOptions) (lease.JobPage, error) {
	if _, err := r.awaitTopology(ctx); err != nil {
		return lease.JobPage{}, err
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
	for i, lock := range r.withHolderTimes(ctx, locks) {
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
