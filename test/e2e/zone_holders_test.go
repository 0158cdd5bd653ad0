//go:build slow

package e2e

import (
	"context"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	lockclient "lockd/client"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/soak"
)

// team holds three locks in each group: through the Go client, through lockd run, and with plain HTTP keepalives. A
// rival waits for each lock. All have the addresses of all nodes of the cluster, also of those that start later.
type team struct {
	t           *testing.T
	urls        []string
	credentials lockclient.Credentials
	ttl         time.Duration

	goLocks     []*lockclient.Lock
	jobs        []*runningJob
	httpHolders []*httpHolder
	rivals      []*rival
	renewing    sync.WaitGroup
	stopRenewal context.CancelFunc
}

// httpHolder renews a grant at one node, and turns to the next one after a failure.
type httpHolder struct {
	path    string // of the lock
	grant   m
	renewed atomic.Pointer[time.Time] // when the last successful keepalive was sent
}

// rival waits in the queue of a lock.
type rival struct {
	lock      string
	heldToken int64
	granted   chan *lockclient.Lock
}

// startTeam acquires the locks. The first node must be running.
func startTeam(t *testing.T, c *proc.Cluster, credentials lockclient.Credentials) *team {
	t.Helper()
	// Outside the soak, the TTL outlasts the stalls of a busy machine.
	tm := &team{t: t, urls: c.NodeURLs(), credentials: credentials, ttl: soak.Size(20*time.Second, 10*time.Second)}
	var renewal context.Context
	renewal, tm.stopRenewal = context.WithCancel(t.Context())
	t.Cleanup(tm.renewing.Wait)
	holder, competitor := tm.newClient(), tm.newClient()
	env := []string{"LOCKD_TOKEN=" + credentials.AccessToken, "LOCKD_CACERT=" + credentials.CACertFile}
	for _, namespace := range oneInEachGroupAs(t, credentials.AccessToken, tm.urls[0]) {
		lock, err := holder.Lock(t.Context(), lockclient.Exclusive(namespace+"/go"))
		if err != nil {
			t.Fatal(err)
		}
		tm.goLocks = append(tm.goLocks, lock)

		flags := "--ttl " + tm.ttl.String() + " " + namespace + "/run"
		tm.jobs = append(tm.jobs, startJob(t, c, flags, "working", env...).wantLine("working"))

		acquire := post(acquirePath(namespace, "http"), m{"ttl": tm.ttl.String()})
		acquire.IdempotencyKey = namespace
		h := &httpHolder{path: lockPath(namespace, "http"), grant: tm.ask(acquire).Body}
		h.renewed.Store(new(time.Time))
		tm.httpHolders = append(tm.httpHolders, h)
		tm.renewing.Go(func() { tm.renew(renewal, h) })

		for _, name := range []string{"go", "run", "http"} {
			tm.startRival(competitor, namespace, name)
		}
	}
	return tm
}

func (tm *team) newClient() *lockclient.Client {
	c := lockclient.New(tm.urls...)
	c.Credentials, c.TTL = tm.credentials, tm.ttl
	c.ObserveWarning = func(string) {} // about the addresses at which no node runs
	tm.t.Cleanup(func() {
		if err := c.Close(); err != nil {
			tm.t.Log(err)
		}
	})
	return c
}

// ask sends a request to one node after the other, until one serves it.
func (tm *team) ask(r lockclient.Request) proc.Response {
	tm.t.Helper()
	next := 0
	return retry(tm.t, func() proc.Response {
		next++
		return proc.SendAs(tm.t.Context(), tm.credentials.AccessToken, tm.urls[next%len(tm.urls)], r)
	})
}

func (tm *team) renew(ctx context.Context, h *httpHolder) {
	for at := 0; ctx.Err() == nil; {
		sent := time.Now()
		limited, cancel := context.WithTimeout(ctx, tm.ttl/4)
		a := proc.SendAs(limited, tm.credentials.AccessToken, tm.urls[at], post(h.path+"/keepalive", h.grant))
		cancel()
		pause := 20 * time.Millisecond
		switch {
		case a.StatusCode == http.StatusOK:
			h.renewed.Store(&sent)
			pause = 500 * time.Millisecond
		case a.Err != nil || a.StatusCode >= 500:
			at = (at + 1) % len(tm.urls)
		default:
			tm.t.Errorf("the keepalive of %s at %s gets %d %v", h.path, tm.urls[at], a.StatusCode, a.Body)
			return
		}
		time.Sleep(pause)
	}
}

func (tm *team) startRival(c *lockclient.Client, namespace, name string) {
	tm.t.Helper()
	read := get(lockPath(namespace, name))
	r := &rival{lock: namespace + "/" + name, granted: make(chan *lockclient.Lock, 1)}
	r.heldToken = holders(tm.ask(read))[0]
	tm.rivals = append(tm.rivals, r)
	var waiting sync.WaitGroup
	tm.t.Cleanup(waiting.Wait)
	waiting.Go(func() {
		defer close(r.granted)
		patient := lockclient.Options{MaxOutage: proc.Patience}
		lock, err := c.LockWith(tm.t.Context(), patient, lockclient.Exclusive(r.lock))
		if err == nil {
			r.granted <- lock
		} else if tm.t.Context().Err() == nil {
			tm.t.Errorf("the rival for %s gives up: %v", r.lock, err)
		}
	})
	proc.Eventually(tm.t, proc.Patience, "a rival waits for "+r.lock, func() bool {
		return tm.ask(read).NumberField("queue_length") == 1
	})
}

// requireLocks waits until every group has renewed a lease after a moment, and checks that no lock has changed hands.
func (tm *team) requireLocks(after time.Time) {
	tm.t.Helper()
	for _, h := range tm.httpHolders {
		proc.Eventually(tm.t, tm.ttl+proc.Patience, h.path+" is renewed", func() bool {
			return tm.t.Failed() || h.renewed.Load().After(after)
		})
	}
	for _, lock := range tm.goLocks {
		if err := context.Cause(lock.Context()); err != nil {
			tm.t.Errorf("the Go client has lost %s: %v", lock.Name(), err)
		}
	}
	for _, r := range tm.rivals {
		namespace, name, _ := strings.Cut(r.lock, "/")
		if h := holders(tm.ask(get(lockPath(namespace, name)))); len(h) != 1 || h[0] != r.heldToken {
			tm.t.Errorf("%s is held under the tokens %v, want %d", r.lock, h, r.heldToken)
		}
		if len(r.granted) > 0 {
			tm.t.Errorf("S1: the rival has got %s", r.lock)
		}
	}
	if tm.t.Failed() {
		tm.t.FailNow()
	}
}

// finish checks that the locks outlast the last fault by a TTL, so that every holder has renewed since. It then
// releases them, upon which the rivals must get them.
func (tm *team) finish(lastFault time.Time) {
	tm.t.Helper()
	tm.requireLocks(lastFault.Add(tm.ttl))
	tm.stopRenewal()
	tm.renewing.Wait()
	for _, h := range tm.httpHolders {
		release := post(h.path+"/release", h.grant)
		release.IdempotencyKey = h.path
		tm.ask(release)
	}
	for _, lock := range tm.goLocks {
		if err := lock.Unlock(); err != nil {
			tm.t.Errorf("unlock %s: %v", lock.Name(), err)
		}
	}
	for _, job := range tm.jobs {
		job.finish(0)
	}
	for _, r := range tm.rivals {
		select {
		case lock := <-r.granted:
			if lock != nil && int64(lock.Token()) <= r.heldToken { // otherwise the rival has reported its error
				tm.t.Errorf("S2: %s: token %d after %d", r.lock, lock.Token(), r.heldToken)
			}
		case <-time.After(proc.Patience):
			tm.t.Fatalf("the rival does not get %s after its release", r.lock)
		}
	}
}
