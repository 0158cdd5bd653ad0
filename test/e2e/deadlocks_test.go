//go:build slow

package e2e

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"testing"
	"time"

	"lockd/internal/testing/proc"
)

// Leases that take several locks in the same order wait for each other, but never in a circle:
// no deadlock is reported, also while leaders change. Then three leases really wait for each
// other, and every node says so within 5 s.
func TestDeadlocksAreReported(t *testing.T) {
	parallelUnlessTimed(t)
	seed := newSeed(t)
	random := rand.New(rand.NewPCG(seed, 0))
	namespaces := []string{"red", "green", "blue"}
	c := proc.StartCluster(t, proc.Options{})
	ctx, cancel := context.WithTimeout(t.Context(), max(10*time.Second, *chaosDuration))
	defer cancel()
	var clients sync.WaitGroup
	for i := range 24 {
		clients.Go(func() {
			random := rand.New(rand.NewPCG(seed, uint64(1+i)))
			for n := 0; ctx.Err() == nil; n++ {
				holdInOrder(ctx, random, c.Nodes[(i+n)%len(c.Nodes)].URL, namespaces)
				throttle(20 * time.Millisecond)
			}
		})
	}
	nextCrash := time.Now().Add(5 * time.Second)
	looks, waits := 0, 0
	for nextLook := time.Tick(100 * time.Millisecond); ctx.Err() == nil; <-nextLook {
		v := proc.GetJSON(c.Nodes[looks%len(c.Nodes)].URL, "/v1/waits")
		if found, _ := v.Body["deadlocks"].([]any); len(found) > 0 {
			t.Fatalf("after %d looks, a false deadlock: %v", looks, v.Body)
		}
		if v.StatusCode == http.StatusOK {
			looks++
			waits += len(v.Body["waits"].([]any))
		}
		if time.Now().After(nextCrash) {
			n := c.Nodes[random.IntN(len(c.Nodes))]
			n.Kill()
			n.Start()
			n.AwaitReady(proc.Patience)
			nextCrash = time.Now().Add(20 * time.Second)
		}
	}
	clients.Wait()
	if t.Logf("%d looks saw %d waits", looks, waits); waits < looks {
		t.Error("the clients hardly waited")
	}
	closeCircle(t, c, namespaces)
}

// holdInOrder takes a lock in each namespace under one lease, in the order of the namespaces, and
// keeps them for longer than the time between two searches for deadlocks.
func holdInOrder(ctx context.Context, random *rand.Rand, url string, namespaces []string) {
	created := proc.PostJSON(url, "/v1/leases", m{"owner": "in order", "ttl": "10s", "namespace": namespaces[random.IntN(len(namespaces))]})
	if created.StatusCode != http.StatusCreated {
		return
	}
	secret := created.StringField("lease")
	defer proc.SendRequest(context.WithoutCancel(ctx), http.MethodDelete, url, "/v1/leases/"+secret, nil, "")
	for _, namespace := range namespaces {
		path := fmt.Sprintf("/v1/namespaces/%s/locks/l%d/acquire", namespace, random.IntN(3))
		if got := proc.SendRequest(ctx, http.MethodPost, url, path, m{"lease": secret, "wait": "8s"}, ""); got.StatusCode != http.StatusOK {
			return
		}
	}
	select {
	case <-time.After(time.Duration(random.Int64N(int64(3 * time.Second)))):
	case <-ctx.Done():
	}
}

// closeCircle makes a deadlock, and waits until each node reports it.
func closeCircle(t *testing.T, c *proc.Cluster, namespaces []string) {
	t.Helper()
	url, count := c.Nodes[0].URL, len(namespaces)
	lock := func(i int) string { return "/v1/namespaces/" + namespaces[i%count] + "/locks/circle/acquire" }
	ctx, cancel := context.WithCancel(t.Context())
	var waiters sync.WaitGroup
	defer waiters.Wait()
	defer cancel()
	var secrets []string
	for i, namespace := range namespaces {
		secrets = append(secrets, proc.PostJSON(url, "/v1/leases", m{"owner": namespace, "ttl": "10m", "namespace": namespace}).StringField("lease"))
		proc.PostJSON(url, lock(i), m{"lease": secrets[i]}).RequireStatus(t, http.StatusOK)
	}
	closed := time.Now()
	for i, secret := range secrets {
		waiters.Go(func() {
			proc.SendRequest(ctx, http.MethodPost, url, lock(i+1), m{"lease": secret, "wait": "5m"}, "")
		})
	}
	for _, n := range c.Nodes {
		proc.Eventually(t, promised(5*time.Second), n.Name+" reports the deadlock", func() bool {
			found, _ := proc.GetJSON(n.URL, "/v1/waits").Body["deadlocks"].([]any)
			return len(found) == 1 && len(found[0].([]any)) == count
		})
	}
	if took := time.Since(closed); took > promised(5*time.Second) {
		t.Errorf("the deadlock was reported after %s", took)
	} else {
		t.Logf("all nodes reported the deadlock after %s", took)
	}
}
