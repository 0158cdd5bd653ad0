package httpapi

import (
	"context"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"lockd/api"
	"lockd/httpapi/guard"
	"lockd/internal/access"
	"lockd/lease/leasepb"
	"lockd/sharding"
)

// A grant that nobody uses must not leave its minimum hold behind. All hosts would be told that the job is done.

// troubledCluster lets something go wrong between a grant and its delivery.
type troubledCluster struct {
	*sharding.Node
	afterGrant  func() // is called once
	hasLostRule atomic.Bool
	hasLostKeys atomic.Bool
}

var policyWithoutRules = new(access.Policy)

func (c *troubledCluster) ExecuteCommand(ctx context.Context, cmd *leasepb.Command) (*leasepb.Result, error) {
	result, err := c.Node.ExecuteCommand(ctx, cmd)
	if trouble := c.afterGrant; err == nil && cmd.GetAcquire() != nil && trouble != nil {
		c.afterGrant = nil
		trouble()
	}
	return result, err
}

func (c *troubledCluster) AccessPolicy(context.Context) (*access.Policy, error) {
	if c.hasLostRule.Load() {
		return policyWithoutRules, nil
	}
	return lockingPolicy, nil
}

func (c *troubledCluster) LeaseKeys(ctx context.Context) (*access.LeaseKeys, error) {
	if c.hasLostKeys.Load() {
		return nil, &api.UnavailableError{Reason: "no keys"}
	}
	return c.Node.LeaseKeys(ctx)
}

// unusedGrant is an acquire with a hold and a wait, whose grant will reach no job.
type unusedGrant struct {
	*rateFixture
	troubles   *troubledCluster
	path, body string
	lockPaths  []string
}

func (g unusedGrant) serve(ctx context.Context, w http.ResponseWriter) {
	r := localRequest("POST", g.path, g.body).WithContext(ctx)
	r.RemoteAddr = "127.0.0.1:1234"
	g.server.Handler().ServeHTTP(w, r)
}

// behindHolder queues a request, calls meanwhile, and then frees the lock for which the request has waited.
func (g unusedGrant) behindHolder(request, meanwhile func()) {
	lock := g.lockPaths[len(g.lockPaths)-1]
	grant, done := g.post(lock+"/acquire", ""), make(chan struct{})
	go func() {
		defer close(done)
		request()
	}()
	time.Sleep(2 * time.Second)
	meanwhile()
	g.post(lock+"/release", grant)
	<-done
}

func (g unusedGrant) withdraw(key []string) {
	g.call("POST", g.path+"?cancel=true", g.body, key...).wantStatus(http.StatusNoContent)
}

// forEachRoute runs a test with a single lock, and with multi-locks in one group and in two.
func forEachRoute(t *testing.T, test func(*testing.T, unusedGrant)) {
	synctest.Test(t, func(t *testing.T) {
		troubles := new(troubledCluster)
		f := newRealFixture(t, guard.Quotas{}, func(n *sharding.Node) Service {
			troubles.Node = n
			return troubles
		})
		const terms = `{"ttl":"10s","hold":"1h","wait":"1m"`
		const local = `"locks":[{"namespace":"jobs","lock":"a"},{"namespace":"jobs","lock":"b"}]`
		test(t, unusedGrant{f, troubles, acquirePath, terms + "}", []string{nightlyPath}})
		test(t, unusedGrant{
			f, troubles, multiAcquire, terms + "," + local + "}", []string{pathOfJob("jobs/a"), pathOfJob("jobs/b")},
		})
		test(t, unusedGrant{
			f, troubles, multiAcquire, terms + "," + f.bothLocks("c") + "}",
			[]string{pathOfJob("jobs/c"), pathOfJob(f.remote + "/c")},
		})
	})
}

func TestR52UnusedGrantLosesItsHold(t *testing.T) {
	for name, abandon := range map[string]func(unusedGrant){
		"the response cannot be written": func(g unusedGrant) {
			g.serve(g.t.Context(), &brokenWriter{*httptest.NewRecorder()})
		},
		// A failed probe of a waiting client's connection cancels this context too.
		"the client leaves after the grant": func(g unusedGrant) {
			ctx, leave := context.WithCancel(g.t.Context())
			defer leave()
			g.troubles.afterGrant = leave
			g.serve(ctx, httptest.NewRecorder())
		},
		"the client leaves as its wait ends": func(g unusedGrant) {
			ctx, leave := context.WithCancel(g.t.Context())
			defer leave()
			g.behindHolder(func() { g.serve(ctx, httptest.NewRecorder()) }, leave)
		},
		"the caller loses its rule": func(g unusedGrant) {
			g.troubles.afterGrant = func() { g.troubles.hasLostRule.Store(true) }
			g.call("POST", g.path, g.body).wantStatus(http.StatusUnauthorized)
			g.troubles.hasLostRule.Store(false)
		},
		"the node cannot sign the secret": func(g unusedGrant) {
			g.troubles.afterGrant = func() { g.troubles.hasLostKeys.Store(true) }
			g.call("POST", g.path, g.body).wantStatus(http.StatusServiceUnavailable)
			g.troubles.hasLostKeys.Store(false)
		},
		"the grant is withdrawn": func(g unusedGrant) {
			key := g.newKey()
			g.call("POST", g.path, g.body, key...).wantStatus(http.StatusOK)
			g.withdraw(key)
		},
		"the grant is withdrawn after a wait": func(g unusedGrant) {
			key := g.newKey()
			g.behindHolder(func() { g.call("POST", g.path, g.body, key...) }, func() {})
			g.withdraw(key)
		},
		"the wait is withdrawn": func(g unusedGrant) {
			key := g.newKey()
			g.behindHolder(func() { g.call("POST", g.path, g.body, key...) }, func() { g.withdraw(key) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			forEachRoute(t, func(_ *testing.T, g unusedGrant) {
				abandon(g)
				time.Sleep(2 * time.Second) // other groups follow the home of the lease
				for _, path := range g.lockPaths {
					g.wantClosedFor(path, 0)
				}
			})
		})
	}
}

func TestR52GrantWithALostResponseKeepsItsHoldAndIsNotDone(t *testing.T) {
	forEachRoute(t, func(t *testing.T, g unusedGrant) {
		key := g.newKey()
		g.troubles.afterGrant = func() { g.troubles.hasLostKeys.Store(true) }
		g.call("POST", g.path, g.body, key...).wantProblem(http.StatusGatewayTimeout, "outcome_unknown")
		g.troubles.hasLostKeys.Store(false)
		wantVerdicts := func(want api.Verdict) {
			t.Helper()
			for _, path := range g.lockPaths {
				g.call("POST", path+"/acquire", `{"ttl":"10s","hold":"1h"}`).wantVerdict(want)
			}
		}
		wantVerdicts(api.VerdictPending)
		time.Sleep(15 * time.Second)
		wantVerdicts(api.VerdictSilent)
		if retry := g.call("POST", g.path, g.body, key...); retry.object()["repeated"] != true {
			t.Errorf("a retry gets %s, want the grant", retry.text)
		}
	})
}
