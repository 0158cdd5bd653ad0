//go:build slow

package e2e

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"lockd/internal/testing/proc"
)

// strangers keep idle connections to an address open until the end of the test. For each
// that the node closes, they open another one, up to a hundred per second.
func strangers(t *testing.T, addr string, count int) {
	ctx, cancel := context.WithCancel(t.Context())
	var open sync.WaitGroup
	places := make(chan struct{}, count)
	connect := func() bool {
		select {
		case places <- struct{}{}:
		case <-ctx.Done():
			return false
		}
		conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", addr)
		if err != nil { // refused for now, or the end of the test
			<-places
			return true
		}
		unhook := context.AfterFunc(ctx, func() { conn.Close() })
		open.Go(func() {
			io.Copy(io.Discard, conn)
			unhook()
			conn.Close()
			<-places
		})
		return true
	}
	for range count {
		connect()
	}
	open.Go(func() {
		pace := time.NewTicker(10 * time.Millisecond)
		defer pace.Stop()
		for connect() {
			<-pace.C
		}
	})
	t.Cleanup(func() { cancel(); open.Wait() })
}

// Nodes that may open only 256 files take snapshots and serve their clients, while strangers
// have 1,000 idle connections to each port of one of them. Then a caller fills a group with
// leases: all others keep their locks and can give them back.
func TestExhaustion(t *testing.T) {
	t.Parallel()
	consul := proc.FreeAddress(t)
	c := proc.StartCluster(t, proc.Options{
		MaxOpenFiles: 256,
		NodeArgs:     []string{"--groups", "1", "--snapshot-after", "1MiB", "--max-group-bytes", "2MiB"},
		ArgsFor: func(name string) []string {
			if name == "n1" {
				return []string{"--consul-listen", consul}
			}
			return nil
		},
	})
	crowded := c.Nodes[0]
	for _, addr := range []string{strings.TrimPrefix(crowded.URL, "http://"), crowded.PeerAddr(), consul} {
		strangers(t, addr, 1000)
	}
	// With a key, the HTTP client repeats a request if the node has closed the connection.
	send := func(method, url, path string, body any) proc.Response {
		ctx, cancel := context.WithTimeout(t.Context(), proc.Patience)
		defer cancel()
		return proc.SendRequest(ctx, method, url, path, body, rand.Text())
	}
	held := send("POST", crowded.URL, acquirePath("jobs", "held"), m{"ttl": "10m"}).RequireStatus(t, 200)
	session := send("PUT", "http://"+consul, "/v1/session/create", m{"TTL": "24h"}).RequireStatus(t, 200)

	metadata := m{"text": strings.Repeat("x", 4000)}
	inParallel := func(do func(client int)) {
		var clients sync.WaitGroup
		for i := range 8 {
			clients.Go(func() { do(i) })
		}
		clients.Wait()
	}
	before := len(crowded.OutputLines("snapshot taken"))
	inParallel(func(client int) {
		for i := 0; !t.Failed() && (i < 50 || len(crowded.OutputLines("snapshot taken")) < before+2); i++ {
			lock := fmt.Sprint("lock-", client)
			a := send("POST", crowded.URL, acquirePath("jobs", lock), m{"metadata": metadata})
			r := send("POST", crowded.URL, releasePath("jobs", lock), m{"lease": a.StringField("lease")})
			if a.StatusCode != 200 || r.StatusCode != 200 {
				t.Errorf("%s: %+v, %+v", lock, a, r)
			}
		}
	})

	// A namespace with over half of the group would be stopped earlier, at the nodes' next sample.
	namespaces := []string{"jobs", "builds", "reports"}
	leases := make([]string, 8)
	inParallel(func(client int) {
		for i := 0; ; i++ {
			namespace := namespaces[i%len(namespaces)]
			a := send("POST", crowded.URL, "/v1/leases", m{"namespace": namespace, "ttl": "10m", "metadata": metadata})
			if a.StatusCode != 201 {
				if a.ProblemCode != "quota_exceeded" || a.StringField("quota") != "group_bytes" || a.Header.Get("Retry-After") == "" {
					t.Errorf("a lease too many: %+v", a)
				}
				return
			}
			leases[client] = a.StringField("lease")
		}
	})
	send("POST", crowded.URL, acquirePath("jobs", "new"), nil).RequireStatus(t, 429)
	// Consul's namespace is small, and grows until it has used its share of the reserve.
	var extraSessions []string
	created := send("PUT", "http://"+consul, "/v1/session/create", m{"TTL": "24h"}).RequireStatus(t, 200)
	for created.StatusCode == 200 && len(extraSessions) < 100 {
		extraSessions = append(extraSessions, created.StringField("ID"))
		created = send("PUT", "http://"+consul, "/v1/session/create", m{"TTL": "24h"})
	}
	created.RequireStatus(t, 500)
	for _, id := range extraSessions {
		send("PUT", "http://"+consul, "/v1/session/destroy/"+id, nil).RequireStatus(t, 200)
	}
	send("PUT", "http://"+consul, "/v1/session/renew/"+session.StringField("ID"), nil).RequireStatus(t, 200)
	send("POST", crowded.URL, "/v1/leases/"+held.StringField("lease")+"/keepalive", nil).RequireStatus(t, 200)
	send("POST", crowded.URL, releasePath("jobs", "held"), m{"lease": held.StringField("lease")}).RequireStatus(t, 200)
	for _, lease := range leases {
		send("DELETE", crowded.URL, "/v1/leases/"+lease, nil).RequireStatus(t, 200)
	}
	send("POST", crowded.URL, acquirePath("jobs", "new"), nil).RequireStatus(t, 200)
	if size := metric(t, c.AwaitLeader(crowded.URL, "jobs").URL, "lockd_group_state_bytes"); size < 1<<20 || size > 2<<20 {
		t.Errorf("the group has %v bytes", size)
	}
}

// However many clients wait at a node, the holder can renew its lease and release its lock there.
func TestWaitsLeaveConnectionsToHolders(t *testing.T) {
	t.Parallel()
	n := proc.StartCluster(t, proc.Options{MaxOpenFiles: 256}).Nodes[0]
	held := proc.PostJSON(n.URL, acquirePath("jobs", "held"), m{"ttl": "10m"}).RequireStatus(t, 200)
	ctx, cancel := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer cancel()
	const count = 200
	refusals := make(chan proc.Response, count)
	for range count {
		clients.Go(func() {
			refusals <- proc.SendRequest(ctx, "POST", n.URL, acquirePath("jobs", "held"), m{"wait": "5m"}, "")
		})
	}
	for r := <-refusals; r.ProblemCode != "unavailable"; r = <-refusals {
		if r.Err == nil { // else the node had no connection for a moment
			t.Fatalf("a wait too many: %+v", r)
		}
	}
	answers := func(path string, body m, key string) {
		proc.Eventually(t, proc.Patience, path, func() bool {
			r := proc.SendRequest(ctx, "POST", n.URL, path, body, key)
			if r.StatusCode != 200 {
				t.Logf("%s: status %d, code %q, error %v", path, r.StatusCode, r.ProblemCode, r.Err)
			}
			return r.StatusCode == 200
		})
	}
	answers("/v1/leases/"+held.StringField("lease")+"/keepalive", m{}, "")
	// Without a key, the retry of a release whose response was lost would find no lease.
	answers(releasePath("jobs", "held"), m{"lease": held.StringField("lease")}, "release")
}
