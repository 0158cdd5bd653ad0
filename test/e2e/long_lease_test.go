//go:build slow

package e2e

import (
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"lockd/internal/testing/proc"
)

const (
	freezeNamespace = "deploy"
	freezeOwner     = "holiday freeze"
	freezeTTL       = 14 * 24 * time.Hour
)

// freeze is a lock under a long lease.
type freeze struct {
	lock, secret, leaseID string
	token                 int64
	requestedAt           time.Time
}

func startFreeze(t *testing.T, url, lock string) *freeze {
	t.Helper()
	requestedAt := time.Now()
	grant := proc.PostJSON(url, acquirePath(freezeNamespace, lock), m{"ttl": "14d", "owner": freezeOwner})
	mustPermitAnHour(t, grant.RequireStatus(t, 200))
	return &freeze{
		lock: lock, secret: grant.StringField("lease"), leaseID: grant.StringField("lease_id"),
		token: grant.NumberField("token"), requestedAt: requestedAt,
	}
}

func mustPermitAnHour(t *testing.T, r proc.Response) {
	t.Helper()
	if d := time.Duration(r.NumberField("expires_in_ms")) * time.Millisecond; d > time.Hour || d < 55*time.Minute {
		t.Errorf("R26: the response permits work for %s, want an hour: %v", d, r.Body)
	}
}

// postUntilDecided retries a request while the cluster elects leaders or is closed.
func postUntilDecided(t *testing.T, url, path string, body any) (r proc.Response) {
	t.Helper()
	proc.Eventually(t, proc.Patience, "a response that is not 5xx", func() bool {
		r = proc.PostJSON(url, path, body)
		return r.Err == nil && r.StatusCode < 500
	})
	return r
}

func (f *freeze) renew(t *testing.T, url string) proc.Response {
	t.Helper()
	return postUntilDecided(t, url, "/v1/leases/"+f.secret+"/keepalive", nil)
}

// mustKeepOthersOut checks that the original grant still holds the lock, and that a read shows its real end.
func (f *freeze) mustKeepOthersOut(t *testing.T, url string) {
	t.Helper()
	postUntilDecided(t, url, acquirePath(freezeNamespace, f.lock), m{}).RequireStatus(t, 409)
	view := retry(t, func() proc.Response { return proc.GetJSON(url, lockPath(freezeNamespace, f.lock)) })
	if tokens := holders(view); len(tokens) != 1 || tokens[0] != f.token {
		t.Fatalf("the lock is %v, want it held under token %d", view.Body, f.token)
	}
	holder := proc.Response{Body: view.Body["holders"].([]any)[0].(m)}
	if holder.StringField("lease_id") != f.leaseID || holder.StringField("owner") != freezeOwner {
		t.Errorf("the holder is %v, want lease %s of %q", holder.Body, f.leaseID, freezeOwner)
	}
	left := time.Duration(holder.NumberField("expires_in_ms")) * time.Millisecond
	if least := freezeTTL - time.Since(f.requestedAt) - time.Second; left < least || left > freezeTTL {
		t.Errorf("%s ends in %s, want %s to %s", f.lock, left, least, freezeTTL)
	}
}

func (f *freeze) mustBeOver(t *testing.T, url string) {
	t.Helper()
	next := postUntilDecided(t, url, acquirePath(freezeNamespace, f.lock), m{}).RequireStatus(t, 200)
	if next.NumberField("token") <= f.token {
		t.Errorf("S2: token %d after %d", next.NumberField("token"), f.token)
	}
}

// Two freezes go through all that can happen to a cluster in two weeks. The owner of one fetches its new secret after
// the rotation of the lease key. The other is never renewed. Covers R26.
func TestFreezeOutlastsEverything(t *testing.T) {
	t.Parallel()
	c := proc.StartCluster(t, proc.Options{NodeArgs: []string{"--groups", "2"}})
	url := c.Nodes[0].URL
	tended, forgotten := startFreeze(t, url, "production"), startFreeze(t, url, "staging")
	outlast := func(event, url string) {
		t.Helper()
		t.Log("after", event)
		tended.mustKeepOthersOut(t, url)
		forgotten.mustKeepOthersOut(t, url)
	}

	for _, n := range c.Nodes {
		n.Signal(syscall.SIGTERM)
		n.AwaitExit(proc.Patience)
		startAndAwait(n)
	}
	outlast("a rolling restart", url)

	killTogether(c.Nodes)
	startAndAwait(c.Nodes...)
	outlast("a crash of all nodes", url)

	for range 2 {
		leader := c.AwaitLeader(url, freezeNamespace)
		leader.Kill()
		outlast("an election", c.OtherNodes(leader)[0].URL)
		startAndAwait(leader)
	}

	home := proc.GetJSON(url, "/v1/cluster/ring?namespace="+freezeNamespace).RequireStatus(t, 200).NumberField("group")
	lockd(t, "cluster", "groups", "remove", fmt.Sprint(home), "--wait", "--addr", url)
	outlast("a move", url)

	rotateLeaseKeyUnder(t, c, tended)
	outlast("a rotation of the lease key", url)

	backup := filepath.Join(t.TempDir(), "backup.zip")
	lockd(t, "cluster", "backup", backup, "--addr", url)
	killTogether(c.Nodes)
	checkRestoredFreezes(t, c, backup, tended, forgotten)
}

func startAndAwait(nodes ...*proc.Node) {
	for _, n := range nodes {
		n.Start()
	}
	for _, n := range nodes {
		n.AwaitReady(proc.Patience)
	}
}

// rotateLeaseKeyUnder rotates the lease key with the shortest possible grace, and gives a freeze its new secret.
func rotateLeaseKeyUnder(t *testing.T, c *proc.Cluster, f *freeze) {
	t.Helper()
	n, old := c.Nodes[0], f.secret
	output := lockd(t, "access", "rotate-lease-key", "--grace", "1h", "--data-dir", n.DataDir)
	if !strings.Contains(output, "long lease") {
		t.Errorf("the rotation does not warn of long leases:\n%s", output)
	}
	renewal := f.renew(t, n.URL).RequireStatus(t, 200)
	mustPermitAnHour(t, renewal)
	f.secret = renewal.StringField("lease")
	if f.secret == "" || f.secret == old {
		t.Fatalf("the keepalive returns no new secret: %v", renewal.Body)
	}
}

// checkRestoredFreezes restores a dead cluster in every way, and ends the freezes in each new cluster.
func checkRestoredFreezes(t *testing.T, c *proc.Cluster, backup string, tended, forgotten *freeze) {
	one, other := "--from-data-dir="+c.Nodes[0].DataDir, "--from-data-dir="+c.Nodes[1].DataDir
	for _, restore := range []struct {
		name     string
		args     []string
		isFenced bool
	}{
		{"a backup with its leases", []string{"--from", backup, "--closed-for=0", "--keep-leases"}, false},
		{"a backup", []string{"--from", backup, "--closed-for=1s"}, true},
		{"a majority of directories with its leases", []string{one, other, "--closed-for=1s", "--keep-leases"}, false},
		{"a majority of directories", []string{one, other, "--closed-for=1s"}, true},
		{"one directory", []string{one, "--closed-for=1s"}, true},
	} {
		t.Run(restore.name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "restored")
			output := lockd(t, append([]string{"restore", "--data-dir", dir, "--name", "n1"}, restore.args...)...)
			restored := proc.StartCluster(t, proc.Options{NodeCount: 1, DataDir: func(int) string { return dir }})
			url := restored.Nodes[0].URL
			if renewal := tended.renew(t, url); restore.isFenced {
				renewal.RequireStatus(t, 404)
			} else {
				mustPermitAnHour(t, renewal.RequireStatus(t, 200))
			}
			for _, f := range []*freeze{tended, forgotten} {
				if !strings.Contains(output, f.leaseID) {
					t.Errorf("the restore does not list lease %s:\n%s", f.leaseID, output)
				}
				f.mustKeepOthersOut(t, url)
			}
			release := proc.PostJSON(url, releasePath(freezeNamespace, tended.lock), m{"lease": tended.secret})
			release.RequireStatus(t, 200)
			tended.mustBeOver(t, url)
			lockd(t, "take", freezeNamespace+"/"+forgotten.lock, "--reason", "forgotten", "--now", "--addr", url)
			forgotten.mustBeOver(t, url)
		})
	}
}
