package client

import (
	"time"

	"lockd/api"
	"lockd/internal/scheduled"
)

// A job's grant promises its whole hold, which carries the job through an outage. A job that outlasts its hold would be
// left with its TTL, and a long TTL would hide a dead host. So when half of a promise is left, the job raises its TTL
// and immediately lowers it again. The cluster keeps what it has promised under the longer TTL (R6), and other hosts
// still judge the run by the shorter one (R48).

// jobPromise returns how much time a job asks for with each extension, or 0 if keepalives give it about as much. It is
// no longer than the hold, so it does not lengthen the closure after a recovery (R26).
func (o *Options) jobPromise() time.Duration {
	promise := 2 * scheduled.MaxOutage(o.Hold)
	if !o.ForJob || promise < 2*o.TTL {
		return 0
	}
	return promise
}

// needsPromise reports whether a job must extend its promise now. leaseRenewer.mu is held.
func (l *Lock) needsPromise(now time.Duration) bool {
	return l.promise > 0 && !l.hasLongTTL && now >= l.extendAt && l.validUntil-now <= l.promise/2
}

// raiseTTL is the first step of an extension, if one is due. shortenTTL must follow.
func (r *leaseRenewer) raiseTTL(l *Lock, timeout time.Duration) {
	r.mu.Lock()
	lease, isDue := l.lease, l.needsPromise(r.client.clock())
	r.mu.Unlock()
	if !isDue {
		return
	}
	result, sentAt, err := r.changeTTL(lease, l.promise, timeout)
	now := r.client.clock()
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil {
		err = r.applyResult(l, now, sentAt, &result)
	}
	l.renewalErr = err
	l.hasLongTTL, l.renewAt = true, now // a request that has failed may still have raised the TTL
	l.extendAt = now + min(l.ttl/3, maxShortenDelay)
}

// noteRaisedTTL has a job's TTL lowered again if a renewal shows a longer one. A request that raises it can be delayed,
// and arrive after the one that lowers it. leaseRenewer.mu is held.
func (l *Lock) noteRaisedTTL(now time.Duration, result *api.KeepaliveResult) {
	if l.promise == 0 {
		return
	}
	// The cluster rounds a TTL up to milliseconds.
	if ttl, err := time.ParseDuration(result.TTL); err == nil && ttl > l.ttl+time.Millisecond {
		l.hasLongTTL, l.renewAt = true, now
	}
}
