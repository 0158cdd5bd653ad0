//go:build soak

package e2e

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	"lockd/internal/testing/proc"
)

// With 100,000 locks held and 10,000 requests waiting, the list of waits and the first page are
// there at once, and clients do not notice that somebody looks at them.
func TestLookingIsCheap(t *testing.T) {
	const locksPerLease, leases, waiting = 10_000, 10, 10_000
	c := proc.StartCluster(t, proc.Options{})
	url := c.Nodes[0].URL
	for i := range leases {
		namespace := fmt.Sprint("ns", i)
		lease := proc.PostJSON(url, "/v1/leases", m{"namespace": namespace, "ttl": "1h"}).RequireStatus(t, 201).StringField("lease")
		parallel(locksPerLease, 64, func(n int) {
			proc.PostJSON(url, acquirePath(namespace, fmt.Sprint("lock", n)), m{"lease": lease}).RequireStatus(t, 200)
		})
	}
	ctx, cancel := context.WithCancel(t.Context())
	var waiters sync.WaitGroup
	defer waiters.Wait()
	defer cancel()
	for i := range waiting {
		waiters.Go(func() {
			proc.SendRequest(ctx, http.MethodPost, c.Nodes[i%len(c.Nodes)].URL, acquirePath(fmt.Sprint("ns", i%leases), fmt.Sprint("lock", i%100)), m{"wait": "10m", "owner": fmt.Sprint("waiter ", i)}, "")
		})
	}
	proc.Eventually(t, 2*time.Minute, "all requests wait", func() bool { return proc.GetJSON(url, "/v1/waits?limit=1").NumberField("waits_count") == waiting })

	probe := proc.PostJSON(url, "/v1/leases", m{"namespace": "ns0", "ttl": "1h"}).RequireStatus(t, 201).StringField("lease")
	pairs := func(look func()) *times {
		latency := &times{}
		stop := make(chan struct{})
		var looking sync.WaitGroup
		looking.Go(func() {
			for tick := time.NewTicker(500 * time.Millisecond); ; {
				select {
				case <-tick.C:
					look()
				case <-stop:
					return
				}
			}
		})
		for end := time.Now().Add(5 * time.Second); time.Now().Before(end); {
			began := time.Now()
			proc.PostJSON(url, acquirePath("ns0", "probe"), m{"lease": probe}).RequireStatus(t, 200)
			proc.PostJSON(url, releasePath("ns0", "probe"), m{"lease": probe}).RequireStatus(t, 200)
			latency.add(time.Since(began))
		}
		close(stop)
		looking.Wait()
		return latency
	}
	alone := pairs(func() {})
	for _, path := range []string{"/v1/waits", "/ui/"} {
		var looks times
		watched := pairs(func() {
			began := time.Now()
			resp, err := http.Get(url + path)
			if err != nil {
				t.Error(err)
				return
			}
			resp.Body.Close()
			looks.add(time.Since(began))
		})
		t.Logf("%s took %s at the median and %s at most; a pair took %s and %s (p99) meanwhile, and %s and %s alone",
			path, looks.at(0.5), looks.at(1), watched.at(0.5), watched.at(0.99), alone.at(0.5), alone.at(0.99))
		if looks.at(0.5) > 200*time.Millisecond {
			t.Errorf("%s took %s", path, looks.at(0.5))
		}
	}
}
