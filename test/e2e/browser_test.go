//go:build browser

package e2e

import (
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"lockd/internal/testing/proc"
	"lockd/test/internal/browser"
)

// heldTokens returns the last fencing token of each held lock of a namespace.
func heldTokens(t *testing.T, url, namespace string) map[string]int64 {
	t.Helper()
	tokens := make(map[string]int64)
	locks, _ := proc.GetJSON(url, "/v1/namespaces/"+namespace+"/locks?held=true").RequireStatus(t, 200).Body["locks"].([]any)
	for _, l := range locks {
		tokens[l.(m)["lock"].(string)] = int64(l.(m)["last_token"].(float64))
	}
	return tokens
}

// Pages of other sites read nothing from an open node on loopback, and change nothing. The same
// page can do everything under a host name that the node allows.
func TestForeignPagesCannotUseANode(t *testing.T) {
	consul := proc.FreeAddress(t)
	n := proc.StartCluster(t, proc.Options{NodeCount: 1, NodeArgs: []string{"--consul-listen", consul, "--allowed-hosts", "friend.example"}}).Nodes[0]
	checkForeignPages(t, n, consul)
}

// A listener on all addresses accepts any Host from programs, so there the node must recognize the browser.
func TestForeignPagesCannotUseANodeOnAllAddresses(t *testing.T) {
	t.Parallel()
	inOwnNetwork(t, func() {
		n := proc.NewCluster(t, proc.Options{NodeCount: 1, NodeArgs: []string{
			"--listen", "0.0.0.0:8080", "--consul-listen", "0.0.0.0:8500", "--allowed-hosts", "friend.example",
		}}).Nodes[0]
		n.URL = "http://127.0.0.1:8080"
		n.Start()
		n.AwaitReady(time.Minute)

		r := httptest.NewRequest("GET", n.URL+"/v1/namespaces/jobs/locks", nil)
		r.Host, r.RequestURI = "evil.example", ""
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			t.Fatalf("a program gets %s under the name of the page", resp.Status)
		}
		checkForeignPages(t, n, "127.0.0.1:8500")
	})
}

// checkForeignPages opens pages of other sites beside a node that allows the host friend.example.
func checkForeignPages(t *testing.T, n *proc.Node, consul string) {
	held := proc.PostJSON(n.URL, acquirePath("jobs", "held"), m{"ttl": "10m"}).RequireStatus(t, 200)
	browser.RunForeignPages(t, n.URL, "http://"+consul)
	if locks := heldTokens(t, n.URL, "jobs"); !maps.Equal(locks, map[string]int64{"held": held.NumberField("token")}) {
		t.Errorf("the pages have changed the locks: %v", locks)
	}
	if locks := heldTokens(t, n.URL, "consul"); len(locks) > 0 {
		t.Errorf("the pages have taken %v through Consul's API", locks)
	}

	friend := browser.Attack{PageHost: "friend.example", NodeURL: n.URL, Rebinds: true}
	tab := browser.OpenTab(t)
	read := friend.RunIn(tab)
	for _, way := range []string{"fetch", "fetch no-cors", "iframe", "EventSource", "post", "post json", "post no-cors", "form", "force",
		"fetch disguised (*)", "fetch disguised ()", "backup"} {
		if read[way] == "" {
			t.Errorf("a page of an allowed host reads nothing by %s: the test exercised nothing", way)
		}
	}
	if locks := slices.Sorted(maps.Keys(heldTokens(t, n.URL, "jobs"))); !slices.Equal(locks, []string{"form", "json", "no-cors", "post"}) {
		t.Errorf("a page of an allowed host has left the locks %v", locks)
	}
	friend.NodeURL = "http://" + consul
	if read := friend.RunIn(tab); read["consul"] != "true" || len(heldTokens(t, n.URL, "consul")) != 1 {
		t.Errorf("a page of an allowed host cannot use Consul's API: %v", read)
	}
}
