//go:build soak

package virtual

import (
	"context"
	"fmt"
	"net/http"
	"testing"
	"time"
)

// Overlapping requests under one key keep their place for any time, also as a queued Prepare, and under a lease of
// another group (R13).
func TestPlaceOutlivesAnHour(t *testing.T) {
	on(t, 1, func(t *testing.T, c *virtualCluster) {
		client, n := c.newClient("client"), c.nodes[0]
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		post := func(path, key string, body requestBody) response {
			return client.sendRequest(ctx, http.MethodPost, n, path, key, body)
		}
		groupOf := func(namespace string) uint64 {
			location, err := n.currentProcess().clusterNode.LocateNamespace(ctx, namespace)
			if err != nil {
				t.Fatal(err)
			}
			return location.Group
		}
		held := expect(t, client.acquireLock(ctx, n, nightly, "", requestBody{"ttl": "3h"}), 200)
		far := "zone"
		for i := 0; groupOf(far) == groupOf(nightly.Namespace); i++ {
			far = fmt.Sprint("zone", i)
		}
		newLease := func() string {
			return expect(t, post("/v1/leases", "", requestBody{"ttl": "3h", "namespace": far}), 201).Lease
		}
		locks := []requestBody{{"namespace": nightly.Namespace, "lock": nightly.Lock}, {"namespace": far, "lock": "x"}}
		waiters := []struct {
			key, path string
			body      requestBody
		}{
			{"multi-lock", "/v1/multilock/acquire", requestBody{"lease": newLease(), "locks": locks, "wait": "5m"}},
			{"remote lease", nightly.Path() + "/acquire", requestBody{"lease": newLease(), "wait": "5m"}},
			{"one-shot", nightly.Path() + "/acquire", requestBody{"wait": "5m"}},
		}
		type grant struct{ key, lease string }
		granted := make(chan grant, 100)
		for range 22 {
			for _, w := range waiters {
				go func() {
					if r := post(w.path, w.key, w.body); r.StatusCode == http.StatusOK {
						granted <- grant{w.key, r.Lease}
					}
				}()
				time.Sleep(time.Minute) // virtual time
			}
		}
		last := grant{lease: held.Lease}
		for _, w := range waiters {
			expect(t, client.sendRequest(ctx, http.MethodDelete, n, "/v1/leases/"+last.lease, "", nil), 200)
			next := <-granted
			for next == last { // an overlapping request of the previous holder
				next = <-granted
			}
			if last = next; next.key != w.key {
				t.Fatalf("after 64 minutes, %q is served before %q", next.key, w.key)
			}
		}
	})
}
