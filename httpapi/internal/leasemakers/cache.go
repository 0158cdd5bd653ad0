// Package leasemakers finds out which caller with a JWT has made a lease. That never changes, so a node asks the
// lease's group once, and later renewals cost no more than those with a valid JWT.
package leasemakers

import (
	"context"
	"sync"
	"time"

	"lockd/api"
	"lockd/lease"
)

const (
	maxCached     = 1 << 16
	maxLookups    = 4096 // at the same time
	lookupTimeout = 3 * time.Second
)

var errNotKnownYet = &api.UnavailableError{
	RetryAfter: 100 * time.Millisecond, Reason: "this node has not yet found out who has made the lease",
}

// Result is what is known of a lease.
type Result struct {
	Name string // "" unless a caller with a JWT has made the lease
	Err  error
}

// Cache looks up makers. It is safe for concurrent use. It may still know the maker of a lease that has ended.
type Cache struct {
	read func(context.Context, lease.ID) (name string, err error)

	mu      sync.Mutex
	names   map[lease.ID]string
	lookups map[lease.ID]*lookup
}

// lookup is shared by the requests for one lease. Its result may be read once done is closed.
type lookup struct {
	done   chan struct{}
	result Result
}

// New returns a Cache that calls read for unknown leases.
//
// It has no Close, because a node that shuts down serves releases to the last. A lookup ends after lookupTimeout.
func New(read func(context.Context, lease.ID) (name string, err error)) *Cache {
	return &Cache{read: read, names: make(map[lease.ID]string), lookups: make(map[lease.ID]*lookup)}
}

// Find returns a result for each lease, in order.
//
// A group without a leader must not delay the renewals in other groups. So once a maker is known, Find waits for the
// others no longer than patience. They get an *api.UnavailableError, and their lookups continue for the retry.
func (c *Cache) Find(ids []lease.ID, patience time.Duration) []Result {
	results := make([]Result, len(ids))
	waiting := c.begin(ids, results)
	if len(waiting) == 0 {
		return results
	}
	completed := make(chan int, len(waiting))
	returned := make(chan struct{})
	var forwarders sync.WaitGroup
	defer forwarders.Wait()
	defer close(returned)
	for i, l := range waiting {
		forwarders.Go(func() {
			select {
			case <-l.done:
				completed <- i
			case <-returned:
			}
		})
	}
	var timeout <-chan time.Time
	if len(waiting) < len(ids) {
		timeout = time.After(patience)
	}
	for range len(waiting) {
		select {
		case i := <-completed:
			if results[i] = waiting[i].result; results[i].Err == nil && timeout == nil {
				timeout = time.After(patience)
			}
		case <-timeout:
			return results
		}
	}
	return results
}

// begin fills in the cached results, and returns the lookups for the others by their index.
func (c *Cache) begin(ids []lease.ID, results []Result) (waiting map[int]*lookup) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, id := range ids {
		if name, isCached := c.names[id]; isCached {
			results[i].Name = name
			continue
		}
		results[i].Err = errNotKnownYet
		l := c.lookups[id]
		if l == nil {
			if len(c.lookups) >= maxLookups {
				continue
			}
			l = &lookup{done: make(chan struct{})}
			c.lookups[id] = l
			go c.run(id, l)
		}
		if waiting == nil {
			waiting = make(map[int]*lookup)
		}
		waiting[i] = l
	}
	return waiting
}

func (c *Cache) run(id lease.ID, l *lookup) {
	defer close(l.done)
	ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
	defer cancel()
	l.result.Name, l.result.Err = c.read(ctx, id)
	if l.result.Err != nil && ctx.Err() != nil {
		l.result.Err = errNotKnownYet
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.lookups, id)
	if l.result.Err != nil {
		return
	}
	for other := range c.names { // an arbitrary one, which is looked up again if it is still in use
		if len(c.names) < maxCached {
			break
		}
		delete(c.names, other)
	}
	c.names[id] = l.result.Name
}
