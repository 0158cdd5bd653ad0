package accesscmd_test

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"lockd/api"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/datadir"
	"lockd/internal/access"
	"lockd/internal/testing/testenv"
)

func TestSecuredNode(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(testenv.ShortTempDir(t), "data")
	node := start(t, io.Discard, "--data-dir", dir, "--secure")
	node.Authorities = filepath.Join(dir, datadir.Authorities)
	admin := readAdminToken(t, dir)
	run := func(want int, args ...string) string {
		t.Helper()
		status, stdout, stderr := lockd(t, append(append([]string{"access"}, args...), "--data-dir", dir)...)
		if status != want {
			t.Fatalf("lockd access %v: exit status %d: %s%s", args, status, stdout, stderr)
		}
		return strings.TrimSpace(stdout)
	}
	const acquire = "/v1/namespaces/jobs/locks/deploy-1/acquire"
	if got := node.StatusAs(t, "", "POST", acquire); got != http.StatusUnauthorized {
		t.Errorf("without a token: %d", got)
	}
	if got := node.StatusAs(t, admin, "POST", acquire); got != http.StatusOK {
		t.Errorf("with the admin token: %d", got)
	}
	ci := run(cli.ExitOK, "token", "ci", "lock:jobs/deploy-*", "read:jobs")
	if got := node.StatusAs(t, ci, "POST", acquire); got != http.StatusConflict {
		t.Errorf("with the token of ci: %d", got)
	}
	if got := node.StatusAs(t, ci, "POST", "/v1/namespaces/jobs/locks/nightly/acquire"); got != http.StatusForbidden {
		t.Errorf("for another lock: %d", got)
	}
	if got := run(cli.ExitOK, "can", "ci", "lock", "jobs/deploy-2"); got != "yes, by the rule lock:jobs/deploy-*" {
		t.Errorf("can: %q", got)
	}
	if got := run(cli.ExitFailed, "can", "ci", "operate"); got != "no" {
		t.Errorf("can: %q", got)
	}
	if got := run(cli.ExitOK, "allow", "anyone", "metrics"); got != "anyone has the rules metrics" {
		t.Errorf("allow: %q", got)
	}
	if got := node.StatusAs(t, "", "GET", "/metrics"); got != http.StatusOK {
		t.Errorf("metrics for anyone: %d", got)
	}
	run(cli.ExitOK, "allow", "anyone")
	id, _, _ := access.ParseToken(ci)
	newer := run(cli.ExitOK, "rotate", string(id), "--grace", "0s")
	if old, now := node.StatusAs(t, ci, "GET", "/v1/leases"), node.StatusAs(t, newer, "GET", "/v1/leases"); old != http.StatusUnauthorized || now != http.StatusOK {
		t.Errorf("after the rotation, the old token gives %d and the new one %d", old, now)
	}
	newID, _, _ := access.ParseToken(newer)
	if got := run(cli.ExitOK, "revoke", string(newID)); got != string(newID)+" is refused by n1" {
		t.Errorf("revoke: %q", got)
	}
	if got := node.StatusAs(t, newer, "GET", "/v1/leases"); got != http.StatusUnauthorized {
		t.Errorf("with a revoked token: %d", got)
	}

	// Who can read the data directory is never locked out, whatever LOCKD_ADDR is.
	run(cli.ExitOK, "recover", "--addr", "https://n1.example.com:8080")
	recovered := readAdminToken(t, dir)
	var p api.AccessPolicy
	if err := json.Unmarshal([]byte(run(cli.ExitOK, "list", "--output", "json")), &p); err != nil || recovered == admin || !p.Secured || len(p.Tokens) != 3 || len(p.Grants) != 0 {
		t.Errorf("the policy is %+v, %v", p, err)
	}
	if got := node.StatusAs(t, recovered, "GET", "/v1/access"); got != http.StatusOK {
		t.Errorf("with the recovered token: %d", got)
	}
	if status := node.Stop(); status != cli.ExitOK {
		t.Fatalf("exit status %d", status)
	}

	// The cluster stays secured, also without the flag, and the token is kept.
	node = start(t, io.Discard, "--data-dir", dir)
	if got := node.StatusAs(t, "", "GET", "/v1/cluster"); got != http.StatusUnauthorized {
		t.Errorf("after a restart without --secure: %d", got)
	}
	if got := node.StatusAs(t, recovered, "GET", "/v1/cluster"); got != http.StatusOK {
		t.Errorf("after a restart, with the token: %d", got)
	}
	node.Stop()
}

func TestOpenClusterIsSecured(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(testenv.ShortTempDir(t), "data")
	node := start(t, io.Discard, "--data-dir", dir)
	if status, _, stderr := lockd(t, "access", "token", "me", "admin", "--addr", node.URL); status != cli.ExitFailed || !strings.Contains(stderr, "admin.sock") {
		t.Errorf("a client makes a token of an open cluster: %d %s", status, stderr)
	}
	if got := node.StatusAs(t, "", "GET", "/v1/cluster"); got != http.StatusOK {
		t.Errorf("open: %d", got)
	}
	if status, _, stderr := lockd(t, "access", "enable", "--data-dir", dir); status != cli.ExitFailed || !strings.HasPrefix(stderr, "n1 will get certificates") {
		t.Errorf("enable, without an answer to its question: %d %s", status, stderr)
	}
	if status, stdout, stderr := lockd(t, "access", "enable", "--yes", "--data-dir", dir); status != cli.ExitOK || !strings.Contains(stdout, "the cluster is secured") {
		t.Fatalf("enable: %d %s%s", status, stdout, stderr)
	}
	// Clients without a token go on until an operator ends that.
	if got := node.StatusAs(t, "", "GET", "/v1/cluster"); got != http.StatusOK {
		t.Errorf("secured, without a token: %d", got)
	}
	if got := node.StatusAs(t, "", "GET", "/v1/access"); got != http.StatusUnauthorized {
		t.Errorf("the tokens, without one: %d", got)
	}
	if status, _, stderr := lockd(t, "access", "allow", "anyone", "--data-dir", dir); status != cli.ExitOK {
		t.Fatalf("allow: %d %s", status, stderr)
	}
	if got := node.StatusAs(t, "", "GET", "/v1/cluster"); got != http.StatusUnauthorized {
		t.Errorf("after all clients have tokens, without one: %d", got)
	}
	if got := node.StatusAs(t, readAdminToken(t, dir), "GET", "/v1/cluster"); got != http.StatusOK {
		t.Errorf("secured, with the admin token: %d", got)
	}
	node.Stop()
}

// A node that is told to be secured must not serve a cluster that is open.
func TestSecureNodeRefusesAnOpenCluster(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(testenv.ShortTempDir(t), "data")
	start(t, io.Discard, "--data-dir", dir).Stop()
	status, _, stderr := lockd(t, "serve", "--listen=127.0.0.1:0", "--peer-listen=127.0.0.1:0", "--data-dir", dir, "--secure")
	if status != cli.ExitFailed || !strings.Contains(stderr, "lockd access enable") {
		t.Errorf("exit status %d: %s", status, stderr)
	}
}

// The user of a token hears in time that it ends, from every command that uses it.
func TestCommandsTellThatTheirTokenEnds(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(testenv.ShortTempDir(t), "data")
	node := start(t, io.Discard, "--data-dir", dir, "--secure")
	defer node.Stop()
	newToken := func(ttl string) string {
		status, stdout, stderr := lockd(t, "access", "token", "ci", "admin", "--ttl", ttl, "--data-dir", dir)
		if status != cli.ExitOK {
			t.Fatal(stderr)
		}
		return strings.TrimSpace(stdout)
	}
	ending := newToken("24h")
	for _, tt := range []struct {
		token string
		told  int
		args  []string
	}{
		{ending, 1, []string{"run", "jobs/a", "--", "true"}},
		{ending, 1, []string{"acquire", "--ttl=30s", "jobs/b"}},
		{ending, 1, []string{"status", "jobs/b"}},
		{ending, 1, []string{"take", "jobs/b", "--reason", "test"}},
		{ending, 1, []string{"cluster", "status"}},
		{ending, 1, []string{"cluster", "backup", filepath.Join(t.TempDir(), "backup.zip")}},
		{newToken("1000h"), 0, []string{"locks"}},
	} {
		var stderr bytes.Buffer
		cmd := exec.Command(os.Args[0], tt.args...)
		cmd.Env = append(os.Environ(), runMainVariable+"=1", "LOCKD_ADDR="+node.URL, "LOCKD_CACERT="+filepath.Join(dir, datadir.Authorities), "LOCKD_TOKEN="+tt.token)
		cmd.Stderr = &stderr
		if err := cmd.Run(); err != nil {
			t.Errorf("lockd %v: %v", tt.args, err)
		}
		if told := strings.Count(stderr.String(), "the access token ends at "); told != tt.told {
			t.Errorf("lockd %v tells %d times that the token ends: %s", tt.args, told, &stderr)
		}
	}
}
