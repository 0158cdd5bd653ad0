//go:build slow

package e2e

import (
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"lockd/internal/testing/proc"
)

// The founder loses its data while its peers are paused, so it has a holder and a waiter by the time they call.
func TestR34FounderWithAnEmptyDirectory(t *testing.T) {
	t.Parallel()
	c := proc.StartCluster(t, proc.Options{NodeCount: 1})
	founder, peer := c.Nodes[0], c.JoinNewNode()
	peer.Pause()
	founder.Kill()
	if err := os.RemoveAll(founder.DataDir); err != nil {
		t.Fatal(err)
	}
	founder.Start()
	founder.AwaitReady(proc.Patience)
	held := proc.PostJSON(founder.URL, acquirePath("jobs", "one"), m{"ttl": "10m"}).RequireStatus(t, 200)
	keepalive := "/v1/leases/" + held.StringField("lease") + "/keepalive"
	waiter := make(chan proc.Response, 1)
	go func() { waiter <- proc.PostJSON(founder.URL, acquirePath("jobs", "one"), m{"wait": "1m"}) }()
	proc.Eventually(t, proc.Patience, "a waiter", func() bool {
		return proc.GetJSON(founder.URL, lockPath("jobs", "one")).NumberField("queue_length") == 1
	})

	peer.Resume()
	(<-waiter).RequireStatus(t, 503)
	peer.Kill()
	override := "--confirm-new-cluster " + held.Header.Get("Lockd-Cluster")
	for range 2 {
		proc.Eventually(t, proc.Patience, "a refusal with advice", func() bool {
			return strings.Contains(proc.PostJSON(founder.URL, keepalive, nil).StringField("detail"), override)
		})
		proc.PostJSON(founder.URL, acquirePath("jobs", "two"), m{}).RequireStatus(t, 503)
		proc.GetJSON(founder.URL, lockPath("jobs", "two")).RequireStatus(t, 503)
		requireClosedConnection(t, founder.URL+lockPath("jobs", "two"), nil)
		proc.GetJSON(founder.URL, "/readyz").RequireStatus(t, 503)
		founder.Kill()
		founder.Start()
	}

	founder.Kill()
	founder.Args = append(founder.Args, strings.Fields(override)...)
	founder.Start()
	founder.AwaitReady(proc.Patience)
	proc.PostJSON(founder.URL, keepalive, nil).RequireStatus(t, 200)
	requireClosedConnection(t, founder.URL+lockPath("jobs", "two"), http.Header{"Lockd-Cluster": {"another"}})
}

// The emptied founder has a new CA, so no handshake with its former peer succeeds.
func TestR34SecuredFounderWithAnEmptyDirectory(t *testing.T) {
	t.Parallel()
	c := startInvitedCluster(t)
	founder := c.Nodes[0]
	c.join("n2")
	founder.Kill()
	if err := os.RemoveAll(founder.DataDir); err != nil {
		t.Fatal(err)
	}
	founder.Start()
	proc.Eventually(t, proc.Patience, "the founder stops", func() bool {
		return len(founder.OutputLines("--confirm-new-cluster")) > 0
	})
	token, err := os.ReadFile(filepath.Join(founder.DataDir, "admin.token"))
	if err != nil {
		t.Fatal(err)
	}
	c.adminToken = strings.TrimSpace(string(token))
	c.ask("POST", acquirePath("jobs", "one"), m{}).RequireStatus(t, 503)
	c.ask("GET", "/readyz", nil).RequireStatus(t, 503)
}

// requireClosedConnection checks that a retry of a request would let a load balancer choose another node.
func requireClosedConnection(t *testing.T, url string, header http.Header) {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	maps.Copy(request.Header, header)
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if !response.Close {
		t.Errorf("the connection stays open after %s", response.Status)
	}
}
