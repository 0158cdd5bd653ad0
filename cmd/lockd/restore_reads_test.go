package main

import (
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"lockd/cmd/lockd/cli"
	"lockd/internal/testing/clitest"
	"lockd/internal/testing/proc"
)

// restoreOf stops a node, and starts another one from its backup.
func restoreOf(t *testing.T, old *clitest.Node, flags ...string) *clitest.Node {
	t.Helper()
	backup, dir := filepath.Join(t.TempDir(), "old.zip"), t.TempDir()
	mustRun(t, "cluster", "backup", backup, "--addr", old.URL)
	old.Stop()
	mustRun(t, append([]string{"restore", "--from", backup, "--data-dir", dir, "--groups=2"}, flags...)...)
	return start(t, io.Discard, "--data-dir", dir)
}

// R26: a restored lease may have lost its locks after the backup, so none of its tokens verifies, in any group.
func TestFencedLeaseVerifiesNowhere(t *testing.T) {
	t.Parallel()
	node := start(t, io.Discard, "--data-dir", t.TempDir(), "--groups=2")
	var locks []map[string]string
	for i := range 12 {
		locks = append(locks, map[string]string{"namespace": fmt.Sprint("n", i), "lock": "x"})
	}
	request := map[string]any{"ttl": "1h", "locks": locks}
	grants := proc.PostJSON(node.URL, "/v1/multilock/acquire", request).RequireStatus(t, http.StatusOK).Body["grants"]
	wantValid := func(when string, want bool) {
		t.Helper()
		groups := make(map[int64]bool)
		for _, g := range grants.([]any) {
			grant := g.(map[string]any)
			path := fmt.Sprintf("/v1/namespaces/%s/locks/x/verify?token=%.0f", grant["namespace"], grant["token"])
			for _, page := range []string{"", "&holders_after=9007199254740991"} { // the second lists no holder
				if got := proc.GetJSON(node.URL, path+page).RequireStatus(t, http.StatusOK).Body; got["valid"] != want {
					t.Errorf("%s: %s: %v", when, path+page, got)
				}
			}
			location := proc.GetJSON(node.URL, fmt.Sprint("/v1/cluster/ring?namespace=", grant["namespace"]))
			groups[location.RequireStatus(t, http.StatusOK).NumberField("group")] = true
		}
		if len(groups) != 2 {
			t.Fatalf("%s: the locks are in the groups %v", when, groups)
		}
	}
	wantValid("before a restore", true)
	node = restoreOf(t, node, "--keep-leases")
	wantValid("with --keep-leases", true)
	node = restoreOf(t, node)
	defer node.Stop()
	wantValid("after a restore", false)
}

func TestCommandsNameThePauseOfARestore(t *testing.T) {
	t.Parallel()
	node := start(t, io.Discard, "--data-dir", t.TempDir(), "--groups=1")
	if status, body := node.Acquire(t, `{"ttl":"1h"}`); status != http.StatusOK {
		t.Fatal(status, body)
	}
	requireTexts(t, mustRun(t, "status", "jobs/other", "--addr", node.URL), "jobs/other: free")
	node = restoreOf(t, node)
	defer node.Stop()

	const banner = "After a restore, no lock is granted until"
	for _, c := range []struct {
		line, says string
		status     int
	}{
		{"status jobs/other", "jobs/other: closed after a restore for ", cli.ExitOK},
		{"status jobs/nightly", banner, cli.ExitOK},
		{"status", banner, cli.ExitOK},
		{"locks", banner, cli.ExitOK},
		{"jobs", banner, cli.ExitOK},
		{"take jobs/other --reason test", "no known holder, but is closed after a restore", cli.ExitFailed},
		{"take jobs/nightly --reason test", "the lock stays closed after a restore", cli.ExitOK},
		{"take jobs/nightly --reason test --now", "is over, but the lock is closed after a restore", cli.ExitOK},
	} {
		status, stdout, stderr := lockd(t, append(strings.Fields(c.line), "--addr", node.URL)...)
		if text := stdout + stderr; status != c.status || !strings.Contains(text, c.says) || strings.Contains(text, "free") {
			t.Errorf("lockd %s exits with %d, want %d and %q:\n%s", c.line, status, c.status, c.says, text)
		}
	}
}
