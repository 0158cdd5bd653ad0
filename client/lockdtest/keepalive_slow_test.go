//go:build slow

package lockdtest_test

import (
	"sync/atomic"
	"testing"
	"time"

	"lockd/client"
	"lockd/client/lockdtest"
)

// One client keeps many locks for longer than their TTL, with one keepalive for all of them.
func TestLocksAreKept(t *testing.T) {
	t.Parallel()
	const ttl = 6 * time.Second
	c := lockdtest.Start(t).Client()
	c.TTL = ttl
	var keepalives atomic.Int32
	c.ObserveCall = func(call client.Call) {
		if call.Path == "/v1/leases/keepalive" && call.Err == nil {
			keepalives.Add(1)
		}
	}
	start := time.Now()
	var locks []*client.Lock
	for _, name := range []string{"kept/a", "kept/b", "kept/c", "kept/d"} {
		locks = append(locks, mustLock(t, c, client.Exclusive(name)))
	}
	time.Sleep(ttl * 5 / 4)
	// A keepalive is never early, so a slow machine only sends fewer.
	if n, most := int(keepalives.Load()), int(time.Since(start)*3/ttl)+1; n > most {
		t.Errorf("%d keepalives, want at most %d", n, most)
	}
	for _, l := range locks {
		if err := l.Unlock(); err != nil {
			t.Error(err)
		}
	}
}
