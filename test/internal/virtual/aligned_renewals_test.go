package virtual

import (
	"fmt"
	"testing"
	"time"

	"lockd/client"
)

// Holders that began at different moments come to renew together. What one has left when it renews is the outage that
// it survives, and the shorter promises must not reduce that.
func TestRenewalsFallDueTogetherAndCostNoTime(t *testing.T) {
	const (
		holderCount = 8
		ttl         = 40 * time.Second
		// Two thirds of the TTL, less the margin for clocks, and the wait for a heartbeat.
		leastLeft = ttl*2/3 - ttl/50 - 100*time.Millisecond - 200*time.Millisecond
	)
	inBubble(t, func(t *testing.T) {
		c := newVirtualCluster(t, *seedFlag)
		time.Sleep(time.Minute) // the leaders settle
		var locks []*client.Lock
		for i := range holderCount {
			name := fmt.Sprint("holder", i)
			options := client.Options{TTL: ttl}
			lock, err := c.newClient(name).restClient.LockWith(t.Context(), options, client.Exclusive("jobs/"+name))
			if err != nil {
				t.Fatal(err)
			}
			defer lock.Unlock()
			locks = append(locks, lock)
			time.Sleep(time.Second / holderCount)
		}
		for end := time.Now().Add(2 * ttl); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
			for i, lock := range locks {
				if left := lock.Remaining(); left < leastLeft {
					t.Fatalf("holder %d has only %v left", i, left)
				}
			}
		}
		// The step is a second at this TTL, so all deadlines are at the same fraction of one.
		for i, lock := range locks {
			apart := lock.Remaining() - locks[0].Remaining()
			if (apart - apart.Round(time.Second)).Abs() > 50*time.Millisecond {
				t.Errorf("the deadline of holder %d is %v from that of the first", i, apart)
			}
		}
	})
}
