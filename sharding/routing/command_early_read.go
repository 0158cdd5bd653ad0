package routing

import (
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/shardpb"
)

// The result of an acquire under a remote lease counts only once the lease's home has confirmed that the lease is alive
// (R29). A read after the result would add a round trip and a heartbeat round to each acquire, so the node also starts
// one together with the acquire. It may use that read only if the locks did not change from the start of the read until
// the acquire's entry:
//
//   - S6: the acquire would then have had the same result at any moment in between. The lease was alive at one of them,
//     and the acquire takes effect at the last such moment. Otherwise a lease could get a lock that became free only
//     after the lease had ended.
//   - R24: a forced release is recorded at home before it changes the lock. So either the read shows the lock as lost,
//     or the lock has changed since the read began. In both cases, the node reads again with the new tokens.
//   - S3: clients count the remaining time of a lease from the moment at which they sent the request, plus the time in
//     the queue. The read began after that moment, and an acquire that was queued has changed its locks.

// maxEarlyReadAge bounds the time by which the remaining time in a response can be out of date.
const maxEarlyReadAge = 250 * time.Millisecond

// earlyRead is a ConfirmLeaseQuery that runs beside an acquire.
type earlyRead struct {
	sideRequests
	query       QueryRequest
	dispatchErr error
	beganAt     time.Duration
}

// startEarlyRead reads the lease of an acquire. The read ends by itself within maxEarlyReadAge.
func (rs *Requests) startEarlyRead(now time.Duration, a *leasepb.Acquire) *earlyRead {
	q := &shardpb.ConfirmLeaseQuery{Lease: a.Lease}
	for _, l := range a.Locks {
		q.Grants = append(q.Grants, &leasepb.Grant{Namespace: l.Namespace, Lock: l.Lock})
	}
	read := &earlyRead{query: QueryRequest{Query: q}, beganAt: now}
	request := rs.NewRequestByHash(lease.IDFromBytes(a.Lease).HomeHash(), &read.query)
	request.search.deadline = now + rs.ScaleTimeout(maxEarlyReadAge)
	read.start(rs, request, &read.dispatchErr)
	return read
}

// response returns the outcome of a read that has completed, given the response that reports the completion. After a
// failure it has no message. The acquire then repeats the read, and sees the error itself.
func (read *earlyRead) response(r response) response {
	if read.dispatchErr == nil {
		r.message = read.query.answer
	}
	return r
}

// canConfirm reports whether the read may confirm a result that has arrived now.
func (read *earlyRead) canConfirm(now, maxAge time.Duration, r *leasepb.Result) bool {
	if r.Code != leasepb.Code_OK && r.Code != leasepb.Code_LOCK_HELD {
		return false
	}
	// The entry was applied before now, so the last change was at least UnchangedUs before now. The leader's clock may
	// run 2 % faster than this node's.
	age := now - read.beganAt
	return age <= maxAge && time.Duration(r.UnchangedUs)*time.Microsecond > age+age/50
}
