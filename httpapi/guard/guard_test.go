package guard

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"lockd/internal/access"
)

func TestRequestsPerSecondOfACaller(t *testing.T) {
	u, now := newCallerUsage(Quotas{RequestsPerSecond: 4}), time.Now()
	refused := func() (after time.Duration) {
		var e *QuotaError
		if err := u.countRequest("ci", now); errors.As(err, &e) {
			return e.RetryAfter
		} else if err != nil {
			t.Fatal(err)
		}
		return 0
	}
	for range 4 {
		if after := refused(); after != 0 {
			t.Errorf("refused within the quota, for %v", after)
		}
	}
	for range 3 { // refused requests do not count
		if after := refused(); after != 250*time.Millisecond {
			t.Errorf("the fifth must wait for %v", after)
		}
	}
	if err := u.countRequest("web", now); err != nil {
		t.Errorf("another caller: %v", err)
	}
	now = now.Add(250 * time.Millisecond)
	if first, second := refused(), refused(); first != 0 || second == 0 {
		t.Errorf("a quarter of a second later: %v, %v", first, second)
	}
}

// Waiting requests leave connections to the clients that renew leases.
func TestWaitsLeaveConnectionsForLeases(t *testing.T) {
	u := newCallerUsage(Quotas{AllWaits: 2})
	end, err := u.beginWait("ci")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := u.beginWait("web"); err != nil {
		t.Fatal(err)
	}
	if _, err := u.beginWait("new"); err != ErrTooManyWaits {
		t.Errorf("the third wait: %v", err)
	}
	end()
	if _, err := u.beginWait("new"); err != nil {
		t.Errorf("after the end of another one: %v", err)
	}
}

// The names of callers do not fill the memory.
func TestUnusedRatesAreDeleted(t *testing.T) {
	u, now := newCallerUsage(Quotas{RequestsPerSecond: 1}), time.Now()
	for i := range 10 * minRateSweep {
		now = now.Add(time.Second / minRateSweep * 2)
		if err := u.countRequest(fmt.Sprint(i), now); err != nil {
			t.Fatal(err)
		}
	}
	if len(u.rates) > minRateSweep {
		t.Errorf("%d callers are known", len(u.rates))
	}
}

// policy is the policy of a secured cluster with rules for everybody.
type policy []string

func (p policy) AccessPolicy(context.Context) (*access.Policy, error) {
	rules, err := access.ParseRules(p)
	return &access.Policy{Grants: []access.Grant{{Name: access.Anyone, Rules: rules}}}, err
}

func (p policy) AccessChanged() <-chan struct{} { return nil }

func TestConsulRequestsEndWithoutTheirRules(t *testing.T) {
	g := New(t.Context(), Config{}, policy{"lock:consul"})
	isServed := false
	consul := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		isServed = true
		for _, change := range []struct {
			to   policy
			ends bool
		}{{policy{"read:jobs", "lock:consul"}, false}, {policy{"lock"}, false}, {policy{"read"}, true}} {
			p, err := change.to.AccessPolicy(r.Context())
			if err != nil {
				t.Fatal(err)
			}
			g.open.recheck(p)
			if hasEnded := r.Context().Err() != nil; hasEnded != change.ends {
				t.Errorf("with %v, the request has ended: %v", change.to, hasEnded)
			}
		}
	})
	r := httptest.NewRequest("GET", "http://localhost/v1/kv/a?index=1", nil)
	g.ProtectConsul(consul, func(_ http.ResponseWriter, _ *http.Request, _ *Caller, err error) { t.Error(err) }).ServeHTTP(httptest.NewRecorder(), r)
	if !isServed {
		t.Error("the request was refused")
	}
}

func TestKindOfListener(t *testing.T) {
	for addr, loopback := range map[string]bool{"127.0.0.1:80": true, "[::1]:80": true, "127.3.2.1:80": true, "0.0.0.0:80": false, "[::]:80": false, "10.0.0.1:80": false} {
		tcp, err := net.ResolveTCPAddr("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		if got := kindOfListener(tcp); got == unknownListener || (got == loopbackListener) != loopback {
			t.Errorf("kindOfListener(%s) = %v", addr, got)
		}
	}
}

// A client that is still there is not taken for one that has left.
func TestConnectionsAreOpenUntilTheyAreClosed(t *testing.T) {
	answers := make(chan bool)
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		answers <- ClientHasClosed(r.Context())
		<-answers
		answers <- ClientHasClosed(r.Context())
	}))
	server.Config.ConnContext = connectionContext
	server.Start()
	defer server.Close()
	client, err := net.Dial("tcp", server.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := io.WriteString(client, "GET / HTTP/1.1\r\nHost: localhost\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	if <-answers {
		t.Error("an open connection is taken for a closed one")
	}
	client.Close()
	answers <- true
	if !<-answers {
		t.Error("a closed connection is taken for an open one")
	}
}

// fixedPolicy is a Policies whose policy the test replaces.
type fixedPolicy struct{ policy atomic.Pointer[access.Policy] }

func (f *fixedPolicy) AccessPolicy(context.Context) (*access.Policy, error) {
	return f.policy.Load(), nil
}
func (f *fixedPolicy) AccessChanged() <-chan struct{} { return nil }

// A request that was closed is forgotten, and one that is open ends with the rules of its caller.
func TestOpenRequests(t *testing.T) {
	var policies fixedPolicy
	policies.policy.Store(&access.Policy{Open: true})
	g := New(t.Context(), Config{}, &policies)
	var c Caller
	if err := g.Identify(httptest.NewRequest("GET", "/", nil), &c); err != nil {
		t.Fatal(err)
	}
	if err := c.Authorize(access.Lock, "jobs", "nightly"); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 2)
	first := g.Open(t.Context(), &c, false, func(err error) { ended <- err })
	policies.policy.Store(new(access.Policy))
	second := g.Open(t.Context(), &c, false, func(err error) { ended <- err })
	for range 2 {
		if err := <-ended; err != errAccessLostMeanwhile {
			t.Errorf("ended with %v", err)
		}
	}
	if err := g.LostAccess(t.Context(), &c); err != errAccessLostMeanwhile {
		t.Errorf("lost access: %v", err)
	}
	first()
	second()
	if len(g.open.requests) != 0 {
		t.Errorf("%d requests are left", len(g.open.requests))
	}
}
