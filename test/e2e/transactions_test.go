//go:build slow

package e2e

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"lockd/internal/testing/proc"
	"lockd/internal/testing/soak"
)

// oneInEachGroup returns one namespace of each data group, in order of the groups.
func oneInEachGroup(t *testing.T, url string) []string {
	t.Helper()
	return oneInEachGroupAs(t, "", url)
}

// oneInEachGroupAs is oneInEachGroup with an access token.
func oneInEachGroupAs(t *testing.T, token, url string) []string {
	t.Helper()
	read := func(path string) proc.Response {
		return proc.SendAs(t.Context(), token, url, get(path)).RequireStatus(t, 200)
	}
	groups, _ := read("/v1/cluster").Body["groups"].([]any)
	found := make([]string, len(groups)-1) // without the system group
	for i, left := 0, len(found); left > 0; i++ {
		namespace := fmt.Sprint("ns-", i)
		group := read("/v1/cluster/ring?namespace=" + namespace).NumberField("group")
		if found[group-1] == "" {
			found[group-1] = namespace
			left--
		}
	}
	return found
}

// wanted returns the locks of a multi-lock: one in each namespace.
func wanted(namespaces []string, lock string) (locks []m) {
	for _, namespace := range namespaces {
		locks = append(locks, m{"namespace": namespace, "lock": lock})
	}
	return locks
}

// tokensOf returns the tokens in a list of a response, by namespace.
func tokensOf(a proc.Response, list string) map[string]int64 {
	tokens := map[string]int64{}
	entries, _ := a.Body[list].([]any)
	for _, e := range entries {
		tokens[e.(m)["namespace"].(string)] = int64(e.(m)["token"].(float64))
	}
	return tokens
}

// mustBeFree checks that the locks are neither held nor reserved.
func mustBeFree(t *testing.T, url, lock string, namespaces []string) {
	t.Helper()
	for _, namespace := range namespaces {
		a := proc.GetJSON(url, lockPath(namespace, lock)).RequireStatus(t, 200)
		if a.Body["held"] != false || a.Body["reserved"] == true {
			t.Errorf("%s/%s is %v, want it free", namespace, lock, a.Body)
		}
	}
}

// nothingInFlight waits until there are no transactions and no intents.
func nothingInFlight(t *testing.T, url string) {
	t.Helper()
	var a proc.Response
	proc.Eventually(t, promised(3*time.Second), "nothing is in flight", func() bool {
		a = proc.GetJSON(url, "/v1/cluster/transactions")
		transactions, _ := a.Body["transactions"].([]any)
		intents, _ := a.Body["intents"].([]any)
		return a.StatusCode == 200 && len(transactions) == 0 && len(intents) == 0
	})
}

// A multi-lock in all groups is granted all of its locks or none (S5), also if it waits
// or the request is repeated.
func TestMultilockOverGroups(t *testing.T) {
	parallelUnlessTimed(t)
	c := proc.StartCluster(t, proc.Options{})
	namespaces := oneInEachGroup(t, c.Nodes[0].URL)
	c.SpreadLeaders(len(namespaces))
	acquire := func(n *proc.Node, more m, key string) proc.Response {
		body := m{"locks": wanted(namespaces, "m"), "ttl": "10m"}
		for k, v := range more {
			body[k] = v
		}
		return proc.SendRequest(t.Context(), "POST", n.URL, "/v1/multilock/acquire", body, key)
	}

	got := acquire(c.Nodes[0], nil, "first").RequireStatus(t, 200)
	tokens := tokensOf(got, "grants")
	if len(tokens) != len(namespaces) {
		t.Fatalf("granted %v of %v", tokens, namespaces)
	}
	mustHold(t, c.Nodes[1].URL, "m", got.StringField("lease_id"), tokens)

	again := acquire(c.Nodes[2], nil, "first").RequireStatus(t, 200)
	for namespace, token := range tokensOf(again, "grants") {
		if tokens[namespace] != token {
			t.Errorf("a retry with the key got %d in %s, the first request %d", token, namespace, tokens[namespace])
		}
	}

	refused := acquire(c.Nodes[1], nil, "").RequireStatus(t, 409)
	if refused.ProblemCode != "lock_held" {
		t.Errorf("refused with %s", refused.ProblemCode)
	}
	blocked, _ := refused.Body["blocked_by"].([]any)
	if len(blocked) == 0 {
		t.Errorf("blocked_by is empty: %v", refused.Body)
	}
	for _, b := range blocked {
		holders, _ := b.(m)["holders"].([]any)
		if len(holders) != 1 || holders[0].(m)["lease_id"] != got.StringField("lease_id") {
			t.Errorf("blocked by %v, want the holder %s", b, got.StringField("lease_id"))
		}
	}

	inTime := acquire(c.Nodes[1], m{"wait": "200ms"}, "").RequireStatus(t, 409)
	if blocked, _ := inTime.Body["blocked_by"].([]any); len(blocked) != len(namespaces) {
		t.Errorf("after a wait blocked by %v, want all of %v", blocked, namespaces)
	}
	if holders, _ := inTime.Body["holders"].([]any); len(holders) != 1 {
		t.Errorf("after a wait: %v", inTime.Body)
	}

	waited := make(chan proc.Response, 1)
	go func() { waited <- acquire(c.Nodes[2], m{"wait": "5m"}, "") }()
	proc.Eventually(t, proc.Patience, "the second multi-lock waits", func() bool {
		transactions, _ := proc.GetJSON(c.Nodes[0].URL, "/v1/cluster/transactions").Body["transactions"].([]any)
		return len(transactions) == 1 && transactions[0].(m)["state"] == "pending"
	})
	released := proc.PostJSON(c.Nodes[1].URL, "/v1/multilock/release", m{"lease": got.StringField("lease")}).RequireStatus(t, 200)
	if r := tokensOf(released, "released"); len(r) != len(namespaces) {
		t.Errorf("released %v of %v", r, namespaces)
	}
	second := (<-waited).RequireStatus(t, 200)
	after := tokensOf(second, "grants")
	for namespace, token := range after {
		if token <= tokens[namespace] {
			t.Errorf("%s: token %d after %d", namespace, token, tokens[namespace])
		}
	}
	mustHold(t, c.Nodes[0].URL, "m", second.StringField("lease_id"), after)

	// The grant of this key has been released, so a repeated request must not get a
	// grant.
	if late := acquire(c.Nodes[0], nil, "first"); late.ProblemCode != "lease_not_found" && late.ProblemCode != "not_holder" {
		t.Errorf("a retry after the release: %d %v", late.StatusCode, late.Body)
	}
	proc.PostJSON(c.Nodes[0].URL, "/v1/multilock/release", m{"lease": second.StringField("lease")}).RequireStatus(t, 200)
	mustBeFree(t, c.Nodes[1].URL, "m", namespaces)
	nothingInFlight(t, c.Nodes[2].URL)
}

// shortTTL is the TTL of leases that a test lets expire. They must not expire early on a busy machine.
const shortTTL = 10 * time.Second

// everywhere creates a lease and acquires a lock with it in each namespace.
func everywhere(t *testing.T, n *proc.Node, namespaces []string, lock, ttl string) (made proc.Response, tokens map[string]int64) {
	t.Helper()
	made = proc.PostJSON(n.URL, "/v1/leases", m{"namespace": namespaces[0], "ttl": ttl}).RequireStatus(t, 201)
	tokens = map[string]int64{}
	for _, namespace := range namespaces {
		a := proc.PostJSON(n.URL, acquirePath(namespace, lock), m{"lease": made.StringField("lease")}).RequireStatus(t, 200)
		tokens[namespace] = a.NumberField("token")
	}
	return made, tokens
}

// keepAlive renews a lease until stop is called.
func keepAlive(n *proc.Node, lease string) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var keeping sync.WaitGroup
	keeping.Go(func() {
		for again := time.Tick(shortTTL / 20); ; {
			select {
			case <-again:
				proc.PostJSON(n.URL, lease+"/keepalive", nil)
			case <-ctx.Done():
				return
			}
		}
	})
	return func() { cancel(); keeping.Wait() }
}

// One lease can hold locks in all groups. One keepalive renews it, and its end releases
// all of them.
func TestOneLeaseInEveryGroup(t *testing.T) {
	parallelUnlessTimed(t)
	c := proc.StartCluster(t, proc.Options{})
	namespaces := oneInEachGroup(t, c.Nodes[0].URL)
	c.SpreadLeaders(len(namespaces))

	made, tokens := everywhere(t, c.Nodes[1], namespaces, "kept", shortTTL.String())
	path := "/v1/leases/" + made.StringField("lease")
	stop := keepAlive(c.Nodes[2], path)
	defer stop()
	<-time.After(shortTTL * 3 / 2)
	mustHold(t, c.Nodes[0].URL, "kept", made.StringField("lease_id"), tokens)
	listed, _ := proc.GetJSON(c.Nodes[1].URL, "/v1/leases?namespace="+namespaces[0]).RequireStatus(t, 200).Body["leases"].([]any)
	if len(listed) != 1 || len(listed[0].(m)["locks"].([]any)) != len(namespaces) {
		t.Errorf("the list of leases shows %v, the lease has locks in %v", listed, namespaces)
	}
	for _, namespace := range namespaces { // a read omits the time if the home group is slow to respond
		proc.Eventually(t, proc.Patience, namespace+" shows when the lease expires", func() bool {
			lock := proc.GetJSON(c.Nodes[1].URL, lockPath(namespace, "kept")).RequireStatus(t, 200)
			return lock.Body["holders"].([]any)[0].(m)["expires_in_ms"] != nil
		})
	}
	for _, n := range c.Nodes {
		shown := proc.GetJSON(n.URL, path).RequireStatus(t, 200)
		locks, _ := shown.Body["locks"].([]any)
		var in []string
		for _, l := range locks {
			in = append(in, l.(m)["namespace"].(string))
		}
		if !slices.Equal(in, slices.Sorted(slices.Values(namespaces))) {
			t.Errorf("%s shows locks in %v, the lease has them in %v", n.Name, in, namespaces)
		}
	}
	stop()
	ended := proc.SendRequest(t.Context(), "DELETE", c.Nodes[0].URL, path, nil, "").RequireStatus(t, 200)
	for namespace, token := range tokensOf(ended, "released") {
		if tokens[namespace] != token {
			t.Errorf("released %d in %s, it held %d", token, namespace, tokens[namespace])
		}
	}
	if released := tokensOf(ended, "released"); len(released) != len(namespaces) {
		t.Errorf("released in %v, it had locks in %v", released, namespaces)
	}
	mustBeFree(t, c.Nodes[1].URL, "kept", namespaces)

	nothingInFlight(t, c.Nodes[0].URL)
}

// watchEnds subscribes to the events of a namespace. The returned function returns the
// times at which the expiry of locks was reported, by lease.
func watchEnds(t *testing.T, url, namespace string) func() map[string]time.Time {
	t.Helper()
	events, err := proc.OpenStream(t.Context(), url, "/v1/namespaces/"+namespace+"/events", "")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { events.Close() })
	var mu sync.Mutex
	ends := map[string]time.Time{}
	go func() { // until the body is closed
		lines := bufio.NewScanner(events)
		for lines.Scan() {
			data, is := strings.CutPrefix(lines.Text(), "data: ")
			var e struct {
				Type  string
				Lease string `json:"lease_id"`
			}
			if is && json.Unmarshal([]byte(data), &e) == nil && e.Type == "expired" {
				mu.Lock()
				ends[e.Lease] = time.Now()
				mu.Unlock()
			}
		}
	}()
	return func() map[string]time.Time {
		mu.Lock()
		defer mu.Unlock()
		return maps.Clone(ends)
	}
}

// When a lease expires in its home group, its locks in other groups must be released soon
// afterwards, and not earlier. Each lease has a lock in every group.
func TestLocksInOtherGroupsAreFreeSoonAfterTheLeaseExpired(t *testing.T) {
	parallelUnlessTimed(t)
	leases := soak.Size(20, 100)
	c := proc.StartCluster(t, proc.Options{})
	namespaces := oneInEachGroup(t, c.Nodes[0].URL)
	c.SpreadLeaders(len(namespaces))
	var ends []func() map[string]time.Time
	for _, namespace := range namespaces {
		ends = append(ends, watchEnds(t, c.Nodes[0].URL, namespace))
	}
	for i := range leases {
		everywhere(t, c.Nodes[i%len(c.Nodes)], namespaces, fmt.Sprint("left-", i), shortTTL.String())
	}
	proc.Eventually(t, proc.Patience, "everything has expired", func() bool {
		return !slices.ContainsFunc(ends, func(in func() map[string]time.Time) bool { return len(in()) < leases })
	})
	var took []time.Duration
	home := ends[0]()
	for _, in := range ends[1:] {
		for lease, at := range in() {
			took = append(took, at.Sub(home[lease]))
		}
	}
	slices.Sort(took)
	p99 := took[len(took)*99/100]
	t.Logf("free elsewhere after the end at home: p50 %v, p99 %v, at most %v", took[len(took)/2], p99, took[len(took)-1])
	if p99 > promised(time.Second) {
		t.Errorf("p99 is %s", p99)
	}
	nothingInFlight(t, c.Nodes[0].URL)
}

// A lease is revoked while the group of one of its locks has no leader. The response must
// arrive only after that lock is released (R22).
func TestLeaseEndIsAcknowledgedByAllGroups(t *testing.T) {
	parallelUnlessTimed(t)
	c := proc.StartCluster(t, proc.Options{})
	namespaces := oneInEachGroup(t, c.Nodes[0].URL)
	c.SpreadLeaders(len(namespaces))
	home, remote := namespaces[0], namespaces[1]
	dying := c.AwaitLeader(c.Nodes[1].URL, remote)
	made, tokens := everywhere(t, c.Nodes[0], []string{home, remote}, "l", "60s")
	alive := c.OtherNodes(dying)[0]
	dying.Kill()
	ended := proc.SendRequest(t.Context(), "DELETE", alive.URL, "/v1/leases/"+made.StringField("lease"), nil, "").RequireStatus(t, 200)
	if released := tokensOf(ended, "released"); !maps.Equal(released, tokens) {
		t.Errorf("released %v, it held %v", released, tokens)
	}
	mustBeFree(t, alive.URL, "l", []string{home, remote})
}

// Granted multi-locks must survive the death of their coordinator, and its successor must
// serve the waiting ones.
func TestMultilocksOutliveTheirCoordinator(t *testing.T) {
	parallelUnlessTimed(t)
	c := proc.StartCluster(t, proc.Options{})
	namespaces := oneInEachGroup(t, c.Nodes[0].URL)
	c.SpreadLeaders(len(namespaces))
	home := c.AwaitLeader(c.Nodes[0].URL, namespaces[0])
	alive := c.OtherNodes(home)
	held := proc.PostJSON(alive[0].URL, "/v1/multilock/acquire", m{"locks": wanted(namespaces, "held"), "ttl": "10m"}).RequireStatus(t, 200)
	blocker := proc.PostJSON(alive[0].URL, acquirePath(namespaces[2], "busy"), m{"ttl": "10m"}).RequireStatus(t, 200)
	waited := make(chan proc.Response, 1)
	go func() {
		waited <- proc.SendRequest(context.Background(), "POST", alive[1].URL, "/v1/multilock/acquire",
			m{"locks": wanted(namespaces, "busy"), "ttl": "10m", "wait": "5m"}, "")
	}()
	proc.Eventually(t, proc.Patience, "the multi-lock waits", func() bool { return queueLength(alive[0].URL, namespaces[2], "busy") == 1 })
	home.Kill()
	mustHold(t, alive[0].URL, "held", held.StringField("lease_id"), tokensOf(held, "grants"))
	proc.Eventually(t, proc.Patience, "another leader waits for it", func() bool {
		return queueLength(alive[0].URL, namespaces[2], "busy") == 1
	})
	retry(t, func() proc.Response {
		return proc.PostJSON(alive[0].URL, releasePath(namespaces[2], "busy"), m{"lease": blocker.StringField("lease"), "token": blocker.NumberField("token")})
	})
	got := (<-waited).RequireStatus(t, 200)
	mustHold(t, alive[0].URL, "busy", got.StringField("lease_id"), tokensOf(got, "grants"))
	for _, a := range []proc.Response{held, got} {
		retry(t, func() proc.Response {
			return proc.PostJSON(alive[1].URL, "/v1/multilock/release", m{"lease": a.StringField("lease")})
		})
	}
	mustBeFree(t, alive[0].URL, "held", namespaces)
	mustBeFree(t, alive[0].URL, "busy", namespaces)
	nothingInFlight(t, alive[0].URL)
}

// The home's leader dies after the response to a multi-lock with a new lease, and before it has sent the delayed Finish
// (R45). The holder must keep all of its locks.
func TestMultilockOutlivesItsUnsentFinish(t *testing.T) {
	parallelUnlessTimed(t)
	c := proc.StartCluster(t, proc.Options{NodeArgs: []string{"--groups", "3"}})
	namespaces := oneInEachGroup(t, c.Nodes[0].URL)
	home, survivor := c.Nodes[0], c.Nodes[1]
	const tries = 20 // on a busy machine, the Finish can precede the kill
	for try := range tries {
		for i, leader := range []*proc.Node{home, survivor, survivor} {
			c.ChooseLeader(int64(i+1), leader)
		}
		lock := fmt.Sprint("try-", try)
		body := m{"locks": wanted(namespaces, lock), "ttl": "10m"}
		granted := proc.PostJSON(home.URL, "/v1/multilock/acquire", body).RequireStatus(t, 200)
		home.Kill()
		// A stale read does not resolve an intent, and the survivor is the first to apply a Finish.
		hasMissed := slices.ContainsFunc(namespaces[1:], func(namespace string) bool {
			a := proc.GetJSON(survivor.URL, lockPath(namespace, lock)+"?consistency=stale").RequireStatus(t, 200)
			return a.Body["reserved"] != true
		})
		mustKeepAndRelease(t, survivor.URL, lock, namespaces, granted)
		if !hasMissed {
			t.Logf("try %d has killed the leader before its Finish", try+1)
			return
		}
		home.Start()
		home.AwaitReady(proc.Patience)
	}
	t.Fatalf("in all %d tries, a Finish has preceded the kill: the test exercised nothing", tries)
}

// mustKeepAndRelease checks that the locks of a multi-lock are refused to a rival, have their tokens, and can be
// released. The rival comes first, because a read would resolve the intents.
func mustKeepAndRelease(t *testing.T, url, lock string, namespaces []string, granted proc.Response) {
	t.Helper()
	tokens := tokensOf(granted, "grants")
	if len(tokens) != len(namespaces) {
		t.Fatalf("granted %v of %v", tokens, namespaces)
	}
	for _, namespace := range slices.Backward(namespaces) { // the home is last: it has no leader at first
		var rival proc.Response
		proc.Eventually(t, proc.Patience, "the rival gets a response that is not 5xx", func() bool {
			rival = proc.PostJSON(url, acquirePath(namespace, lock), m{})
			return rival.Err == nil && rival.StatusCode < 500
		})
		if rival.ProblemCode != "lock_held" {
			t.Fatalf("a rival for %s/%s got %d %v", namespace, lock, rival.StatusCode, rival.Body)
		}
	}
	mustHold(t, url, lock, granted.StringField("lease_id"), tokens)
	locks := wanted(namespaces, lock)
	for i, namespace := range namespaces {
		locks[i]["token"] = tokens[namespace]
	}
	body := m{"lease": granted.StringField("lease"), "locks": locks}
	released := retry(t, func() proc.Response {
		return proc.SendRequest(t.Context(), "POST", url, "/v1/multilock/release", body, "release-"+lock)
	})
	if got := tokensOf(released, "released"); !maps.Equal(got, tokens) {
		t.Errorf("released %v, it held %v", got, tokens)
	}
	mustBeFree(t, url, lock, namespaces)
	nothingInFlight(t, url)
}
