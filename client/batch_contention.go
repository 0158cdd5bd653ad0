package client

import (
	"sync"

	"lockd/api"
)

// A batch cannot wait. If its lock is held, an acquire is refused there, and joins the lock's queue one round trip
// later. Among many busy locks, each has such a collision now and then. Batches still pay, because a shared request
// costs each call a fraction of one of its own. So a lock is kept out of batches only where they gain nothing: if the
// refused call had hardly any others to share with, or if the lock is refused every time.

const (
	// minSharedBatch is the size from which a batch is worth a collision. Two calls may be a holder and its successor.
	minSharedBatch = 3
	// maxRefusalsInARow is how many refusals in shared batches make a lock count as contended.
	maxRefusalsInARow = 8
	// backoffGrants is how many grants without a wait bring a contended lock back into batches. A few prove little: two
	// callers that take turns wait for less than a millisecond, which a node reports as no wait.
	backoffGrants = 32
	// maxBackoffs bounds the locks whose refusals a client remembers.
	maxBackoffs = 1 << 12
)

// contention decides which locks are tried in batches. The zero value is ready for use.
type contention struct {
	mu       sync.Mutex
	backoffs map[api.LockName]backoff // of the locks that were held at their last try in a batch
}

type backoff struct {
	refusals   int // since the last grant in a batch
	grantsLeft int // until the lock is tried in a batch again
}

func (c *contention) noteRefusalInBatch(name api.LockName, batchSize int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.backoffs == nil || len(c.backoffs) >= maxBackoffs {
		c.backoffs = make(map[api.LockName]backoff)
	}
	b := c.backoffs[name]
	b.refusals++
	if batchSize < minSharedBatch || b.refusals >= maxRefusalsInARow {
		b.grantsLeft = backoffGrants
	}
	c.backoffs[name] = b
}

func (c *contention) noteGrantInBatch(name api.LockName) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.backoffs, name)
}

func (c *contention) noteGrantWithoutWait(name api.LockName) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if b := c.backoffs[name]; b.grantsLeft > 0 {
		b.grantsLeft--
		c.backoffs[name] = b
	}
}

// isContended reports whether a lock stays out of batches.
func (c *contention) isContended(name api.LockName) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.backoffs[name].grantsLeft > 0
}
