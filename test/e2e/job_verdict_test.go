//go:build slow

package e2e

import (
	"fmt"
	"net/http"
	"testing"

	"lockd/api"
	lockclient "lockd/client"
	"lockd/internal/testing/proc"
)

// A new leader has heard from no client, and starts counting their silence anew. That must not pass for a renewal.
func TestR48ElectionIsNoRenewal(t *testing.T) {
	t.Parallel()
	c := proc.StartCluster(t, proc.Options{NodeArgs: []string{"--groups", "1"}})
	nodes := lockclient.New(c.NodeURLs()...)
	do := func(r lockclient.Request, response any) {
		t.Helper()
		if err := nodes.Do(t.Context(), r, response); err != nil {
			t.Fatal(err)
		}
	}
	name := api.LockName{Namespace: "jobs", Lock: "nightly"}
	verdict := api.JobVerdict{Recheck: "hold=1h"}
	recheck := func(after string, want api.Verdict) {
		t.Helper()
		var state api.LockState
		do(lockclient.Request{Lock: name, Header: http.Header{api.JobHeader: {verdict.Recheck}}}, &state)
		if verdict = *state.Job; verdict.Verdict != want {
			t.Fatalf("after %s, the verdict is %+v, want %s", after, verdict, want)
		}
	}
	var grant api.Grant
	do(lockclient.Request{Method: "POST", Lock: name, Path: "/acquire", IdempotencyKey: "a", Body: m{"ttl": "1h"}}, &grant)
	keepalive := lockclient.Request{Method: "POST", Lock: name, Path: "/keepalive"}
	keepalive.Body = m{"lease": grant.Lease, "ttl": "1m"}
	do(keepalive, nil)
	recheck("the start", api.VerdictPending)

	var location api.NamespaceLocation
	do(lockclient.Request{Path: "/v1/cluster/ring?namespace=jobs"}, &location)
	for _, next := range c.Nodes {
		path := fmt.Sprintf("/v1/cluster/groups/%d/leader", location.Group)
		retry(t, func() proc.Response { return proc.PostJSON(next.URL, path, m{"node": next.Name}) })
		recheck("a hand-over", api.VerdictPending)
	}
	c.Nodes[len(c.Nodes)-1].Kill()
	recheck("an election", api.VerdictPending)
	do(keepalive, nil)
	recheck("a renewal", api.VerdictBusy)
}
