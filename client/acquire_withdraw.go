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
	// rejoinTimeout is how long the first retry of a request may take that should complete immediately.
	rejoinTimeout = 250 * time.Millisecond
	// placeTimeout is longer than a cluster keeps the place of a client that has
	// disconnected.
	placeTimeout = 1500 * time.Millisecond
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

// withdraw takes the key out of the queue, and gives up its grant. If the cluster refuses
// the withdrawal, as older nodes do, it looks for a grant and releases that.
func (a *acquisition) withdraw(ctx context.Context) error {
	r := a.acquireRequest(a.plan.requestWait)
	r.Path += "?cancel=true"
	grant := &api.Grant{} // stays empty, unless a proxy drops the query
	err := a.client.sendUntilAnswered(ctx, r, grant)
	if err != nil && ctx.Err() == nil && !a.supersedes() { // the search could queue the request again
		grant, err = a.findLateGrant(ctx)
	}
	if err != nil || grant.Lease == "" {
		return err
	}
	names := a.grantedNames(grant)
	return a.client.release(ctx, names, tokensOf(grant, len(names)), grant.Lease, releaseOptions{})
}

// findLateGrant asks for the locks without waiting. A refusal proves that the key has
// no grant: else the answer would be that the key belongs to another request, as the
// wait differs. Then the original request is repeated, which brings the grant.
func (a *acquisition) findLateGrant(ctx context.Context) (*api.Grant, error) {
	withoutWait, original := a.acquireRequest(0), a.acquireRequest(a.plan.requestWait)
	patience := rejoinTimeout
	for failures := 1; ; failures++ {
		grant := &api.Grant{}
		_, err := a.client.send(ctx, withoutWait, callTimeout, grant)
		if codeOf(err) == api.IdempotencyMismatch {
			// The request may also wait still: the cluster keeps its place for a moment. So
			// this one must not wait for long. The next gets more time, or a slow node would keep its grant.
			rejoinCtx, cancel := context.WithCancel(ctx)
			stop := time.AfterFunc(patience, cancel)
			patience *= 4
			_, err = a.client.send(rejoinCtx, original, callTimeout, grant)
			stop.Stop()
			cancel()
			if err != nil {
				sleep(ctx, placeTimeout)
			}
		}
		if err == nil || !isRetryable(err) || ctx.Err() != nil {
			return grant, err
		}
		sleep(ctx, a.client.pauseAfter(failures, err))
	}
}
