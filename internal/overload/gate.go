package overload

import (
	"container/list"
	"context"
	"errors"
	"sync"
	"time"
)

// ErrShed means that a request has waited at a Gate for too long.
var ErrShed = errors.New("the queue is too old")

// Gate bounds the requests that run at the same time. The others wait in order of arrival. It is safe for concurrent
// use.
type Gate struct {
	maxAge    time.Duration
	createdAt time.Time

	mu      sync.Mutex
	width   int
	taken   int
	clock   Clock
	waiters list.List // of *gateWaiter
}

type gateWaiter struct {
	queuedAt time.Duration
	verdict  chan error // receives once, when the waiter is removed from the list
}

// NewGate returns a gate for width requests, which refuses those that have waited for maxAge on a Clock.
func NewGate(width int, maxAge time.Duration) *Gate {
	return &Gate{width: width, maxAge: maxAge, createdAt: time.Now()}
}

// Enter waits for a place, which the caller must return with Leave. It fails with ErrShed or the cause of ctx.
func (g *Gate) Enter(ctx context.Context) error {
	g.mu.Lock()
	if g.taken < g.width && g.waiters.Len() == 0 {
		g.taken++
		g.mu.Unlock()
		return nil
	}
	w := &gateWaiter{queuedAt: g.clock.Now(), verdict: make(chan error, 1)}
	place := g.waiters.PushBack(w)
	g.mu.Unlock()
	select {
	case err := <-w.verdict:
		return err
	case <-ctx.Done():
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(w.verdict) > 0 { // a place that was passed on meanwhile must not be lost
		return <-w.verdict
	}
	g.waiters.Remove(place)
	return context.Cause(ctx)
}

// hasWaiters reports whether a request waits for a place.
func (g *Gate) hasWaiters() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.waiters.Len() > 0
}

// SetWidth changes the number of places, which must be positive. Waiters get new ones at the next Leave.
func (g *Gate) SetWidth(width int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.width = width
}

// Leave returns a place, and passes the free ones on to the first waiters that are not too old.
func (g *Gate) Leave() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.clock.NoteProgress(time.Since(g.createdAt))
	g.taken--
	for g.taken < g.width && g.waiters.Len() > 0 {
		w := g.waiters.Remove(g.waiters.Front()).(*gateWaiter)
		if g.clock.Now()-w.queuedAt > g.maxAge {
			w.verdict <- ErrShed
			continue
		}
		g.taken++
		w.verdict <- nil
	}
}
