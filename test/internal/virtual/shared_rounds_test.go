package virtual

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"lockd/api"
	"lockd/client"
)

// Each renewal in a row that waits for a regular heartbeat takes a whole interval, unless one of the cluster's own
// queries starts a round. A program that renews hundreds of leases so would lose them, so it must have asked for that.
func TestOnlyBackgroundRenewalsWaitForAHeartbeat(t *testing.T) {
	const heartbeat = 100 * time.Millisecond
	inBubble(t, func(t *testing.T) {
		c := newVirtualCluster(t, *seedFlag)
		holder := c.newClient("holder")
		time.Sleep(time.Minute) // the cluster gathers its leaders, and a new one lets no renewal wait
		for _, n := range c.nodes {
			plain := holder.timeRenewals(t, n, nil)
			background := holder.timeRenewals(t, n, http.Header{api.BackgroundHeader: {"true"}})
			if plain > heartbeat/4 || background <= heartbeat/4 || background > heartbeat*5/4 {
				t.Errorf("at %s, a renewal takes %v, and %v in the background", n.name, plain, background)
			}
		}
	})
}

// timeRenewals renews new leases one after the other, a third into their TTL, and returns the mean time of a request.
func (c *virtualClient) timeRenewals(t *testing.T, n *virtualNode, header http.Header) time.Duration {
	const leaseCount = 10
	var leases []string
	for range leaseCount {
		body := requestBody{"namespace": "jobs", "ttl": "12s"}
		status, fields := c.sendForFields(t.Context(), n, http.MethodPost, "/v1/leases", "", body)
		if status/100 != 2 {
			t.Fatalf("create a lease: %d %v", status, fields)
		}
		leases = append(leases, fmt.Sprint(fields["lease"]))
	}
	time.Sleep(4 * time.Second)
	began := time.Now()
	for _, lease := range leases {
		resp, err := c.restClient.SendTo(t.Context(), n.host()+restPort, client.Request{
			Method: http.MethodPost, Path: "/v1/leases/keepalive", Header: header,
			Body: api.KeepaliveRequest{Leases: []string{lease}},
		})
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
	}
	return time.Since(began) / leaseCount
}
