//go:build slow

package e2e

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"regexp"
	"slices"
	"sync/atomic"
	"testing"

	"lockd/internal/testing/proc"
)

// One command explains four nights, although other locks have overflowed the history, its namespace may have moved,
// and no node of those nights is left.
func TestFourNightsAreExplained(t *testing.T) {
	t.Parallel()
	c := proc.StartCluster(t, proc.Options{NodeCount: 3, NodeArgs: []string{"--groups", "2"}})
	first := c.Nodes[0]

	startJob(t, c, "--owner failing jobs/nightly", "working; exit 3").wantLine("working").finish(3)

	hung := startJob(t, c, "--owner hanging --max-time 1s jobs/nightly", "working").wantLine("working")
	hung.wantLine("").finish(123)

	addr, cutOff := startProxyThatFails(t, first.URL)
	lonely := startJob(t, c, "--owner lonely --ttl 3s --addr "+addr+" jobs/nightly", "working").wantLine("working")
	cutOff()
	lonely.wantLine("").finish(124)

	taken := startJob(t, c, "--owner taken --ttl 3s jobs/nightly", "working").wantLine("working")
	lockd(t, "take", "--addr", first.URL, "--reason", "the export hangs", "jobs/nightly")
	taken.wantLine("").finish(124)

	isLogged := func(n *proc.Node) bool { return len(n.OutputLines(`"lock":"jobs/nightly","owner":"lonely"`)) > 0 }
	if !slices.ContainsFunc(c.Nodes, isLogged) {
		t.Error("no node has logged the expiry")
	}

	overflowHistory(t, first)
	cluster := newElastic(t, c, 0)
	cluster.change("POST", "/v1/cluster/groups", m{"add": 2})
	for _, n := range slices.Clone(c.Nodes) {
		other := c.OtherNodes(n)[0]
		lockd(t, "cluster", "remove", "--addr", other.URL, "--force", n.Name)
		n.AwaitExit(proc.Patience)
		c.ReplaceRemovedNode(n)
		proc.Eventually(t, proc.Patience, "three replicas", func() bool {
			return regexp.MustCompile(`(?m)^tolerates the failure`).MatchString(lockd(t, "cluster", "status", "--addr", n.URL))
		})
	}

	want := regexp.MustCompile(`taken +\d+ +taken away.*: the export hangs\n` +
		`.*lonely +\d+ +expired\n` +
		`.*hanging +\d+ +failed with status 123: stopped after --max-time\n` +
		`.*failing +\d+ +failed with status 3: the command failed\n`)
	for _, n := range c.Nodes {
		if got := lockd(t, "history", "--addr", n.URL, "jobs/nightly"); !want.MatchString(got) {
			t.Errorf("at %s:\n%s", n.Name, got)
		}
	}
}

// startProxyThatFails passes requests on to a node until cutOff is called.
func startProxyThatFails(t *testing.T, node string) (addr string, cutOff func()) {
	target, err := url.Parse(node)
	if err != nil {
		t.Fatal(err)
	}
	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.ModifyResponse = func(r *http.Response) error {
		r.Header.Del("Lockd-Leader") // or the client would go around the proxy
		return nil
	}
	var isCutOff atomic.Bool
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if isCutOff.Load() {
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	return server.URL, func() { isCutOff.Store(true) }
}

// overflowHistory lets more holds expire in the namespace jobs than its group can remember.
func overflowHistory(t *testing.T, n *proc.Node) {
	const batches, batchSize = 40, 250
	name := func(i int) string { return fmt.Sprintf("%0400d", i) }
	for batch := range batches {
		var operations []m
		for i := range batchSize {
			operations = append(operations, m{"op": "acquire", "namespace": "jobs", "lock": name(batch*batchSize + i)})
		}
		proc.PostJSON(n.URL, "/v1/batch", m{"ttl": "1s", "operations": operations}).RequireStatus(t, 200)
	}
	holds := func(i int) int {
		history := proc.GetJSON(n.URL, lockPath("jobs", name(i))+"/history").RequireStatus(t, 200)
		return len(history.Body["holds"].([]any))
	}
	proc.Eventually(t, proc.Patience, "the last expiry has displaced the first", func() bool {
		return holds(batches*batchSize-1) == 1 && holds(0) == 0
	})
}
