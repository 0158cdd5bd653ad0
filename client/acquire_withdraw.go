package client

import (
	"context"
	"time"

	"lockd/api"
)

const (
	// cleanupTimeout bounds the withdrawal of an acquisition. If that fails, a lock that
	// it was granted is free again after its TTL.
	cleanupTimeout = 5 * time.Second
	// keyLifetime is for how long a cluster remembers the key of an acquire.
	keyLifetime = 2 * time.Minute
	// maxLateWithdrawals leaves room for other requests, however many calls fail in an outage.
	maxLateWithdrawals = 4
	// lateWithdrawalPause separates the attempts of keepWithdrawing.
	lateWithdrawalPause = time.Second
)

// giveUp closes the requests and returns err. That alone does not end the wait: a proxy
// may keep its own connection open, or the locks may be granted at this very moment. So
// the client also withdraws the key, in the background.
func (a *acquisition) giveUp(err error) error {
	a.cancelRequests()
	if !a.wasReached && len(a.open) == 0 {
		return err // no node knows the key
	}
	g := a.client.generation.Load() // Close does not cancel the generation of a TryLock
	a.withdrawal = a.client.startUndo(func() bool {
		isWithdrawn := a.tryToWithdraw(context.WithoutCancel(a.callerCtx))
		if !isWithdrawn && a.options.Hold > 0 && a.generation.ctx.Err() == nil {
			go a.keepWithdrawing(g)
		}
		return isWithdrawn
	})
	return err
}

// tryToWithdraw reports whether the key is known to have no grant any more, which a refusal shows too. ObserveCall has
// the failures.
func (a *acquisition) tryToWithdraw(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, cleanupTimeout)
	defer cancel()
	err := a.withdraw(ctx)
	return err == nil || !isRetryable(err)
}

// keepWithdrawing retries a withdrawal until the cluster has forgotten the key, or until Close. A grant with a hold
// would otherwise pass for a running job until the hold is over.
func (a *acquisition) keepWithdrawing(g *generation) {
	ctx, cancel := context.WithTimeout(g.ctx, keyLifetime)
	defer cancel()
	for ctx.Err() == nil && enter(ctx, g.lateWithdrawals) {
		isWithdrawn := a.tryToWithdraw(ctx)
		<-g.lateWithdrawals
		if isWithdrawn {
			return
		}
		sleep(ctx, lateWithdrawalPause)
	}
}

// withdraw takes the key out of the queue, and gives up its grant.
func (a *acquisition) withdraw(ctx context.Context) error {
	r := a.acquireRequest(a.plan.requestWait)
	r.Path += "?cancel=true"
	grant := &api.Grant{} // stays empty, unless a proxy drops the query
	err := a.client.sendUntilAnswered(ctx, r, grant)
	if err != nil || grant.Lease == "" {
		return err
	}
	names := a.grantedNames(grant)
	return a.client.release(ctx, names, tokensOf(grant, len(names)), grant.Lease, releaseOptions{})
}
