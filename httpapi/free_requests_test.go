package httpapi

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"lockd/consensus/storage/memstore"
	"lockd/consensus/transport"
	"lockd/httpapi/guard"
	"lockd/internal/access"
	"lockd/internal/testing/virtualnet"
	"lockd/sharding"
	"lockd/sharding/routing"
	"lockd/sharding/systemgroup"
)

// rateFixture is a real node with two data groups, which allows its caller one request per second. It runs in a bubble,
// so the rate recovers only while the test sleeps.
type rateFixture struct {
	*node
	cluster  *sharding.Node
	remote   string // a namespace in another group than "jobs"
	usedKeys int
}

// lockingCluster lets anonymous callers lock everything, and do nothing else.
type lockingCluster struct{ *sharding.Node }

var lockingPolicy = &access.Policy{
	Grants: []access.Grant{{Name: access.Anyone, Rules: access.Rules{{Verb: access.Lock}}}},
}

func (lockingCluster) AccessPolicy(context.Context) (*access.Policy, error) {
	return lockingPolicy, nil
}

func newRateFixture(t *testing.T) *rateFixture {
	serve := func(n *sharding.Node) Service { return lockingCluster{n} }
	return newRealFixture(t, guard.Quotas{RequestsPerSecond: 1}, serve)
}

// skipToPlausibleDate advances the clock of a bubble, which starts in 2000. No cluster is created with such a date.
func skipToPlausibleDate() { time.Sleep(time.Until(time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC))) }

// newRealFixture is a rateFixture with any quotas and policy.
func newRealFixture(t *testing.T, quotas guard.Quotas, serve func(*sharding.Node) Service) *rateFixture {
	skipToPlausibleDate()
	const peerAddr = "n1:7000"
	network := virtualnet.New(1)
	t.Cleanup(network.Close)
	host := network.AttachHost("n1")
	cluster, err := sharding.Open(t.Context(), sharding.Config{
		Name: "n1", Hello: transport.Hello{Listen: "n1:80", PeerListen: peerAddr, Version: "test"},
		Cluster:  systemgroup.Config{InitialMembers: []routing.Member{{Name: "n1", PeerAddr: peerAddr}}, GroupCount: 2},
		Listener: host.Listen(peerAddr), Dialer: host.Dial, Store: memstore.New(),
		Heartbeat: 100 * time.Millisecond, ElectionTimeout: 500 * time.Millisecond, SnapshotBytes: 1 << 20,
		Fatal: func(err error) { t.Error(err) },
	})
	if err != nil {
		t.Fatal(err)
	}
	server := New(Config{Config: guard.Config{Quotas: quotas}}, serve(cluster))
	t.Cleanup(func() {
		server.Drain()
		if err := cluster.Close(); err != nil {
			t.Error(err)
		}
	})
	for len(cluster.NotReadyGroups()) > 0 || cluster.Topology() == nil {
		time.Sleep(time.Second)
	}
	f := &rateFixture{node: &node{t: t, server: server}, cluster: cluster}
	groupOf := func(namespace string) uint64 {
		location, err := cluster.LocateNamespace(t.Context(), namespace)
		if err != nil {
			t.Fatal(err)
		}
		return location.Group
	}
	for f.remote = "r"; groupOf(f.remote) == groupOf("jobs"); {
		f.remote += "r"
	}
	return f
}

// withinRate sends a request for which the caller has saved up. It uses up the rate.
func (f *rateFixture) withinRate(path, body string, headers ...string) *answered {
	time.Sleep(time.Second)
	return f.call("POST", path, body, headers...)
}

func (f *rateFixture) newLease() (secret string) {
	a := f.withinRate("/v1/leases", `{"namespace":"jobs","ttl":"10m"}`)
	a.wantStatus(http.StatusCreated)
	return a.header.Get("Lockd-Lease")
}

func (f *rateFixture) newKey() []string {
	f.usedKeys++
	return []string{idempotencyHeader, fmt.Sprint("key-", f.usedKeys)}
}

func (f *rateFixture) storedKeys() (keys int) {
	time.Sleep(time.Second) // the groups publish their samples when they tick
	for _, sample := range f.cluster.GroupSamples() {
		keys += sample.State.IdempotencyKeys
	}
	return keys
}

// Covers R47.
func TestRateAdmitsTheFurtherRequestsOfAQueuedWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const wait = `{"wait":"5s"}`
		f := newRateFixture(t)
		f.withinRate(acquirePath, `{"ttl":"1h"}`).wantStatus(http.StatusOK)
		key, first := f.newKey(), make(chan *answered)
		go func() { first <- f.withinRate(acquirePath, wait, key...) }()
		time.Sleep(time.Second + 100*time.Millisecond)

		f.call("POST", acquirePath, wait, f.newKey()...).wantProblem(http.StatusTooManyRequests, "quota_exceeded")
		f.call("POST", acquirePath, `{}`, f.newKey()...).wantProblem(http.StatusTooManyRequests, "quota_exceeded")
		f.call("POST", acquirePath, wait, key...).wantProblem(http.StatusConflict, "lock_held")
		(<-first).wantProblem(http.StatusConflict, "lock_held")

		const free = "/v1/namespaces/jobs/locks/free/acquire"
		key = f.newKey()
		f.withinRate(free, wait, key...).wantStatus(http.StatusOK)
		for range 5 {
			f.call("POST", free, wait, key...).wantStatus(http.StatusOK)
		}
		f.call("POST", free, wait, key...).wantStatus(http.StatusTooManyRequests)
	})
}

// One caller must not fill the budget of keys, which the acquires of all callers need. The test floods every route that
// the rule lock allows, so it finds a new one that stores keys outside the rate. The lanes of batches have their own
// budget, of which refusals get only a half (R31).
func TestNoRouteStoresKeysBeyondTheRate(t *testing.T) {
	const floodSize, allowedKeys = 20, 4 // one request is within the rate, and may store a key in each group
	synctest.Test(t, func(t *testing.T) {
		f := newRateFixture(t)
		remoteLock := `{"namespace":"` + f.remote + `","lock":"a"}`
		withLease := `{"lease":"` + fakeLeaseSecret + `"`
		moreBodies := map[string][]string{
			acquirePath:  {withLease + `}`, `{"wait":"1ms","supersede":true}`},
			multiAcquire: {withLease + `,"locks":[` + remoteLock + `,{"namespace":"jobs","lock":"nightly"}]}`},
			multiRelease: {withLease + `}`, withLease + `,"locks":[` + remoteLock + `]}`,
				withLease + `,"locks":[` + remoteLock + `,{"namespace":"jobs","lock":"nightly","token":99999}]}`,
				withLease + `,"locks":[{"namespace":"` + f.remote + `","lock":"a","token":99999}]}`},
		}
		for _, rt := range f.server.allRoutes() {
			if rt.method == http.MethodGet || !slices.Contains([]access.Verb{needsName, access.Read, access.Lock}, rt.needs) {
				continue
			}
			e := examples[rt.method+" "+rt.path]
			paths := []string{e.path}
			for _, param := range rt.knownParams {
				value := cmp.Or(strings.Trim(memberExamples[param], `"`), "true")
				paths = append(paths, e.path+"?"+param+"="+url.QueryEscape(value))
			}
			for _, path := range paths {
				for _, body := range append([]string{e.body}, moreBodies[e.path]...) {
					// The lease holds one lock, and is registered in the other group.
					secret := f.newLease()
					own := strings.NewReplacer(fakeLeaseSecret, secret).Replace
					for _, lock := range []string{acquirePath, "/v1/namespaces/" + f.remote + "/locks/b/acquire"} {
						f.withinRate(lock, own(withLease+`,"mode":"shared"}`)).wantStatus(http.StatusOK)
					}
					f.call("POST", "/v1/namespaces/"+f.remote+"/locks/b/release", own(withLease+"}")).wantStatus(http.StatusOK)
					before := f.storedKeys()
					for range floodSize {
						if a := f.call(rt.method, own(path), own(body), f.newKey()...); a.status == http.StatusBadRequest {
							t.Fatalf("%s %s %s: %s", rt.method, path, body, a.text)
						}
					}
					if stored := f.storedKeys() - before; stored > allowedKeys {
						t.Errorf("%s %s %s has stored %d keys", rt.method, path, body, stored)
					}
					f.call("DELETE", "/v1/leases/"+secret, "")
					time.Sleep(time.Second)
				}
			}
		}
	})
}

func TestR30OnlyTheWithdrawalOfAnUnknownKeyCounts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newRateFixture(t)
		withLease := `{"lease":"` + f.newLease() + `"`
		locks := `"locks":[{"namespace":"` + f.remote + `","lock":"a"},{"namespace":"jobs","lock":"a"}]}`
		for _, r := range [][2]string{
			{acquirePath, `{}`},
			{acquirePath, withLease + `}`},
			{"/v1/namespaces/" + f.remote + "/locks/a/acquire", withLease + `}`},
			{multiAcquire, `{` + locks},
			{multiAcquire, withLease + `,` + locks},
		} {
			path, withdrawal, body := r[0], r[0]+"?cancel=true", r[1]
			granted, unknown := f.newKey(), f.newKey()
			f.withinRate(path, body, granted...).wantStatus(http.StatusOK)
			p := f.call("POST", withdrawal, body, unknown...).wantProblem(http.StatusTooManyRequests, "quota_exceeded")
			if p["quota"] != "caller_rate" { // clients retry only after this one
				t.Errorf("%v: refused with %v", r, p)
			}
			f.call("POST", withdrawal, body, granted...).wantStatus(http.StatusNoContent)

			// A retry leaves the rate to the withdrawal that needs it.
			f.withinRate(withdrawal, body, granted...).wantStatus(http.StatusNoContent)
			f.call("POST", withdrawal, body, unknown...).wantStatus(http.StatusNoContent)
			f.withinRate(path, body, unknown...).wantProblem(http.StatusConflict, "withdrawn")
		}
	})
}

func TestReleaseThatEndsSomethingIsFreeDuringAFlood(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newRateFixture(t)
		withLease := `{"lease":"` + f.newLease() + `"`
		listed := withLease + `,"locks":[{"namespace":"` + f.remote + `","lock":"a"}]}`
		flood := func() {
			f.call("POST", multiRelease, listed, f.newKey()...)
			f.call("POST", multiRelease, listed, f.newKey()...).wantProblem(http.StatusTooManyRequests, "quota_exceeded")
		}
		useUpAllowance := func() {
			f.call("POST", multiRelease, strings.Replace(listed, `"a"`, `"other"`, 1), f.newKey()...)
		}
		for _, release := range []string{listed, withLease + "}"} {
			f.withinRate(multiAcquire, listed).wantStatus(http.StatusOK)
			useUpAllowance()
			f.call("POST", multiRelease, release, f.newKey()...).wantStatus(http.StatusOK)
			flood()
		}

		// The lease waits, for one lock and in a transaction.
		f.withinRate("/v1/namespaces/"+f.remote+"/locks/a/acquire", `{"ttl":"10m"}`).wantStatus(http.StatusOK)
		for _, more := range []string{"", `,{"namespace":"jobs","lock":"a"}`} {
			time.Sleep(time.Second)
			waited := make(chan *answered)
			go func() {
				waited <- f.call("POST", multiAcquire, strings.TrimSuffix(listed, "]}")+more+`],"wait":"1m"}`)
			}()
			time.Sleep(100 * time.Millisecond)
			useUpAllowance()
			f.call("POST", multiRelease, listed, f.newKey()...).wantStatus(http.StatusOK)
			(<-waited).wantStatus(http.StatusConflict)
		}
	})
}
