package virtual

import (
	"net/http"
	"slices"
	"testing"
	"time"

	"lockd/api"
)

// A job with a minimum hold ends in each way, and the leader of its first lock then crashes. Late hosts must stay out
// of all its locks until the hold is over, and not for much longer (R52).
func TestR52HoldOutlastsItsJobAndItsLeader(t *testing.T) {
	const hold = 20 * time.Second
	const maxLateness = hold/2 + 10*time.Second // the last checkpoint, and the election
	on(t, 3, func(t *testing.T, c *virtualCluster) {
		ctx, client, began := t.Context(), c.newClient("client"), time.Now()
		leader, _ := c.awaitLeader(namespaces[0])
		n := c.otherNodes(leader)[0]
		send := func(method, path string, body any) response {
			t.Helper()
			return expect(t, client.sendRequest(ctx, method, n, path, "", body), http.StatusOK)
		}
		startJob := func(name string) (locks []api.LockName, lease string) {
			var wanted []requestBody
			for _, namespace := range namespaces {
				locks = append(locks, lockName(namespace, name))
				wanted = append(wanted, requestBody{"namespace": namespace, "lock": name})
			}
			body := requestBody{"locks": wanted, "ttl": "2s", "hold": hold.String()}
			return locks, send(http.MethodPost, "/v1/multilock/acquire", body).Lease
		}

		released, lease := startJob("released")
		send(http.MethodPost, "/v1/multilock/release", requestBody{"lease": lease})
		revoked, lease := startJob("revoked")
		send(http.MethodDelete, "/v1/leases/"+lease, nil)
		died, _ := startJob("died")
		opened, lease := startJob("opened")
		send(http.MethodPost, "/v1/multilock/release", requestBody{"lease": lease, "lock_delay": "0s"})
		for _, l := range opened {
			expect(t, client.acquireLock(ctx, n, l, "", nil), http.StatusOK)
		}

		leader.crashProcess(true)
		closed := make(map[api.LockName]bool)
		for _, l := range slices.Concat(released, revoked, died) {
			closed[l] = true
		}
		for ; len(closed) > 0; time.Sleep(2 * time.Second) {
			if time.Since(began) > hold+maxLateness {
				t.Fatalf("%v are still closed after %v", closed, time.Since(began))
			}
			for l := range closed {
				a := client.acquireLock(ctx, n, l, "", nil)
				if a.StatusCode != http.StatusOK {
					continue
				}
				if after := a.ReceivedAt.Sub(began); after < hold {
					t.Errorf("%v is granted after %v", l, after)
				}
				delete(closed, l)
			}
		}
	})
}
