//go:build slow

package e2e

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"

	"lockd/api"
	"lockd/internal/testing/proc"
)

// settleBatch sends a batch until one response has no result that a retry could change.
func settleBatch(t *testing.T, n *proc.Node, request api.BatchRequest) []api.BatchResult {
	t.Helper()
	var response api.BatchResults
	proc.Eventually(t, proc.Patience, "the batch has its results", func() bool {
		a := proc.PostJSON(n.URL, "/v1/batch", request)
		if a.StatusCode == 0 || a.StatusCode == 503 {
			return false
		}
		text, err := json.Marshal(a.RequireStatus(t, 200).Body)
		if err != nil {
			t.Fatal(err)
		}
		response = api.BatchResults{}
		if err := json.Unmarshal(text, &response); err != nil || len(response.Results) != len(request.Operations) {
			t.Fatalf("%s: %v", text, err)
		}
		return !slices.ContainsFunc(response.Results, func(r api.BatchResult) bool {
			return r.Code == api.Unavailable || r.Code == api.OutcomeUnknown
		})
	})
	return response.Results
}

func TestBatchOverSeveralGroupsTakesEffectOnceThroughKill(t *testing.T) {
	parallelUnlessTimed(t)
	const lane = "5b1f0c7e9a3d4e68b2c1"
	c := proc.StartCluster(t, proc.Options{})
	blocker := proc.PostJSON(c.Nodes[0].URL, acquirePath("jobs", "busy"), m{"ttl": "10m"}).RequireStatus(t, 200)
	acquires := api.BatchRequest{Lane: lane, Sequence: 1, TTL: "10m"}
	acquire := func(namespace, lock string) {
		name := api.LockName{Namespace: namespace, Lock: lock}
		acquires.Operations = append(acquires.Operations, api.BatchOperation{Op: api.BatchAcquire, LockName: name})
	}
	const free = 24
	for i := range free {
		acquire(fmt.Sprint("team-", i), "a")
	}
	acquire("jobs", "busy")
	acquire("jobs", "..")

	victim := c.AwaitLeader(c.Nodes[0].URL, "jobs")
	first := settleBatch(t, victim, acquires)
	groups := make(map[uint64]bool)
	releases := api.BatchRequest{Lane: lane, Sequence: 2}
	for i, r := range first[:free] {
		if r.Code != "" || r.Lease == "" || r.ExpiresInMillis <= 0 {
			t.Fatalf("acquire %d: %+v", i, r)
		}
		groups[r.Group] = true
		releases.Operations = append(releases.Operations,
			api.BatchOperation{Op: api.BatchRelease, LockName: acquires.Operations[i].LockName, Lease: r.Lease})
	}
	if len(groups) < 2 || first[free].Code != api.LockHeld || first[free+1].Code != "invalid_request" {
		t.Fatalf("results in %d groups: %+v", len(groups), first)
	}
	proc.PostJSON(victim.URL, "/v1/leases/"+first[0].Lease+"/keepalive", nil).RequireStatus(t, 200)
	// The retry must repeat the refusal, although the lock is free by then.
	proc.PostJSON(victim.URL, releasePath("jobs", "busy"), m{"lease": blocker.StringField("lease")}).RequireStatus(t, 200)

	victim.Kill()
	alive := c.OtherNodes(victim)
	for i, got := range settleBatch(t, alive[0], acquires) {
		want := first[i]
		if got.Code != want.Code || got.Lease != want.Lease || got.Token != want.Token || got.Repeated != (i < free) {
			t.Errorf("operation %d: the retry got %+v after %+v", i, got, want)
		}
	}
	for _, n := range alive {
		for i, r := range settleBatch(t, n, releases) {
			if r.Code != "" || r.Token != first[i].Token {
				t.Errorf("release %d at %s: %+v", i, n.Name, r)
			}
		}
	}
	for i, r := range settleBatch(t, alive[1], acquires)[:free] {
		if r.Code != api.StaleSequence {
			t.Errorf("operation %d of a late copy: %+v", i, r)
		}
	}
	for _, op := range acquires.Operations[:free+1] {
		a := retry(t, func() proc.Response { return proc.GetJSON(alive[0].URL, lockPath(op.Namespace, op.Lock)) })
		if len(holders(a)) > 0 {
			t.Errorf("a lock is left: %v", a.Body)
		}
	}
	for _, n := range c.Nodes {
		if lines := n.OutputLines(lane); len(lines) > 0 {
			t.Errorf("%s has logged the lane: %v", n.Name, lines)
		}
	}
}
