package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"
	"unicode/utf8"

	"lockd/api"
)

// maxBatchedNameBytes is the length of the longest valid namespace and lock name together.
const maxBatchedNameBytes = 128 + 512

// isBatchable reports whether a batch can carry the acquisition. A name that is too long could get the whole batch
// refused, and JSON would turn one that is not UTF-8 into the name of another lock. Pools could make the body too
// large. A superseding call must not use several keys, as a call in doubt does. All leases of a batch have the client's
// own terms. A refusal in a batch does not name the holders for OnWait. A long lease needs an Idempotency-Key, because
// a grant whose response is lost would stay for weeks. So does a job, to recover its grant after an outage; and a
// refusal in a batch has no verdict.
func (a *acquisition) isBatchable() bool {
	if a.wantsAny() || a.reportsWait() || a.options.ForJob || a.options.Again || api.IsLongTTL(a.options.TTL) {
		return false
	}
	want := &a.wants[0]
	if len(a.wants) > 1 || want.Resize || want.Pool.isSet || a.supersedes() || !a.options.hasTermsOf(a.client) {
		return false
	}
	return len(want.Name) <= maxBatchedNameBytes+1 && utf8.ValidString(want.Name)
}

// isAloneWithHold reports whether the call has a Hold, and no other call to share a batch with. Such a call, usually
// a cron job, expects to find its lock closed. After a failed batch, it could not rule out that its own grant is the
// cause (R31), and would report an unknown outcome instead of ErrHeld. An Idempotency-Key leaves no such doubt.
func (a *acquisition) isAloneWithHold() bool { return a.client.batcher.callsWithHold.Load() == 1 }

// tryInBatch returns the Lock, or the error that ends the acquisition, or neither if the ordinary route has to decide.
// It sets a.doubt if that route may meet a grant of the batch.
func (a *acquisition) tryInBatch(now time.Duration) (*Lock, error) {
	if !a.isBatchable() || a.isAloneWithHold() || a.client.contention.isContended(a.names[0]) {
		return nil, nil
	}
	batcher, want := a.client.batcher, a.wants[0]
	call := batcher.submit(a.callerCtx, now, api.BatchOperation{
		Op: api.BatchAcquire, LockName: a.names[0], Mode: want.Mode, Permits: want.Permits, Limit: want.Limit,
		Slots: want.Slots,
	})
	if call == nil {
		return nil, nil
	}
	isComplete, err := a.awaitCall(call)
	switch result := &call.result; {
	case !isComplete:
		release := a.releaseLateGrant(call)
		a.doubt = func() *undo { return release }
	case call.isGranted():
		a.client.contention.noteGrantInBatch(a.names[0])
		grant := api.Grant{Lease: result.Lease, Token: result.Token, Slots: result.Slots}
		grant.ExpiresInMillis = result.ExpiresInMillis
		// The process may have stood still since the response arrived, so the clock is read again.
		if l := a.newLock(&grant, call.validFrom, a.client.clock(), true); l != nil {
			return l, nil
		}
		// The grant came too late to be relied on, and must not be in the way of the next request.
		if !a.awaitUndo(a.releaseLateGrant(call)) {
			a.doubt = failedUndo
		}
	case result.Code == api.LockHeld:
		a.client.contention.noteRefusalInBatch(a.names[0], len(call.batch.calls))
		a.wasHeldInBatch = true
	default:
		a.doubt = call.doubt()
	}
	if err != nil {
		return nil, err
	}
	if err := a.generation.err(a.callerCtx); err != nil {
		return nil, a.explain(err)
	}
	a.plan = a.plan.rest(a.client.clock())
	return nil, nil
}

// isGranted may be called for an acquire that is complete.
func (call *batchCall) isGranted() bool { return call.hasResult && call.result.Code == "" }

// awaitCall waits until a call is complete, or the acquisition has to end with an error. It also stops if a node
// refuses the batch after doubt, because the ordinary route may work there.
func (a *acquisition) awaitCall(call *batchCall) (isComplete bool, err error) {
	c, began := a.client, a.client.clock()
	timeout := time.After(a.giveUpAt() - began)
	for {
		select {
		case _, isOpen := <-call.events:
			if !isOpen {
				return true, nil
			}
			failure, now := c.batcher.failureOf(call), c.clock()
			if !isRetryable(failure) {
				return false, nil
			}
			a.lastErr, a.lastErrAt = failure, now
			a.nodeErrs.add(failure)
			c.warnOfOutage(began, "lock "+describeNames(a.names), a.nodeErrs.explain(failure))
		case <-timeout:
			return false, a.explain(errNoAnswer)
		case <-a.generation.ctx.Done():
			return false, a.generation.err(a.callerCtx)
		case <-a.callerCtx.Done():
			if now := c.clock(); a.plan.end <= now && a.lastErr == nil {
				c.batcher.noteSilence(call, now) // the result was due before the deadline
			}
			return false, a.explain(a.callerCtx.Err())
		}
	}
}

// releaseLateGrant releases, in the background, what a call is granted that its caller does not use.
func (a *acquisition) releaseLateGrant(call *batchCall) *undo {
	c := a.client
	if c.batcher.withdraw(call, c.clock()) {
		return completedUndo(true)
	}
	return c.startUndo(func() bool {
		deadline, timeout := c.clock()+cleanupTimeout, time.After(cleanupTimeout)
		for isOpen := true; isOpen; {
			select {
			case _, isOpen = <-call.events:
			case <-timeout:
				c.batcher.drop(call)
				return false
			}
		}
		if call.isGranted() {
			return c.releaseUnusedGrant(call, &call.result, deadline-c.clock())
		}
		return call.hasResult
	})
}

// releaseUnusedGrant reports whether the grant has ended. If not, ObserveCall has the failures, and the lease expires.
func (c *Client) releaseUnusedGrant(call *batchCall, grant *api.BatchResult, timeout time.Duration) bool {
	held := heldLock{name: call.operation.LockName, lease: grant.Lease, token: grant.Token}
	err := c.releaseInBatch(call.ctx, held, 0, c.clock(), timeout)
	return err == nil || errors.Is(err, ErrLost) || errors.Is(err, errReleaseInDoubt)
}

// noteOrdinaryGrant updates the client's contention, and reports whether the grant is to be released in a batch. A
// contended lock probably has waiters, for whom a request of its own is faster.
func (a *acquisition) noteOrdinaryGrant(grant *api.Grant) (isBatched bool) {
	if a.wasHeldInBatch {
		return !a.client.contention.isContended(a.names[0])
	}
	if grant.WaitedMillis == 0 && a.isBatchable() {
		a.client.contention.noteGrantWithoutWait(a.names[0])
	}
	return false
}

// heldLock names one grant.
type heldLock struct {
	name  api.LockName
	lease string
	token uint64
}

// errReleaseInDoubt replaces the refusal of a release that an earlier batch may have carried out.
var errReleaseInDoubt = errors.New("the response to the release was lost")

// releaseInBatch is like release for one lock, but tries a batch first. It uses only the values of ctx.
func (c *Client) releaseInBatch(ctx context.Context, held heldLock, lockDelay, now, timeout time.Duration) error {
	operation := api.BatchOperation{Op: api.BatchRelease, LockName: held.name, Lease: held.lease, Token: held.token}
	if lockDelay > 0 {
		operation.LockDelay = lockDelay.String()
	}
	deadline, isInDoubt := now+timeout, false
	if call := c.batcher.submit(ctx, now, operation); call != nil {
		isComplete, err := c.awaitRelease(call, now, deadline)
		if err != nil || isComplete && call.hasResult && call.result.Code == "" {
			return err
		}
		isInDoubt = !isComplete || call.isInDoubt
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), deadline-c.clock())
	defer cancel()
	o := releaseOptions{beganAt: now, lockDelay: lockDelay}
	err := c.release(ctx, []api.LockName{held.name}, []uint64{held.token}, held.lease, o)
	if isInDoubt && errors.Is(err, ErrLost) {
		return fmt.Errorf("%w, and now %v", errReleaseInDoubt, err)
	}
	return err
}

// awaitRelease is like awaitCall. It drops a call that is not complete.
func (c *Client) awaitRelease(call *batchCall, now, deadline time.Duration) (isComplete bool, err error) {
	timeout := time.After(deadline - now)
	var failure error
	for {
		select {
		case _, isOpen := <-call.events:
			if !isOpen {
				return true, nil
			}
			if failure = c.batcher.failureOf(call); !isRetryable(failure) {
				c.batcher.drop(call)
				return false, nil
			}
		case <-timeout:
			c.batcher.noteSilence(call, c.clock())
			c.batcher.drop(call)
			if !c.isClusterSlow() {
				c.closeIdleConnectionsTo(allNodes)
			}
			return false, cmp.Or(failure, errSilentNode)
		}
	}
}
