//go:build python

package python_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"lockd/api"
	"lockd/internal/testing/proc"
)

// After its first failure, a lease of a group without a leader is retried alone and at other nodes. The other
// lease stays at the node that renews it.
func TestFailingLeaseDelaysNoOther(t *testing.T) {
	t.Parallel()
	var together, healthyAlone, retriesElsewhere atomic.Int64
	newNode := func(isFirst bool) string {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if strings.HasSuffix(r.URL.Path, "/acquire") {
				fmt.Fprintf(w, `{"lease":%q,"token":1,"expires_in_ms":9000}`, strings.Split(r.URL.Path, "/")[3])
				return
			}
			var request api.KeepaliveRequest
			if err := json.NewDecoder(r.Body).Decode(&request); err != nil {
				t.Error(err)
			}
			switch hasHealthy := slices.Contains(request.Leases, "healthy"); {
			case hasHealthy && !isFirst:
				t.Error("the healthy lease has left its node")
			case hasHealthy && len(request.Leases) > 1:
				together.Add(1)
			case hasHealthy:
				healthyAlone.Add(1)
			case !isFirst:
				retriesElsewhere.Add(1)
			}
			var results []string
			for _, lease := range request.Leases {
				results = append(results, map[string]string{
					"healthy": `{"expires_in_ms":6000}`, "down": `{"code":"unavailable"}`,
				}[lease])
			}
			fmt.Fprintf(w, `{"results":[%s]}`, strings.Join(results, ","))
		}))
		t.Cleanup(server.Close)
		return server.URL
	}
	p := startNode(t).startWithAddrs(t, newNode(true)+","+newNode(false), `
client = lockd.Client(ttl=9)
down, healthy = client.lock("down/lock"), client.lock("healthy/lock")
input()
healthy.check()
`)
	proc.Eventually(t, testTimeout, "both leases are renewed apart", func() bool {
		return healthyAlone.Load() > 0 && retriesElsewhere.Load() > 0
	})
	p.proceed()
	p.wantEnd()
	if together.Load() > 1 {
		t.Errorf("%d keepalives had both leases", together.Load())
	}
}

// The lease of a late grant keeps running, so the retry must not wait for the backoff of earlier failures.
func TestLateGrantIsRetriedImmediately(t *testing.T) {
	t.Parallel()
	var acquires atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/acquire") && acquires.Add(1) == 1 {
			time.Sleep(100 * time.Millisecond)
			fmt.Fprint(w, `{"lease":"x","token":1,"expires_in_ms":1}`)
			return
		}
		fmt.Fprint(w, `{"lease":"x","token":1,"expires_in_ms":600000}`)
	}))
	t.Cleanup(server.Close)
	startNode(t).startWithAddrs(t, server.URL, `
lockd._pause_after = lambda failures: 3600
with lockd.Client(ttl=600).lock("jobs/nightly", wait=60) as lock:
    lock.check()
`).wantEnd()
}
