package e2e

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"lockd/internal/testing/proc"
	"lockd/internal/testing/soak"
)

type m = map[string]any

func acquirePath(ns, lock string) string {
	return "/v1/namespaces/" + ns + "/locks/" + lock + "/acquire"
}
func releasePath(ns, lock string) string {
	return "/v1/namespaces/" + ns + "/locks/" + lock + "/release"
}
func lockPath(ns, lock string) string { return "/v1/namespaces/" + ns + "/locks/" + lock }

func holders(a proc.Response) (tokens []int64) {
	list, _ := a.Body["holders"].([]any)
	for _, h := range list {
		tokens = append(tokens, int64(h.(m)["token"].(float64)))
	}
	return tokens
}

func TestOneNodeKeepsALockThroughKill(t *testing.T) {
	parallelUnlessTimed(t)
	c := proc.StartCluster(t, proc.Options{NodeCount: 1})
	n := c.Nodes[0]
	got := proc.PostJSON(n.URL, acquirePath("jobs", "nightly"), m{"ttl": "10m", "owner": "me"}).RequireStatus(t, 200)
	n.Kill()
	n.Start()
	n.AwaitReady(proc.Patience)
	now := proc.GetJSON(n.URL, lockPath("jobs", "nightly")).RequireStatus(t, 200)
	if h := holders(now); len(h) != 1 || h[0] != got.NumberField("token") {
		t.Fatalf("after the restart the lock is %v, token was %d", now.Body, got.NumberField("token"))
	}
	proc.PostJSON(n.URL, acquirePath("jobs", "nightly"), m{}).RequireStatus(t, 409)
	proc.PostJSON(n.URL, releasePath("jobs", "nightly"), m{"lease": got.StringField("lease")}).RequireStatus(t, 200)
	next := proc.PostJSON(n.URL, acquirePath("jobs", "nightly"), m{}).RequireStatus(t, 200)
	if next.NumberField("token") <= got.NumberField("token") {
		t.Fatalf("token %d after %d", next.NumberField("token"), got.NumberField("token"))
	}
}

// Acquire, release, keepalive and expiry must work through every node of three, while
// each node is killed in turn.
func TestThreeNodesWhileAnyOneDies(t *testing.T) {
	parallelUnlessTimed(t)
	c := proc.StartCluster(t, proc.Options{})
	keep := proc.PostJSON(c.Nodes[0].URL, "/v1/leases", m{"namespace": "jobs", "ttl": "10m"}).RequireStatus(t, 201)
	held := proc.PostJSON(c.Nodes[1].URL, acquirePath("jobs", "nightly"), m{"lease": keep.StringField("lease")}).RequireStatus(t, 200)
	for _, dead := range c.Nodes {
		alive := c.OtherNodes(dead)
		dead.Kill()
		retry(t, func() proc.Response {
			return proc.PostJSON(alive[0].URL, "/v1/leases/"+keep.StringField("lease")+"/keepalive", nil)
		})
		a := retry(t, func() proc.Response { return proc.GetJSON(alive[1].URL, lockPath("jobs", "nightly")) })
		if h := holders(a); len(h) != 1 || h[0] != held.NumberField("token") {
			t.Fatalf("while %s was dead: %v", dead.Name, a.Body)
		}
		dead.Start()
		dead.AwaitReady(proc.Patience)
	}
	began := time.Now()
	short := proc.PostJSON(c.Nodes[2].URL, acquirePath("jobs", "short"), m{"ttl": "1s"}).RequireStatus(t, 200)
	next := proc.PostJSON(c.Nodes[0].URL, acquirePath("jobs", "short"), m{"wait": "1m"}).RequireStatus(t, 200)
	if waited := time.Since(began); waited < time.Second || waited > promised(3*time.Second) {
		t.Errorf("a lease of 1s ended after %s", waited)
	}
	if next.NumberField("token") <= short.NumberField("token") {
		t.Errorf("token %d after %d", next.NumberField("token"), short.NumberField("token"))
	}
}

// retry repeats a request until the response is not an error of the server.
func retry(t *testing.T, request func() proc.Response) proc.Response {
	t.Helper()
	var a proc.Response
	proc.Eventually(t, proc.Patience, "an answer that is not 5xx", func() bool {
		a = request()
		return a.Err == nil && a.StatusCode < 500
	})
	return a.RequireStatus(t, 200)
}

// load runs clients that acquire and release locks, and records all acknowledged grants.
type load struct {
	t      *testing.T
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu     sync.Mutex
	tokens map[string]int64 // the last token of each lock
	held   map[string]int64 // granted and deliberately not released
	leases map[string]string
	grants int
	errors map[string]int
}

func startLoad(t *testing.T, c *proc.Cluster, clients int) *load {
	ctx, cancel := context.WithCancel(context.Background())
	l := &load{t: t, cancel: cancel, tokens: map[string]int64{}, held: map[string]int64{}, leases: map[string]string{}, errors: map[string]int{}}
	for i := range clients {
		l.wg.Go(func() { l.run(ctx, c.NodeURLs(), i) })
	}
	t.Cleanup(func() { cancel(); l.wg.Wait() })
	return l
}

func (l *load) run(ctx context.Context, urls []string, client int) {
	ns := fmt.Sprint("load-", client)
	next := client // index of the next node
	request := func(path string, body m) proc.Response {
		next++
		throttle(25 * time.Millisecond)
		return proc.SendRequest(ctx, "POST", urls[next%len(urls)], path, body, "")
	}
	for i := 0; ctx.Err() == nil; i++ {
		keep := i%5 == 4
		name := fmt.Sprint("lock-", i%20)
		if keep {
			name = fmt.Sprint("keep-", i)
		}
		a := request(acquirePath(ns, name), m{"ttl": "10m"})
		l.count(a)
		if a.StatusCode != 200 {
			continue
		}
		l.granted(ns+"/"+name, a)
		if keep {
			continue
		}
		// A repeated release gets 404 if the first one succeeded and its response was
		// lost.
		for ctx.Err() == nil {
			r := request(releasePath(ns, name), m{"lease": a.StringField("lease"), "token": a.NumberField("token")})
			if r.StatusCode == 200 || r.StatusCode == 404 {
				break
			}
		}
	}
}

func (l *load) count(a proc.Response) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if a.StatusCode == 200 {
		l.grants++
	} else {
		l.errors[fmt.Sprint(a.StatusCode, a.ProblemCode)]++
	}
}

func (l *load) granted(lock string, a proc.Response) {
	l.mu.Lock()
	defer l.mu.Unlock()
	token := a.NumberField("token")
	if token <= l.tokens[lock] {
		l.t.Errorf("S2: token %d of %s after %d", token, lock, l.tokens[lock])
	}
	l.tokens[lock] = token
	if strings.Contains(lock, "/keep-") {
		l.held[lock] = token
		l.leases[lock] = a.StringField("lease")
	}
}

// stop ends the load and checks that all acknowledged grants still exist.
func (l *load) stop(url string) {
	l.t.Helper()
	l.cancel()
	l.wg.Wait()
	if l.grants < 50 || len(l.held) < 5 {
		l.t.Fatalf("only %d grants, %d kept: the load exercised nothing (%v)", l.grants, len(l.held), l.errors)
	}
	for lock, token := range l.held {
		ns, name, _ := strings.Cut(lock, "/")
		a := retry(l.t, func() proc.Response { return proc.GetJSON(url, lockPath(ns, name)) })
		if h := holders(a); len(h) != 1 || h[0] != token {
			l.t.Errorf("S4: %s was granted with token %d and is %v", lock, token, a.Body)
		}
	}
	l.t.Logf("%d grants, %d kept, errors %v", l.grants, len(l.held), l.errors)
}

func (l *load) grantsSoFar() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.grants
}

// awaitProgress waits for the given number of further grants.
func (l *load) awaitProgress(more int) {
	l.t.Helper()
	from := l.grantsSoFar()
	proc.Eventually(l.t, proc.Patience, fmt.Sprint(more, " more grants"), func() bool { return l.grantsSoFar() >= from+more })
}

// Acknowledged grants must survive kill -9 of all nodes at once under load (S4).
func TestAllKilledAtOnceUnderLoad(t *testing.T) {
	parallelUnlessTimed(t)
	c := proc.StartCluster(t, proc.Options{})
	l := startLoad(t, c, 8)
	for range 2 {
		l.awaitProgress(soak.Size(50, 150))
		for _, n := range c.Nodes {
			n.Signal(syscall.SIGKILL)
		}
		for _, n := range c.Nodes {
			n.Kill()
		}
		for _, n := range c.Nodes {
			n.Start()
		}
		for _, n := range c.Nodes {
			n.AwaitReady(proc.Patience)
		}
	}
	l.awaitProgress(50)
	l.stop(c.Nodes[1].URL)
}

// A leader that is paused for a long time is replaced. When it continues, it must not
// grant a lock that the new leader has granted (S1).
func TestPausedLeaderNeverMakesASecondHolder(t *testing.T) {
	parallelUnlessTimed(t)
	pausedLeader(t, 0)
}

// pausedLeader pauses a leader until another one has granted the same lock, and for at
// least the given time.
func pausedLeader(t *testing.T, least time.Duration) {
	c := proc.StartCluster(t, proc.Options{})
	first := proc.PostJSON(c.Nodes[0].URL, acquirePath("jobs", "one"), m{"ttl": "1s"}).RequireStatus(t, 200)
	leader := c.AwaitLeader(c.Nodes[0].URL, "jobs")
	other := c.OtherNodes(leader)[0]
	leader.Pause()
	over := time.After(least)
	late := make(chan proc.Response, 2)
	go func() { late <- proc.PostJSON(leader.URL, acquirePath("jobs", "one"), m{"ttl": "10m"}) }()
	go func() { late <- proc.PostJSON(leader.URL, "/v1/leases/"+first.StringField("lease")+"/keepalive", nil) }()
	var second proc.Response
	proc.Eventually(t, proc.Patience, "the lock is granted by another leader", func() bool {
		second = proc.PostJSON(other.URL, acquirePath("jobs", "one"), m{"ttl": "10m", "wait": "5s"})
		return second.StatusCode == 200
	})
	if proc.LeaderOfNamespace(other.URL, "jobs") == leader.Name {
		t.Fatal("the leader did not change: the test exercised nothing")
	}
	if second.NumberField("token") <= first.NumberField("token") {
		t.Fatalf("token %d after %d", second.NumberField("token"), first.NumberField("token"))
	}
	<-over
	leader.Resume()
	for range 2 {
		if a := <-late; a.StatusCode == 200 {
			t.Errorf("a request that waited in the paused leader got %v", a.Body)
		}
	}
	view := retry(t, func() proc.Response { return proc.GetJSON(leader.URL, lockPath("jobs", "one")) })
	if h := holders(view); len(h) != 1 || h[0] != second.NumberField("token") {
		t.Errorf("the lock is held by %v, not by the second grant %d", h, second.NumberField("token"))
	}
}
