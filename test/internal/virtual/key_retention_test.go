package virtual

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"lockd/sharding"
)

// A steady load uses 70 % of a group's budget for keys. The leader crashes. If its successor restarted the two
// minutes of all keys, none would expire for that long, and the group would refuse acquires.
func TestR37SteadyKeyedLoadSurvivesAFailover(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newConfiguredCluster(t, 1, 3, func(c *sharding.Config) { c.Quotas.GroupBytes = 64 << 10 })
		user, number := c.newClient("user"), 0
		cycle := func(n *virtualNode, seconds int) (refused int) {
			for range seconds {
				time.Sleep(time.Second)
				number++
				l := lockName("jobs", fmt.Sprintf("order-%05d", number))
				a := user.acquireLock(t.Context(), n, l, fmt.Sprint("acquire-", number), requestBody{"owner": "web"})
				if a.StatusCode == http.StatusTooManyRequests {
					refused++
					continue
				}
				body := requestBody{"lease": a.Lease, "token": a.Token}
				key := fmt.Sprint("release-", number)
				user.sendRequest(t.Context(), http.MethodPost, n, l.Path()+"/release", key, body)
			}
			return refused
		}
		if refused := cycle(c.nodes[0], 180); refused > 0 {
			t.Fatalf("set-up: %d acquires were refused without any fault", refused)
		}
		leader, _ := c.awaitLeader("jobs")
		leader.crashProcess(false)
		if refused := cycle(c.otherNodes(leader)[0], 150); refused > 0 {
			t.Errorf("the same load was refused for %d seconds after the failover", refused)
		}
	})
}
