// Package offer loads a lock service with pairs of an acquire and its release, at a rate that does not fall when the
// service slows down.
//
// Each client has a bounded number of open calls, as a program has a bounded number of workers. A pair that finds all
// calls in use is dropped, and costs the service nothing.
package offer

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"
)

// A Client acquires and releases the lock NAMESPACE/LOCK. It is called concurrently.
type Client func(ctx context.Context, lock string) error

// Result counts the pairs that ended during a period. They may have begun before it.
type Result struct {
	Completed, Failed int
	LastError         error
	Elapsed           time.Duration
}

// Rate returns the completed pairs a second.
func (r Result) Rate() float64 { return float64(r.Completed) / r.Elapsed.Seconds() }

// Generator starts pairs only while one of its methods runs. Open pairs continue between those calls, and count for the
// next one. It is used by one goroutine.
type Generator struct {
	ctx        context.Context
	cancel     context.CancelFunc
	namespaces []string
	idle       chan *call
	pairs      sync.WaitGroup

	mu     sync.Mutex
	result Result
	locks  int // the number of names given out
}

// call is the room for one open pair.
type call struct {
	client Client
	lock   string
}

// New returns a generator whose clients have up to callsEach open pairs. The caller must call Close.
func New(ctx context.Context, clients []Client, callsEach int, namespaces []string) *Generator {
	g := &Generator{namespaces: namespaces, idle: make(chan *call, len(clients)*callsEach)}
	g.ctx, g.cancel = context.WithCancel(ctx)
	// The order is random, so that no client is tied to a namespace.
	for _, i := range rand.New(rand.NewPCG(1, 1)).Perm(cap(g.idle)) {
		g.idle <- &call{clients[i%len(clients)], g.newLock()}
	}
	return g
}

// Close cancels the open pairs, and waits for them.
func (g *Generator) Close() {
	g.cancel()
	g.pairs.Wait()
}

// Offer starts rate pairs a second for a period.
func (g *Generator) Offer(rate float64, period time.Duration) Result {
	offered := 0
	return g.run(period, func(elapsed time.Duration) int {
		due := int(rate*elapsed.Seconds()) - offered
		offered += due
		return due
	})
}

// KeepOpen starts a pair whenever fewer than count are open, for a period.
func (g *Generator) KeepOpen(count int, period time.Duration) Result {
	return g.run(period, func(time.Duration) int { return count - (cap(g.idle) - len(g.idle)) })
}

// WarmUp completes at least this many pairs, few at a time, so that the clients open their connections.
func (g *Generator) WarmUp(pairs int) error {
	for pairs > 0 {
		r := g.KeepOpen(fewCalls, time.Second)
		if r.Failed > 0 {
			return fmt.Errorf("warm up: %w", r.LastError)
		}
		if err := g.ctx.Err(); err != nil {
			return fmt.Errorf("warm up: %w", err)
		}
		pairs -= r.Completed
	}
	return nil
}

const (
	// fewCalls overload no service.
	fewCalls = 64
	// busyLatency is how long a pair takes at the capacity.
	busyLatency = 500 * time.Millisecond
	// tick is the interval at which pairs start.
	tick = 4 * time.Millisecond
)

// Capacity returns the pairs a second that the service completes when it is busy but not overloaded. It takes 10 s.
//
// Opening all calls would measure the overload itself, and a service that collapses would seem to have no capacity to
// lose. So each step keeps as many pairs open as the previous step completed in busyLatency.
func (g *Generator) Capacity() float64 {
	open := fewCalls
	for range 6 {
		open = max(fewCalls, int(g.KeepOpen(open, time.Second).Rate()*busyLatency.Seconds()))
	}
	return g.KeepOpen(open, 4*time.Second).Rate()
}

// run starts as many pairs at each tick as due returns, if calls are idle.
func (g *Generator) run(period time.Duration, due func(elapsed time.Duration) int) Result {
	began := time.Now()
	for time.Since(began) < period && g.ctx.Err() == nil {
		time.Sleep(tick)
		for range min(due(time.Since(began)), len(g.idle)) {
			c := <-g.idle
			g.pairs.Go(func() { g.runPair(c) })
		}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	result := g.result
	result.Elapsed = time.Since(began)
	g.result = Result{}
	return result
}

func (g *Generator) runPair(c *call) {
	err := c.client(g.ctx, c.lock)
	g.mu.Lock()
	defer g.mu.Unlock()
	if err != nil {
		g.result.Failed++
		g.result.LastError = err
		c.lock = g.newLock() // the old one may still be held
	} else {
		g.result.Completed++
	}
	g.idle <- c
}

func (g *Generator) newLock() string {
	g.locks++
	return fmt.Sprintf("%s/offered-%d", g.namespaces[g.locks%len(g.namespaces)], g.locks)
}
