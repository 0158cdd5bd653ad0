package routing

import (
	"cmp"
	"time"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// A node has to give up an acquire that it has sent: the client has left, the node is stopping, or no response came in
// time. The acquire may still be in a queue, or be granted already, and the lock would have a holder that does not know
// it. So the node sends a Cancel, which removes the waiter or takes the grant back (R13). If the client has an
// idempotency key, the node normally sends none, because a retry must find its place.

// beginCancel prepares the Cancel of an acquire, and reports whether it has one. No other command can be undone.
//
// A client with a key can retry or withdraw its acquire, so a node takes back only a grant that it has received and
// cannot confirm. The lease cannot expire while its home is down, and would block the lock for that long. No other
// request with the key may have delivered the grant (S1): NewKey says that none has got it along with this one, and the
// group ignores the Cancel if a retry has got it since (R13).
func (c *command) beginCancel(now time.Duration, s *leaderSearch, r response) bool {
	hasUnsharedGrant := c.result.GetNewKey() != nil
	if c.acquire == nil || !c.isNumbered() && !hasUnsharedGrant {
		return false
	}
	first := c.acquire.Locks[0]
	cancel := &leasepb.Cancel{
		Lease: c.acquire.Lease, Lock: &leasepb.LockRef{Namespace: first.Namespace, Lock: first.Lock},
		Attempt: c.attempt, Reason: leasepb.CancelReason_CANCEL_CLIENT_GONE, ForLockGroup: c.acquire.ForLockGroup,
	}
	for _, l := range c.acquire.Locks[1:] {
		if l.Namespace == first.Namespace {
			cancel.OtherLocks = append(cancel.OtherLocks, l.Lock)
		}
	}
	c.cancel = &leasepb.Command{
		AtUnixMs: c.cmd.AtUnixMs, Format: c.cmd.Format, Request: c.attempt, Op: &leasepb.Command_Cancel{Cancel: cancel},
	}
	if hasUnsharedGrant {
		cancel.UnclaimedKey, c.cancel.Request = c.result.NewKey, nil
	}
	c.cancelCause = cmp.Or(r.err, api.ErrOutcomeUnknown)
	within := cancelTimeout
	if r.hasClientLeft {
		within = GoneWithin
	}
	s.beginFinalStep(lease.KeyHomeHash(c.cmd), now+within)
	return true
}

// cancelInBackground continues to send the Cancel of a one-shot acquire after its client's request has ended. Nobody
// has the secret of that lease, so nobody else could release its locks before it expires (R13).
func (c *command) cancelInBackground(now time.Duration) {
	if c.acquire.OneShot == nil || now >= c.waitEnd+maxRetryDelay {
		return
	}
	background := *c
	background.state = undoing
	hash := lease.KeyHomeHash(c.cmd)
	request := c.requests.NewRequestByHash(hash, &background)
	request.search.beginFinalStep(hash, now+maxRetryDelay)
	c.requests.Dispatch(request, func(error) {}) // if it fails, the lease expires
}
