package virtual

import (
	"fmt"
	"net/http"
	"testing"
	"time"
)

// A caller renews leases one after the other, a third into their TTL. Each renewal that waits for a regular heartbeat
// then takes a whole interval, unless one of the cluster's own queries starts a round.
func TestOnlyBackgroundRenewalsWaitForAHeartbeat(t *testing.T) {
	const leaseCount, heartbeat = 10, 100 * time.Millisecond
	inBubble(t, func(t *testing.T) {
		c := newVirtualCluster(t, *seedFlag)
		client := c.newClient("holder")
		post := func(n *virtualNode, path string, body requestBody) map[string]any {
			status, fields := client.sendForFields(t.Context(), n, http.MethodPost, path, "", body)
			if status/100 != 2 {
				t.Fatalf("%s: %d %v", path, status, fields)
			}
			return fields
		}
		timeRenewals := func(renew func(lease string)) time.Duration {
			var leases []string
			for range leaseCount {
				created := post(c.nodes[0], "/v1/leases", requestBody{"namespace": "jobs", "ttl": "12s"})
				leases = append(leases, fmt.Sprint(created["lease"]))
			}
			time.Sleep(4 * time.Second)
			began := time.Now()
			for _, lease := range leases {
				renew(lease)
			}
			return time.Since(began) / leaseCount
		}
		time.Sleep(time.Minute) // the cluster spreads its leaders, and a new one lets no renewal wait
		for _, n := range c.nodes {
			single := timeRenewals(func(lease string) { post(n, "/v1/leases/"+lease+"/keepalive", requestBody{}) })
			background := timeRenewals(func(lease string) {
				post(n, "/v1/leases/keepalive", requestBody{"leases": []string{lease}})
			})
			if single > heartbeat/4 || background <= heartbeat/4 || background > heartbeat*5/4 {
				t.Errorf("at %s, a renewal takes %v, and %v in the background", n.name, single, background)
			}
		}
	})
}
