package httpapi

import (
	"sync"
	"time"
)

// lockd's clients divide a long wait into requests with one key. Each is sent about halfway through the previous one,
// often to another node (R47). A limit that refused it would cost the client its place in the lock's queue.
const (
	// maxOverlappingRequests is how many requests of one wait are open at most.
	maxOverlappingRequests = 3
	// minOverlappingWait and maxOverlappingWait bound the wait of a request that is followed by an overlapping one.
	minOverlappingWait = 4 * time.Second
	maxOverlappingWait = time.Minute
)

// mayOverlap reports whether the client of a keyed request may send another one before it completes.
func mayOverlap(wait time.Duration) bool {
	return minOverlappingWait <= wait && wait <= maxOverlappingWait
}

// successorDelay returns how long after a request's timeout its client sends the one that replaces it, at the latest.
func successorDelay(wait time.Duration) time.Duration { return wait/2 - time.Second }

// waitID is the same for all requests of one wait. It is the zero value for a request without a key.
type waitID struct{ caller, key string }

// sharedQuota counts the overlapping requests of a wait only once against their caller's quota. Its methods are safe
// for concurrent use.
type sharedQuota struct {
	mu     sync.Mutex
	shares map[waitID]*quotaShare
}

type quotaShare struct {
	requests int
	end      func()
}

// begin calls count, unless the request can join others of its wait. end must be called once.
func (q *sharedQuota) begin(id waitID, count func() (end func(), err error)) (end func(), err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	share := q.shares[id]
	if share == nil {
		if end, err = count(); err != nil {
			return nil, err
		}
		share = &quotaShare{end: end}
		q.shares[id] = share
	}
	if share.requests == maxOverlappingRequests {
		return count()
	}
	share.requests++
	return func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		if share.requests--; share.requests == 0 {
			delete(q.shares, id)
			share.end()
		}
	}, nil
}

// beginCallerWait counts a waiting request against the quota of its caller. end must be called once.
func (s *Server) beginCallerWait(rc *requestContext) (end func(), err error) {
	if s.cfg.Quotas.Waits == 0 || !rc.waitsFor.hasKey {
		return s.guard.BeginWait(&rc.caller)
	}
	return s.callerWaits.begin(rc.waitsFor.id, func() (func(), error) { return s.guard.BeginWait(&rc.caller) })
}
