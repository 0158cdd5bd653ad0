package client

import (
	"fmt"
	"log"
	"time"
)

const (
	// outageDelay is how long a call fails before the client warns. An election is over sooner.
	outageDelay = 5 * time.Second
	// outageInterval is the least time between two such warnings of a client.
	outageInterval = 30 * time.Second
)

func (c *Client) warn(text string) {
	if c.ObserveWarning != nil {
		c.ObserveWarning(text)
		return
	}
	log.Print("lockd: warning: ", text)
}

// warnOfOutage reports a call that has been failing since a time. Otherwise a wrong address would look like a lock that
// is never free.
func (c *Client) warnOfOutage(since time.Duration, action string, failures error) {
	now, next := c.clock(), c.nextOutageWarning.Load()
	isDue := now-since >= outageDelay && int64(now) >= next
	if !isDue || !c.nextOutageWarning.CompareAndSwap(next, int64(now+outageInterval)) {
		return
	}
	c.warn(fmt.Sprintf("still trying to %s: no node has served the request: %v", action, failures))
}
