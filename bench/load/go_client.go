package load

import (
	"context"
	"errors"
	"time"

	"lockd/api"
	"lockd/client"
)

// The values of Report.Client.
const (
	goClientName      = "go"
	minimalClientName = "minimal"
)

// newGoClient returns the client that all goroutines of a run share, as those of a program do.
func newGoClient(c Config) *client.Client {
	shared := newRESTClient(c.credentials(), c.Addrs...)
	shared.Owner = "lockd bench"
	// A single client measures one node after the other, so it must stay there.
	shared.IgnoreLeaderHints = c.IgnoreLeaderHints || c.ClientCount == 1
	if workloads[c.Workload].sharesNamespaces {
		shared.MaxWait = contendedWaitTime
	}
	return shared
}

// probeCluster takes a lock, so that a wrong address or token fails the run. Lock would retry for the whole run.
func (r *benchRun) probeCluster(ctx context.Context) error {
	lock, err := r.goClient.TryLock(ctx, client.Shared(r.clients[0].namespace+"/probe"))
	if err != nil {
		return err
	}
	return lock.Unlock()
}

// lockAndUnlock is useLocks through the Go client.
func (c *benchClient) lockAndUnlock(ctx context.Context) error {
	kind := &c.run.workloadKind
	locks, checkers := kind.nextLocks(c)
	wants := make([]client.Want, len(locks))
	for i, name := range locks {
		wants[i] = client.Exclusive(name.Namespace + "/" + name.Lock)
	}
	start := time.Now()
	lock, err := c.run.goClient.Lock(ctx, wants...)
	if kind.sharesNamespaces {
		c.recordWait(start)
	}
	if err != nil {
		return err
	}
	acquired := c.recordAcquire(start)
	grant := api.Grant{Lease: lock.Lease()}
	for _, token := range lock.Tokens() {
		grant.Grants = append(grant.Grants, api.GrantedLock{Token: token})
	}
	holdErr := c.holdLocks(ctx, grant, checkers)
	if kind.holdTime > 0 {
		acquired = time.Now()
	}
	if err := errors.Join(holdErr, lock.Unlock()); err != nil {
		return err
	}
	c.recordRelease(start, acquired)
	return nil
}
