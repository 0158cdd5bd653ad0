package routing

import (
	"cmp"
	"slices"
	"time"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// A leader's response to a command is not always the one for the client. The lock may be reserved by a multi-lock in
// progress (a transaction). The lease may be stored in another group, its home, which must register it first and
// confirm afterwards that it is alive (R29). Or the result is a remembered one, whose locks may have been released
// since. This file tells such cases apart, so that retryTable can choose the next step.

// errParted is returned for a request for several locks of one group that are moving to different groups.
var errParted = &api.UnavailableError{
	RetryAfter: 100 * time.Millisecond, Reason: "some of the namespaces move to another group",
}

// classify refines the kind of a response by its content and by the time, and keeps what the command needs of it.
func (c *command) classify(now time.Duration, r response) response {
	if r.kind == unblocked && (c.state == sending || c.state == inDoubt) {
		return c.classifyUnblocked(now, r)
	}
	if r.kind != result {
		return r
	}
	switch c.state {
	case registering, registeringInDoubt:
		return c.classifyRegistration(r)
	case confirming, confirmingInDoubt:
		return c.classifyConfirmation(r)
	case verifying:
		return c.classifyHeldLocks(r)
	case cancelling, undoing:
		return c.classifyCancel(now, r)
	}
	return c.classifyResult(now, r)
}

// classifyResult classifies the result of the command itself.
func (c *command) classifyResult(now time.Duration, r response) response {
	applied, ok := r.message.(*leasepb.Result)
	switch {
	case !ok:
		return r.as(unexpected, ErrUnexpectedResponse)
	case applied.Code == leasepb.Code_NEEDS_TRANSACTION:
		return r.as(needsTransaction, nil)
	case applied.Code == leasepb.Code_NEEDS_REGISTRATION:
		c.ticket = applied.Ticket
		return r.as(needsRegistration, nil)
	case applied.Code == leasepb.Code_SPANS_GROUPS:
		return r.as(spansGroups, errParted)
	case applied.Code == leasepb.Code_RESERVED && WaitsForTransaction(c.cmd):
		// The transaction has ended or is still pending, or the entry was applied after its leader had lost the
		// leadership.
		if len(applied.BlockingLocks) == 0 || now < c.waitEnd+LeaderTimeout {
			return c.classifyUnblocked(now, r)
		}
		applied = &leasepb.Result{
			Code: leasepb.Code_LOCK_HELD, BlockingLocks: applied.BlockingLocks,
			IsLeaseRemote: c.acquire.GetForLockGroup(),
			Detail:        "a request for several locks has reserved it; try again later, or ask with a longer wait",
		}
	}
	c.result = applied
	if c.mayHideAnEffect(applied) {
		return r.as(ambiguous, nil)
	}
	dependsOnLease := applied.Code != leasepb.Code_WITHDRAWN && applied.Code != leasepb.Code_SUPERSEDED
	if applied.IsLeaseRemote && dependsOnLease {
		if c.earlyRead != nil && !c.earlyRead.canConfirm(now, c.requests.ScaleTimeout(maxEarlyReadAge), applied) {
			c.earlyRead = nil
		}
		return r.as(unconfirmed, nil)
	}
	if applied.Replayed {
		// A namespace that has moved to the home group is queried once more than necessary.
		home := lease.IDFromBytes(applied.Lease).HomeHash()
		isAtHome := func(g *leasepb.Grant) bool { return lease.HashNamespace(g.Namespace) == home }
		c.unverifiedGrants = slices.DeleteFunc(slices.Clone(applied.Grants), isAtHome)
	}
	if len(c.unverifiedGrants) > 0 {
		return r.as(replayed, nil)
	}
	return r
}

// classifyRegistration classifies the result of Register. A refusal is the result of the acquire.
func (c *command) classifyRegistration(r response) response {
	applied, ok := r.message.(*leasepb.Result)
	switch {
	case !ok:
		return r.as(unexpected, ErrUnexpectedResponse)
	case applied.Code == leasepb.Code_OK:
		c.acquire.Registration = applied.Registration
		if applied.Registration.GetHoldMs() > 0 { // a group of the locks that lags would ignore it
			c.cmd.Format = max(c.cmd.Format, lease.HoldFormat)
		}
		return r.as(registered, nil)
	case applied.Code == leasepb.Code_NEEDS_TRANSACTION:
		return r.as(needsTransaction, nil)
	}
	c.result = applied
	return r
}

// classifyConfirmation completes the result of the acquire with what the home knows about the lease.
func (c *command) classifyConfirmation(r response) response {
	wasEarly := c.earlyRead != nil
	if wasEarly {
		r, c.earlyRead = c.earlyRead.response(r), nil
	}
	home, ok := r.message.(*leasepb.Result)
	switch {
	case wasEarly && (!ok || home.HasLostLock):
		return r.as(unconfirmed, nil)
	case !ok:
		return r.as(unexpected, ErrUnexpectedResponse)
	}
	wasGranted := c.result.Code == leasepb.Code_OK
	c.result = lease.ConfirmedResult(c.result, home)
	if wasGranted && c.result.Code != leasepb.Code_OK {
		return r.as(leaseEnded, nil)
	}
	return r
}

// classifyUnblocked limits the time for which one transaction after another can delay a command.
func (c *command) classifyUnblocked(now time.Duration, r response) response {
	c.blockedSince = cmp.Or(c.blockedSince, now)
	if now >= max(c.blockedSince, c.waitEnd)+LeaderTimeout {
		return r.as(blocked, ErrReserved)
	}
	return r.as(unblocked, ErrSettled)
}

// mayHideAnEffect reports whether a refusal is also what the group says after an earlier send has taken effect. A
// client with a key is told that its grant has ended; other clients have never learned of it.
func (c *command) mayHideAnEffect(r *leasepb.Result) bool {
	return c.cmd.Key == nil && r.Code == leasepb.Code_NOT_HOLDER && c.acquire != nil
}

// classifyHeldLocks compares the replayed grants in one namespace with the locks that the lease holds there.
func (c *command) classifyHeldLocks(r response) response {
	view, ok := r.message.(*leasepb.LeaseView)
	if !ok {
		return r.as(unexpected, ErrUnexpectedResponse)
	}
	namespace := c.unverifiedGrants[0].Namespace
	c.unverifiedGrants = slices.DeleteFunc(c.unverifiedGrants, func(g *leasepb.Grant) bool {
		isSame := func(held *leasepb.Grant) bool { return held.Lock == g.Lock && held.Token == g.Token }
		return g.Namespace == namespace && slices.ContainsFunc(view.Locks, isSame)
	})
	switch {
	case len(c.unverifiedGrants) == 0:
		return r
	case !slices.ContainsFunc(c.unverifiedGrants, func(g *leasepb.Grant) bool { return g.Namespace == namespace }):
		return r.as(replayed, nil)
	case c.cmd.Key == nil:
		return r.as(ambiguous, nil)
	}
	c.result = &leasepb.Result{
		Code:   leasepb.Code_NOT_HOLDER,
		Detail: "what the first request was granted has been released since; use a new idempotency key",
	}
	return r
}

// classifyCancel classifies the result of the Cancel. It counts as a result only if it proves that the acquire was
// never granted.
func (c *command) classifyCancel(now time.Duration, r response) response {
	applied, _ := r.message.(*leasepb.Result)
	switch {
	case applied.GetCode() == leasepb.Code_RESERVED || len(applied.GetGrants()) > 0:
		return r.as(lost, ErrLeaderChanged) // a leader would have continued the Cancel
	case applied.GetCancelled() && now < c.waitEnd+maxRetryDelay:
		return r.as(result, c.cancelCause)
	}
	return r.as(ambiguous, nil)
}
