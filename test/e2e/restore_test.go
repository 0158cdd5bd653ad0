//go:build slow

package e2e

import (
	"maps"
	"path/filepath"
	"strings"
	"testing"

	"lockd/internal/testing/proc"
	"lockd/internal/testing/soak"
)

// All nodes are lost, and the backup is older than their latest grants. A new cluster
// from this backup must have the same holders and tokens as the backup, and later tokens
// must be greater than all tokens of the old cluster.
func TestRestoreAfterAllNodesAreGone(t *testing.T) {
	t.Parallel()
	c := proc.StartCluster(t, proc.Options{})
	pair := proc.PostJSON(c.Nodes[0].URL, "/v1/multilock/acquire", m{"ttl": "10m", "locks": []m{{"namespace": "left", "lock": "x"}, {"namespace": "right", "lock": "x"}}}).RequireStatus(t, 200)
	tokens := map[string]int64{}
	for _, g := range pair.Body["grants"].([]any) {
		tokens[g.(m)["namespace"].(string)] = int64(g.(m)["token"].(float64))
	}
	l := startLoad(t, c, 8)
	l.awaitProgress(soak.Size(100, 300))
	l.mu.Lock()
	held := maps.Clone(l.held)
	l.mu.Unlock()
	file := filepath.Join(t.TempDir(), "backup.zip")
	t.Log(lockd(t, "cluster", "backup", file, "--addr", strings.Join(c.NodeURLs(), ",")))
	l.awaitProgress(soak.Size(100, 300))
	l.stop(c.Nodes[0].URL)
	for _, n := range c.Nodes {
		n.Kill()
	}

	dir := filepath.Join(t.TempDir(), "restored")
	t.Log(lockd(t, "restore", "--from", file, "--data-dir", dir, "--name", "n1", "--groups", "6", "--closed-for", "1s"))
	again := proc.StartCluster(t, proc.Options{NodeCount: 1, DataDir: func(int) string { return dir }})
	again.JoinNewNode()
	url := again.JoinNewNode().URL
	mustHold(t, url, "x", pair.StringField("lease_id"), tokens)
	proc.PostJSON(url, "/v1/leases/"+pair.StringField("lease")+"/keepalive", nil).RequireStatus(t, 404) // R26
	if len(held) == 0 || len(held) == len(l.held) {
		t.Fatalf("%d locks kept before the backup, %d altogether: the test exercised too little", len(held), len(l.held))
	}
	for lock, token := range held {
		namespace, name, _ := strings.Cut(lock, "/")
		if h := holders(proc.GetJSON(url, lockPath(namespace, name)).RequireStatus(t, 200)); len(h) != 1 || h[0] != token {
			t.Errorf("%s was granted with token %d and is held by %v", lock, token, h)
		}
	}
	proc.Eventually(t, proc.Patience, "a grant", func() bool {
		return proc.PostJSON(url, acquirePath("new", "lock"), m{"ttl": "1s"}).StatusCode == 200
	})
	for lock, token := range l.tokens {
		if _, ok := held[lock]; ok {
			continue
		}
		namespace, name, _ := strings.Cut(lock, "/")
		if a := proc.PostJSON(url, acquirePath(namespace, name), m{"wait": "0s"}); a.StatusCode != 409 && a.RequireStatus(t, 200).NumberField("token") <= token {
			t.Errorf("S2: %s: token %d after %d", lock, a.NumberField("token"), token)
		}
	}
}
