package sharding

import (
	"errors"
	"testing"

	"lockd/api"
	"lockd/lease"
	"lockd/sharding/routing"
)

// A node that has just started has no ring in which to look up a namespace or a lease.
func TestReadsNeedATopology(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		r, ctx := newWorld(t).router, t.Context()
		r.core.AdoptedTopology.Publish(nil)
		errs := make(map[string]error)
		_, _, errs["lock"] = r.ReadLock(ctx, api.LockRead{Namespace: "jobs", Lock: "x"})
		_, errs["history"] = r.ReadHistory(ctx, "jobs", "x")
		_, errs["lease"] = r.ReadLease(ctx, leaseID(1))
		_, _, errs["locks"] = r.ListLocks(ctx, api.LocksPage{Namespace: "jobs", Limit: 1})
		_, _, errs["leases"] = r.ListLeases(ctx, lease.ListOptions{Namespace: "jobs", Limit: 1})
		_, errs["jobs"] = r.ListJobs(ctx, lease.JobListOptions{Namespace: "jobs", Limit: 1})
		_, _, errs["namespaces"] = r.ListNamespaces(ctx, "", 1)
		for read, err := range errs {
			if !errors.Is(err, routing.ErrNoCluster) {
				t.Errorf("%s: %v", read, err)
			}
		}
	})
}
