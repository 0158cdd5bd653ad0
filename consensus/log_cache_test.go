package consensus

import (
	"testing"
	"time"
)

func TestLimitLogCache(t *testing.T) {
	const limit = 200
	c := newLiveCluster(t, 1)
	c.proposeMany(0, 50)
	g := c.leader(0)
	cachedBytes := func() uint64 {
		bytes := make(chan uint64)
		g.PostTask(func(time.Duration) { bytes <- g.replica.log.cachedBytes })
		return <-bytes
	}
	if got := cachedBytes(); got <= limit {
		t.Fatalf("only %d bytes are cached: the test exercises nothing", got)
	}
	g.LimitLogCache(limit)
	if got := cachedBytes(); got > limit {
		t.Errorf("%d bytes are cached", got)
	}
	for range 50 {
		c.mustPropose(0, "entry")
	}
	if got := cachedBytes(); got > limit {
		t.Errorf("%d bytes are cached after further entries", got)
	}
}
