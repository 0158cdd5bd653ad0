package routing

import (
	"cmp"
	"time"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// beginCancel prepares the Cancel of a numbered acquire, and reports whether the command is one. A client with a key
// can retry or withdraw its acquire, and no other command can be undone.
func (j *command) beginCancel(now time.Duration, s *leaderSearch, r response) bool {
	if j.acquire == nil || !j.isNumbered() {
		return false
	}
	first := j.acquire.Locks[0]
	cancel := &leasepb.Cancel{
		Lease: j.acquire.Lease, Lock: &leasepb.LockRef{Namespace: first.Namespace, Lock: first.Lock},
		Attempt: j.attempt, Reason: leasepb.CancelReason_CANCEL_CLIENT_GONE, ForLockGroup: j.acquire.ForLockGroup,
	}
	for _, l := range j.acquire.Locks[1:] {
		if l.Namespace == first.Namespace {
			cancel.OtherLocks = append(cancel.OtherLocks, l.Lock)
		}
	}
	j.cancel = &leasepb.Command{
		AtUnixMs: j.cmd.AtUnixMs, Format: j.cmd.Format, Request: j.attempt, Op: &leasepb.Command_Cancel{Cancel: cancel},
	}
	j.cancelCause = cmp.Or(r.err, api.ErrOutcomeUnknown)
	within := settleWithin
	if r.hasClientLeft {
		within = GoneWithin
	}
	s.beginFinalStep(lease.KeyHomeHash(j.cmd), now+within)
	return true
}

// cancelInBackground continues to send the Cancel of a one-shot acquire after its client's request has ended. Nobody
// has the secret of that lease, so nobody else could release its locks before it expires (R13).
func (j *command) cancelInBackground(now time.Duration) {
	if j.acquire.OneShot == nil || now >= j.waitEnd+maxRepeatDelay {
		return
	}
	background := *j
	background.state = undoing
	hash := lease.KeyHomeHash(j.cmd)
	request := j.requests.NewRequestByHash(hash, &background)
	request.search.beginFinalStep(hash, now+maxRepeatDelay)
	j.requests.Dispatch(request, func(error) {}) // if it fails, the lease expires
}
