package main

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"lockd/internal/testing/proc"
)

// clusterSize describes a cluster. An operation should cost the same in all of them.
type clusterSize struct {
	name                                string
	groups, heldLocks, waitersEachGroup int
}

const (
	smallSize   = "1,000 locks, 4 groups"
	locksSize   = "1,000,000 locks"
	groupsSize  = "64 groups"
	waitersSize = "100,000 waiters in each group"
)

var clusterSizes = []clusterSize{
	{smallSize, 4, 1000, 0},
	{locksSize, 4, 1_000_000, 0},
	{groupsSize, 64, 1000, 0},
	{waitersSize, 4, 1000, 100_000},
}

const (
	locksPerRequest = 64                    // the maximum of a multi-lock
	locksPerLease   = 150 * locksPerRequest // the maximum is 10,000
)

func startClusterSizes(h *harness, o options) (all []measuredServer) {
	for _, size := range clusterSizes {
		s := startCluster(h, o, size.name, o.lockd, "--groups", fmt.Sprint(size.groups))
		h.check(holdLocks(s, size.heldLocks))
		if size.waitersEachGroup > 0 {
			queueWaiters(h, s, size)
		}
		all = append(all, s)
	}
	return all
}

// holdLocks acquires locks that nobody releases. The leases are in different namespaces, and
// so in all groups.
func holdLocks(s measuredServer, count int) error {
	var leases errgroup.Group
	for i := 0; i*locksPerLease < count; i++ {
		leases.Go(func() error {
			return holdNamespace(s, fmt.Sprint("held-", i), min(locksPerLease, count-i*locksPerLease))
		})
	}
	return leases.Wait()
}

// holdNamespace acquires locks of one namespace with one lease.
func holdNamespace(s measuredServer, namespace string, count int) error {
	options := map[string]any{"namespace": namespace, "ttl": "24h"}
	lease := s.send(context.Background(), 0, http.MethodPost, "/v1/leases", options)
	if lease.StatusCode != http.StatusCreated {
		return fmt.Errorf("create a lease: %d %s %v", lease.StatusCode, lease.ProblemCode, lease.Err)
	}
	for first := 0; first < count; first += locksPerRequest {
		locks := lockNames(namespace, first, min(locksPerRequest, count-first))
		request := map[string]any{"lease": lease.StringField("lease"), "locks": locks}
		a := s.send(context.Background(), 0, http.MethodPost, "/v1/multilock/acquire", request)
		if a.StatusCode != http.StatusOK {
			return fmt.Errorf("acquire locks: %d %s %v", a.StatusCode, a.ProblemCode, a.Err)
		}
	}
	return nil
}

func lockNames(namespace string, first, count int) (names []map[string]string) {
	for i := range count {
		names = append(names, map[string]string{"namespace": namespace, "lock": fmt.Sprint("n", first+i)})
	}
	return names
}

// queueWaiters fills the queues of one namespace in each group, until the end of the harness.
// Each request waits in many queues.
func queueWaiters(h *harness, s measuredServer, size clusterSize) {
	ctx, cancel := context.WithCancel(context.Background())
	var waiting sync.WaitGroup
	h.Cleanup(func() { cancel(); waiting.Wait() })
	for _, namespace := range namespacesAcrossGroups(h, s, size.groups) {
		h.check(holdNamespace(s, namespace, locksPerRequest))
		requests := size.waitersEachGroup / locksPerRequest
		for r := range requests {
			waiting.Go(func() {
				request := map[string]any{"wait": "10m", "locks": lockNames(namespace, 0, locksPerRequest)}
				for ctx.Err() == nil { // again when the wait is over, or after a change of the leader
					s.send(ctx, r%len(s.addrs), http.MethodPost, "/v1/multilock/acquire", request)
				}
			})
		}
		proc.Eventually(h, time.Minute, "all requests wait", func() bool {
			lock := s.send(ctx, 0, http.MethodGet, "/v1/namespaces/"+namespace+"/locks/n0", nil)
			return lock.NumberField("queue_length") >= int64(requests)
		})
	}
}
