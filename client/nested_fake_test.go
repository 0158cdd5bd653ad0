package client

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"lockd/api"
)

// lockTable is a cluster that keeps track of its grants.
type lockTable struct {
	mu        sync.Mutex
	grants    []tableGrant
	hasWriter map[string]bool // a writer waits for the lock, so nobody else gets it
	isGranted map[string]bool // the lease has had its grant, which may have ended
	lastToken uint64
	warnings  []string
}

type tableGrant struct {
	lease, name string
	mode        Mode
}

// withLockTable is inBubble with a lockTable.
func withLockTable(t *testing.T, test func(t *testing.T, c *Client, f *fakeCluster, table *lockTable)) {
	t.Helper()
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		table := &lockTable{hasWriter: make(map[string]bool), isGranted: make(map[string]bool)}
		f.answer = table.answer
		c.ObserveWarning = func(text string) { table.change(func() { table.warnings = append(table.warnings, text) }) }
		test(t, c, f, table)
	})
}

func (table *lockTable) change(f func()) {
	table.mu.Lock()
	defer table.mu.Unlock()
	f()
}

func (table *lockTable) queueWriter(name string) {
	table.change(func() { table.hasWriter[name] = true })
}

func (table *lockTable) expire(l *Lock) {
	table.change(func() {
		table.grants = slices.DeleteFunc(table.grants, func(g tableGrant) bool { return g.lease == l.Lease() })
	})
}

// held returns the name of each grant.
func (table *lockTable) held() string {
	var names []string
	table.change(func() {
		for _, g := range table.grants {
			names = append(names, g.name)
		}
	})
	return strings.Join(names, " ")
}

func (table *lockTable) warningCount() (n int) {
	table.change(func() { n = len(table.warnings) })
	return n
}

func (table *lockTable) answer(r *fakeRequest) any {
	var body struct {
		api.RequestedMode
		Locks  []api.RequestedLock
		Any    bool
		Wait   string
		Lease  string
		Leases []string
	}
	if err := json.Unmarshal([]byte(r.body), &body); err != nil {
		return err
	}
	if r.isWithdrawal() {
		return noContent{}
	}
	if r.isFor("acquire") {
		if parts := strings.Split(r.URL.Path, "/"); body.Locks == nil {
			name := api.LockName{Lock: parts[len(parts)-2]}
			body.Locks = []api.RequestedLock{{LockName: name, RequestedMode: body.RequestedMode}}
		}
		wait, err := time.ParseDuration(body.Wait)
		if err != nil {
			return err
		}
		return table.acquire(r, body.Locks, wait)
	}
	table.mu.Lock()
	defer table.mu.Unlock()
	has := func(lease string) func(tableGrant) bool { return func(g tableGrant) bool { return g.lease == lease } }
	if body.Leases != nil {
		results := renewAll(r, DefaultTTL).(*api.KeepaliveResults)
		for i, lease := range body.Leases {
			if !slices.ContainsFunc(table.grants, has(lease)) {
				results.Results[i].Code = api.LeaseNotFound
			}
		}
		return results
	}
	if !slices.ContainsFunc(table.grants, has(body.Lease)) {
		return problem(http.StatusNotFound, api.LeaseNotFound)
	}
	if r.isFor("release") {
		table.grants = slices.DeleteFunc(table.grants, has(body.Lease))
	}
	return struct{}{}
}

func (table *lockTable) acquire(r *fakeRequest, locks []api.RequestedLock, wait time.Duration) any {
	began := time.Now()
	for r.Context().Err() == nil {
		grant, hasEnded := table.tryGrant(r.key+".secret", locks)
		if hasEnded {
			return problem(http.StatusNotFound, api.LeaseNotFound)
		}
		if grant != nil {
			grant.WaitedMillis = time.Since(began).Milliseconds()
			return grant
		}
		left := wait - time.Since(began)
		if left <= 0 {
			break
		}
		sleep(r.Context(), min(left, 100*time.Millisecond))
	}
	return refusedHeld
}

// tryGrant grants a lease its locks only once (R8). A waiter's second request may get here after the release.
func (table *lockTable) tryGrant(lease string, locks []api.RequestedLock) (grant *api.Grant, hasEnded bool) {
	table.mu.Lock()
	defer table.mu.Unlock()
	if table.isGranted[lease] && !slices.ContainsFunc(table.grants, func(g tableGrant) bool { return g.lease == lease }) {
		return nil, true
	}
	for _, l := range locks {
		conflicts := func(g tableGrant) bool {
			return g.name == l.Lock && g.lease != lease && (g.mode != l.Mode || g.mode == ModeExclusive)
		}
		if table.hasWriter[l.Lock] || slices.ContainsFunc(table.grants, conflicts) {
			return nil, false
		}
	}
	table.isGranted[lease] = true
	grant = grantFor(DefaultTTL)
	grant.Lease = lease
	for _, l := range locks {
		if g := (tableGrant{lease, l.Lock, l.Mode}); !slices.Contains(table.grants, g) {
			table.grants = append(table.grants, g)
			table.lastToken++
		}
		grant.Grants = append(grant.Grants, api.GrantedLock{LockName: l.LockName, Token: table.lastToken})
	}
	return grant, false
}

// mustLock returns a lock that the call has to get within a minute.
func mustLock(t *testing.T, c *Client, ctx context.Context, o Options, wants ...Want) *Lock {
	t.Helper()
	o.MaxWait = time.Minute
	l, err := c.LockWith(ctx, o, wants...)
	if err != nil {
		panic(fmt.Sprint(t.Name(), ": ", err)) // Fatal would leave the goroutines of the bubble behind
	}
	return l
}

func mustUnlock(t *testing.T, locks ...*Lock) {
	t.Helper()
	for _, l := range locks {
		if err := l.Unlock(); err != nil {
			t.Error(err)
		}
	}
}

// detached returns a context inside a lock that outlives it.
func detached(l *Lock) context.Context { return context.WithoutCancel(l.Context()) }

// pendingCall is a call in the background. Its fields are set when done is closed.
type pendingCall struct {
	done chan struct{}
	lock *Lock
	err  error
}

func startCall(c *Client, ctx context.Context, o Options, wants ...Want) *pendingCall {
	call := &pendingCall{done: make(chan struct{})}
	go func() {
		defer close(call.done)
		call.lock, call.err = c.LockWith(ctx, o, wants...)
	}()
	synctest.Wait()
	return call
}

func (call *pendingCall) isWaiting() bool {
	synctest.Wait()
	select {
	case <-call.done:
		return false
	default:
		return true
	}
}
