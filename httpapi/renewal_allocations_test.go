// The race detector has sync.Pool drop values at random, which changes the counts.

//go:build !race

package httpapi

import (
	"net/http"
	"testing"
)

func TestRenewalByGrantAllocatesLittleMoreThanByLease(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		handler := f.server.Handler()
		allocations := func(path, body string) float64 {
			return testing.AllocsPerRun(500, func() {
				w := &deadWriter{header: http.Header{}}
				handler.ServeHTTP(w, localRequest("POST", path, body))
				if w.status != http.StatusOK {
					t.Fatalf("%s: status %d", path, w.status)
				}
			})
		}
		grant := f.call("POST", acquirePath, `{"ttl":"5m","owner":"worker"}`)
		byLease := allocations("/v1/leases/keepalive", `{"leases":["`+grant.header.Get("Lockd-Lease")+`"]}`)
		for _, path := range []string{nightlyPath + "/keepalive", multiKeepalive} {
			byGrant := allocations(path, grant.text)
			t.Logf("%s: %.0f allocations by grant, %.0f by lease", path, byGrant, byLease)
			if byGrant > 1.2*byLease {
				t.Errorf("%s: want at most 1.2 times the allocations of a renewal by lease", path)
			}
		}
	})
}
