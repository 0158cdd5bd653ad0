package client

import (
	"context"
	"sync"
	"sync/atomic"

	"lockd/api"
)

// Each open request needs a connection, so a thousand callers could use up the files of their process and the
// connections of a node. A client therefore bounds each kind of request:
//
//   - Only maxWaitsPerLock calls wait at the cluster for one lock. The others wait here, in order.
//   - Only maxSpares waits have a second request at another node. The requests of a long wait overlap in any case, so
//     it has up to three open (see waitPlan).
//   - Requests that do not wait take turns on maxShortRequests connections.
//
// Waits for different locks share no bound, because the call that it keeps out could be the one for which the others
// wait. Instead, a client with many waits first tries a lock without waiting, so that a free one needs no connection of
// its own. So does a client without a free spare, because a try gets past a node that hangs.
const (
	maxWaitsPerLock = 32
	maxSpares       = 8
	manyWaits       = maxWaitsPerLock + 8
	// maxShortRequests is greater than in the other clients, whose single thread could not keep more busy. With 32, the
	// multi-locks of 256 goroutines share fewer writes at the nodes, and lose almost half their rate.
	maxShortRequests = 256
	// maxShortRequestsPerLine leaves room for others while the group of one namespace has no leader.
	maxShortRequestsPerLine = maxShortRequests * 3 / 4
)

// crowd has the bounds of a client. Its channels are semaphores, which admit senders in order.
type crowd struct {
	seats         semaphores[api.LockName]
	spares        chan struct{}
	shortRequests chan struct{}
	lines         semaphores[shortRequestLine]
	waits         atomic.Int64 // calls that wait at the cluster
}

// shortRequestLine keeps acquires apart from other requests, so that a release does not wait behind all of them.
type shortRequestLine struct {
	namespace string
	isAcquire bool
}

func newCrowd() *crowd {
	return &crowd{spares: make(chan struct{}, maxSpares), shortRequests: make(chan struct{}, maxShortRequests)}
}

// awaitTurn waits until a request that does not wait may be sent. The caller must call done after the response.
func (c *Client) awaitTurn(ctx context.Context, key shortRequestLine) (done func(), err error) {
	if c.NoLocalQueue {
		return func() {}, nil
	}
	line, leave := c.crowd.lines.join(key, maxShortRequestsPerLine)
	if !enter(ctx, line) {
		leave()
		return nil, ctx.Err()
	}
	if !enter(ctx, c.crowd.shortRequests) {
		<-line
		leave()
		return nil, ctx.Err()
	}
	return func() {
		<-c.crowd.shortRequests
		<-line
		leave()
	}, nil
}

// enter takes a place in a semaphore. It returns false if it has to wait, and ctx ends first.
func enter(ctx context.Context, semaphore chan<- struct{}) bool {
	select {
	case semaphore <- struct{}{}:
		return true
	default:
	}
	select {
	case semaphore <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

// semaphores has a semaphore for each key that is in use.
type semaphores[K comparable] struct {
	mu    sync.Mutex
	byKey map[K]*sharedSemaphore
}

type sharedSemaphore struct {
	places chan struct{}
	users  int
}

// join returns the semaphore of a key. The caller must call leave when it neither has a place nor waits for one.
func (s *semaphores[K]) join(key K, size int) (places chan struct{}, leave func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byKey == nil {
		s.byKey = make(map[K]*sharedSemaphore)
	}
	shared := s.byKey[key]
	if shared == nil {
		shared = &sharedSemaphore{places: make(chan struct{}, size)}
		s.byKey[key] = shared
	}
	shared.users++
	return shared.places, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if shared.users--; shared.users == 0 {
			delete(s.byKey, key)
		}
	}
}
