package virtual

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"lockd/api"
	"lockd/sharding"
	"lockd/sharding/routing"
)

// One node has a small budget, and gets no requests of clients. Its groups stop growing, also those that it only
// follows, and the others continue.
func TestMemoryBudgetOfAFollower(t *testing.T) {
	const budget = 200 << 10
	inBubble(t, func(t *testing.T) {
		c := newFiveNodes(t, func(c *sharding.Config) {
			if c.Name == "n1" {
				c.MemoryBytes = budget
			}
		})
		small, asked, user := c.nodes[0], c.nodes[1], c.newClient("user")
		var busy, quiet, elsewhere string // of different groups
		for i := 0; i < 200 && (busy == "" || quiet == "" || elsewhere == ""); i++ {
			namespace := fmt.Sprint("space-", i)
			leader, _ := c.awaitLeader(namespace)
			switch hosts := c.hostsOf(namespace); {
			case !slices.Contains(hosts, small):
				elsewhere = namespace
			case busy == "" && leader != small:
				busy = namespace
			case busy == "":
				time.Sleep(time.Second) // the node may lead all its groups, until the leaders are balanced
			case !slices.Equal(hosts, c.hostsOf(busy)):
				quiet = namespace
			}
		}
		large := requestBody{"ttl": "1m", "metadata": map[string]string{"text": strings.Repeat("x", 1000)}}
		lock := func(namespace string, number int) api.LockName { return lockName(namespace, fmt.Sprint("l", number)) }
		acquire := func(namespace string, number int) response {
			return user.acquireLock(t.Context(), asked, lock(namespace, number), "", large)
		}
		requireRefusal := func(a response) {
			t.Helper()
			expect(t, a, http.StatusTooManyRequests)
			if !strings.Contains(a.Detail, "n1 has reached max-node-bytes") {
				t.Fatalf("the refusal does not name the limit: %v", a)
			}
		}
		var held []response
		for a := acquire(busy, 0); a.StatusCode == 200 && len(held) < 1000; a = acquire(busy, len(held)) {
			held = append(held, a)
			time.Sleep(20 * time.Millisecond)
		}
		requireRefusal(acquire(busy, 2000))
		use := small.service().MemorySample()
		const roomOfOneGroup = budget * 4 / 7 * 3 / 4 // of the part for records, the others keep up to a quarter
		if !use.IsFull || use.Records < roomOfOneGroup || use.Records+use.Events+use.Logs > budget {
			t.Errorf("the node uses %+v", use)
		}
		expect(t, acquire(quiet, 0), 200)
		other := expect(t, acquire(elsewhere, 0), 200)
		requireRefusal(user.acquireLock(t.Context(), asked, lock(busy, 2000), "", requestBody{"lease": other.Lease}))
		expect(t, user.renewLease(t.Context(), asked, held[0].Lease), 200)

		small.crashProcess(false)
		time.Sleep(routing.FullNoticeLifetime + time.Second)
		for range 20 { // a node that is down limits nothing, and returns with more than its budget
			held = append(held, expect(t, acquire(busy, len(held)), 200))
		}
		small.startProcess()
		c.awaitReady(10 * time.Second)
		time.Sleep(routing.FullNoticeLifetime)
		requireRefusal(acquire(busy, 2000))

		for i, a := range held {
			expect(t, user.releaseLock(t.Context(), asked, lock(busy, i), a.Lease, a.Token), 200)
		}
		time.Sleep(routing.FullNoticeLifetime / 2) // the node withdraws its notice before it expires
		for i := range 30 {
			expect(t, acquire(busy, i), 200)
		}
	})
}
