//go:build python

package python_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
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

// A new connection costs a handshake, which is what an overloaded node can least afford.
func TestSlowResponseCostsNoConnection(t *testing.T) {
	t.Parallel()
	for name, isAnswered := range map[string]bool{"slow": true, "dead": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var mu sync.Mutex
			var connections []string // of the keepalives
			hasMovedOn := make(chan struct{})
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if _, err := io.Copy(io.Discard, r.Body); err != nil {
					return
				}
				if !strings.HasSuffix(r.URL.Path, "/keepalive") {
					fmt.Fprint(w, `{"lease":"x","token":1,"expires_in_ms":600000}`)
					return
				}
				mu.Lock()
				connections = append(connections, r.RemoteAddr)
				isOnFirst := r.RemoteAddr == connections[0]
				mu.Unlock()
				if isOnFirst {
					select {
					case <-hasMovedOn:
					case <-r.Context().Done():
					}
				}
				fmt.Fprint(w, `{"results":[{"expires_in_ms":600000}]}`)
			}))
			t.Cleanup(server.Close)
			p := startNode(t).startWithAddrs(t, server.URL, `
import queue, select
client = lockd.Client(ttl=600)
lock, loop = client.lock("jobs/nightly"), client._current_engine().runtime.renewals
def renew(timeout):
    answers, message = queue.SimpleQueue(), lockd._Message("/v1/leases/keepalive", {}, is_from_holder=True)
    request = lockd._Request(client, loop, message, client._nodes[0], timeout, lambda _, answer: answers.put(answer))
    loop.submit(request.send)
    return type(answers.get()).__name__
warm = loop.connections.idle[0].sock
say(renew(1))
if input():
    select.select([warm], [], [])
say(renew(60), renew(60))
`)
			p.want("LockdError")
			if isAnswered {
				close(hasMovedOn)
				fmt.Fprint(p.input, "answered")
			}
			p.proceed()
			p.want("dict dict")
			p.wantEnd()
			mu.Lock()
			defer mu.Unlock()
			if isReused := connections[1] == connections[0]; isReused != isAnswered || connections[2] != connections[1] {
				t.Errorf("the keepalives came from %v", connections)
			}
		})
	}
}

// When a NAT loses its state, all connections die together.
func TestCopyOfAKeepaliveAvoidsDeadConnections(t *testing.T) {
	t.Parallel()
	var hasDied atomic.Bool
	var old sync.Map // the addresses of the connections that die
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, err := io.Copy(io.Discard, r.Body); err != nil {
			return
		}
		if !hasDied.Load() {
			old.Store(r.RemoteAddr, true)
		} else if _, isOld := old.Load(r.RemoteAddr); isOld {
			<-r.Context().Done()
		}
		fmt.Fprint(w, `{"lease":"x","token":1,"expires_in_ms":600000}`)
	}))
	t.Cleanup(server.Close)
	p := startNode(t).startWithAddrs(t, server.URL, `
import queue
client = lockd.Client(ttl=600)
lock, loop = client.lock("jobs/nightly"), client._current_engine().runtime.renewals
def renew(is_from_holder):
    answers, message = queue.SimpleQueue(), lockd._Message("/v1/leases/keepalive", {}, is_from_holder=is_from_holder)
    request = lockd._HedgedRequest(client, loop, message, lockd._HEDGE_DELAY, 10, lambda _, answer: answers.put(answer))
    loop.submit(lambda: request.send(client._nodes[0]))
    return type(answers.get()).__name__
say(renew(False))  # leaves the holder's connection alone, and opens a second
input()
say(renew(True))
input()
`)
	p.want("dict")
	hasDied.Store(true)
	p.proceed()
	p.want("dict")
	hasDied.Store(false)
	p.proceed()
	p.wantEnd()
}

// A full proxy leaves new connections in its backlog, and keeps serving the old ones.
func TestSilentNewConnectionCondemnsNoOther(t *testing.T) {
	t.Parallel()
	var first atomic.Value // the address of the only connection that is served
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, err := io.Copy(io.Discard, r.Body); err != nil {
			return
		}
		if first.CompareAndSwap(nil, r.RemoteAddr); first.Load() != r.RemoteAddr {
			<-r.Context().Done()
		}
		fmt.Fprint(w, `{"lease":"x","token":1,"expires_in_ms":600000}`)
	}))
	t.Cleanup(server.Close)
	p := startNode(t).startWithAddrs(t, server.URL, `
import queue
client = lockd.Client(ttl=600)
lock, loop = client.lock("jobs/nightly"), client._current_engine().runtime.renewals
answers, node = queue.SimpleQueue(), client._nodes[0]
message = lockd._Message("/v1/leases/keepalive", {}, is_from_holder=True)
put = lambda _, answer: answers.put(type(answer).__name__)
[served] = loop.connections.idle

# After too many gateway errors, a request avoids the served connection and opens a new one, which stays silent.
for _ in range(3):
    served.gateway_errors = lockd._MAX_GATEWAY_ERRORS
    loop.submit(lockd._Request(client, loop, message, node, 0.1, put).send)
    say("on a new connection: " + answers.get())
say("at most two connections: %s" % (len(loop.connections.all) <= 2))

# The served connection must still be there when a hedged request falls back to it.
loop.connections.close_idle(client, False)  # as after the timeout of a waiter
served.gateway_errors = lockd._MAX_GATEWAY_ERRORS
loop.submit(lambda: lockd._HedgedRequest(client, loop, message, lockd._HEDGE_DELAY, 20, put).send(node))
say("hedged: " + answers.get())

# The keepalive that changes a grant's TTL must get through too.
engine, end = client._current_engine(), lock._grant._valid_until
engine.loop.submit(lambda: engine.shortener.shorten(lock._grant, lambda: answers.put(lock._grant._valid_until > end)))
say("renewed: %s" % answers.get())
`)
	for range 3 {
		p.want("on a new connection: LockdError")
	}
	p.want("at most two connections: True")
	p.want("hedged: dict") // a decoded response, and no error
	p.want("renewed: True")
	p.wantEnd()
}
