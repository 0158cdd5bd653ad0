//go:build slow

package e2e

import (
	"context"
	"fmt"
	"sync"
	"time"

	lockclient "lockd/client"
	"lockd/internal/testing/proc"
)

// tokenLoad is the work of several clients with one access token.
type tokenLoad struct {
	*securedCluster
	token string

	mu       sync.Mutex
	accepted map[string]time.Time // when the last request was sent that a node has not refused, by node
	refused  map[string]int       // the refused requests, by node
}

func get(path string) lockclient.Request { return lockclient.Request{Method: "GET", Path: path} }
func post(path string, body any) lockclient.Request {
	return lockclient.Request{Method: "POST", Path: path, Body: body}
}

// send sends a request to a URL of a node.
func (l *tokenLoad) send(n *proc.Node, url string, r lockclient.Request) proc.Response {
	sent := time.Now()
	a := proc.SendAs(context.Background(), l.token, url, r)
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case a.StatusCode == 401:
		l.refused[n.Name]++
	case a.StatusCode != 0 && a.StatusCode < 500 && sent.After(l.accepted[n.Name]):
		l.accepted[n.Name] = sent
	}
	return a
}

// counts returns how many nodes have accepted a request, and how many have refused some.
func (l *tokenLoad) counts() (accepting, refusing int) {
	const some = 20
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, count := range l.refused {
		if count >= some {
			refusing++
		}
	}
	return len(l.accepted), refusing
}

// hammer sends requests of several kinds to all nodes until ctx ends.
func (l *tokenLoad) hammer(ctx context.Context, client int) {
	lock := fmt.Sprint("hammer-", client)
	for i := client; ctx.Err() == nil; i++ {
		n := l.Nodes[i%len(l.Nodes)]
		granted := l.send(n, n.URL, post(acquirePath("jobs", lock), m{"ttl": "10s"}))
		if granted.StatusCode == 200 {
			l.send(n, n.URL, post(releasePath("jobs", lock), m{"lease": granted.StringField("lease")}))
		}
		l.send(n, n.URL, get(lockPath("jobs", lock)))
		l.send(n, n.URL, get("/v1/namespaces"))
		l.send(n, l.consulURLs[n.Name], get("/v1/agent/self"))
		throttle(200 * time.Millisecond)
	}
}

// renew renews a lease at all nodes until one refuses that, and returns when the last
// successful renewal was sent.
func (l *tokenLoad) renew(lease string, ttl time.Duration) (last time.Time) {
	for i := 0; ; i++ {
		n, sent := l.Nodes[i%len(l.Nodes)], time.Now()
		switch a := l.send(n, n.URL, post("/v1/leases/"+lease+"/keepalive", nil)); a.StatusCode {
		case 200:
			last = sent
		case 401:
			return last
		case 404:
			l.t.Errorf("a lease has ended %s after its renewal, with a TTL of %s", time.Since(last), ttl)
			return last
		}
		time.Sleep(ttl / 20)
	}
}
