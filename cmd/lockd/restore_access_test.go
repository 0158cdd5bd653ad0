package main

import (
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/datadir"
	"lockd/internal/access"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/testenv"
	"lockd/sharding"
)

func TestRestoreOfASecuredCluster(t *testing.T) {
	t.Parallel()
	dir := testenv.ShortTempDir(t)
	path := func(names ...string) string { return filepath.Join(append([]string{dir}, names...)...) }
	node := start(t, io.Discard, "--data-dir", path("old"), "--secure")
	oldCA, token := path("old", datadir.Authorities), path("old", datadir.AdminToken)
	ask := func(ca string, args ...string) (int, string) {
		status, _, stderr := lockd(t, append(args, "--addr", node.URL, "--cacert", ca, "--token-file", token)...)
		return status, stderr
	}
	mustRun(t, "access", "allow", "spiffe://ci", "lock:jobs", "--data-dir", path("old"))
	if status, stderr := ask(oldCA, "cluster", "backup", path("old.zip")); status != cli.ExitOK {
		t.Fatal(stderr)
	}
	node.Stop()

	for _, c := range []struct {
		name, from, says string
		keepsTrust       bool
	}{
		{"backup", "--from=" + path("old.zip"), "Clients cannot connect until you give them", false},
		{"survivor", "--from-data-dir=" + path("old"), "Clients can keep their ca.pem", true},
		{"twice", "--from-data-dir=" + path("survivor"), "Clients can keep their ca.pem", true},
	} {
		newCA := path(c.name, datadir.Authorities)
		token = path(c.name, datadir.AdminToken)
		out := mustRun(t, "restore", c.from, "--data-dir", path(c.name), "--groups=1")
		forClients, rest, _ := strings.Cut(out, "allows this access")
		requireTexts(t, forClients, c.says, newCA, "LOCKD_CLUSTER_ID", "of admin: admin", token)
		requireTexts(t, rest, "rules of spiffe://ci: lock:jobs",
			"lockd access list --data-dir "+path(c.name), "lockd serve --secure")
		copied := path(c.name + ".pem") // before the node can rewrite it
		if err := os.Rename(newCA, copied); err != nil {
			t.Fatal(err)
		}
		node = start(t, io.Discard, "--data-dir", path(c.name), "--secure")
		requireTexts(t, mustRun(t, "access", "list", "--data-dir", path(c.name)), "spiffe://ci") // without a token
		if status, stderr := ask(copied, "cluster", "status"); status != cli.ExitOK {
			t.Errorf("%s, with the new CA: %s", c.name, stderr)
		}
		if status, stderr := ask(oldCA, "cluster", "status"); (status == cli.ExitOK) != c.keepsTrust {
			t.Errorf("%s, with the old CA: %d, %s", c.name, status, stderr)
		}
		node.Stop()
	}

	logs, err := os.Create(path("log"))
	if err != nil {
		t.Fatal(err)
	}
	defer logs.Close()
	node = start(t, logs, "--data-dir", path("backup"))
	defer node.Stop()
	if got := node.StatusAs(t, "", "GET", "/v1/cluster"); got != http.StatusUnauthorized {
		t.Errorf("without --secure and a token: %d", got)
	}
	proc.Eventually(t, proc.Patience, "a warning of plain HTTP", func() bool {
		text, err := os.ReadFile(logs.Name())
		return err == nil && strings.Contains(string(text), "restart it with --secure")
	})
}

// A restore cannot know that a privileged token was revoked after its data ends. The directories have paths that are
// too long for a socket, so the new token is the operator's only way in.
func TestRestoreDropsAllPrivilegedTokens(t *testing.T) {
	t.Parallel()
	old, backup := filepath.Join(testenv.ShortTempDir(t), "old"), filepath.Join(t.TempDir(), "old.zip")
	node := start(t, io.Discard, "--data-dir", old, "--secure")
	newToken := func(args ...string) string {
		return strings.TrimSpace(mustRun(t, append([]string{"access", "token", "--data-dir", old}, args...)...))
	}
	first, leaked, reader := readAdminToken(t, old), newToken("ann", "read", "admin"), newToken("bob", "read")
	worker, scraper := newToken("worker", "lock:jobs"), newToken("scraper", "metrics")
	forcer, operator := newToken("forcer", "force:jobs/a"), newToken("operator", "operate")
	backupJob := newToken("backup-host", "backup", "lock:jobs/lockd-backup")
	mustRun(t, "cluster", "backup", backup, "--addr", node.URL, "--cacert", filepath.Join(old, datadir.Authorities),
		"--token-file", filepath.Join(old, datadir.AdminToken))
	node.Stop()
	if status, _, _ := lockd(t, "restore", "--from", backup, "--data-dir", old); status != cli.ExitFailed {
		t.Errorf("a restore over a cluster exits with %d", status)
	}
	if readAdminToken(t, old) != first {
		t.Error("a refused restore has replaced the admin token")
	}

	for _, from := range []string{"--from=" + backup, "--from-data-dir=" + old} {
		dir := filepath.Join(t.TempDir(), strings.Repeat("d", 110))
		if err := datadir.WriteAdminToken(dir, leaked); err != nil { // as in a directory that was not quite emptied
			t.Fatal(err)
		}
		out := mustRun(t, "restore", from, "--data-dir", dir, "--groups=1")
		admin := readAdminToken(t, dir)
		dropped, kept, _ := strings.Cut(out, "allows this access")
		requireTexts(t, dropped, "tokens are dropped", "of admin: admin", "of ann: read admin",
			"of forcer: force:jobs/a", "of operator: operate", "of backup-host: backup lock:jobs/lockd-backup")
		requireTexts(t, kept, "of bob: read", "of worker: lock:jobs", "of scraper: metrics")
		if strings.Contains(kept, "of ann") || strings.Contains(out, admin) {
			t.Errorf("%s lists a dropped token as valid, or shows the new one:\n%s", from, out)
		}
		node = start(t, io.Discard, "--data-dir", dir, "--secure")
		node.Authorities = filepath.Join(dir, datadir.Authorities)
		if _, err := os.Stat(filepath.Join(dir, datadir.AdminSocket)); err == nil {
			t.Error("the node has a socket")
		}
		for _, c := range []struct {
			name, token string
			want        int
		}{
			{"new", admin, http.StatusOK}, {"reader's", reader, http.StatusForbidden},
			{"first", first, http.StatusUnauthorized}, {"leaked", leaked, http.StatusUnauthorized},
			{"worker's", worker, http.StatusForbidden}, {"scraper's", scraper, http.StatusForbidden},
			{"forcer's", forcer, http.StatusUnauthorized}, {"operator's", operator, http.StatusUnauthorized},
			{"backup job's", backupJob, http.StatusUnauthorized},
		} {
			if got := node.StatusAs(t, c.token, "GET", "/v1/access"); got != c.want {
				t.Errorf("%s: the %s token gets %d, want %d", from, c.name, got, c.want)
			}
		}
		node.Stop()
		if readAdminToken(t, dir) != admin {
			t.Errorf("%s: the node has not kept the new token", from)
		}
	}
}

func TestRestoreListsAllAccessWithOneAdvice(t *testing.T) {
	var out strings.Builder
	rules := access.Rules{{Verb: access.Lock, Namespace: "jobs"}}
	new(restoreOptions).printRestoredAccess(&out, sharding.RestoreSummary{
		Tokens: []access.Token{
			{ID: "expired0", ExpiresAt: time.Unix(1, 0)},
			{ID: "valid000", Name: "ci\u202e", Rules: rules, ExpiresAt: time.Now().Add(time.Hour)},
			{ID: "valid001", Name: "two\nlines", Rules: rules, ExpiresAt: time.Now().Add(time.Hour)},
		},
		Grants: []access.Grant{{Name: access.Anyone, Rules: rules}, {Name: "spiffe://ci", Rules: rules}},
	})
	got := out.String()
	requireTexts(t, got, `valid000 of ci\u202e: lock:jobs`, "valid001", "anyone: lock:jobs", "spiffe://ci: lock:jobs")
	if strings.Contains(got, "expired0") || strings.Contains(got, "\nlines") ||
		strings.Count(got, "access revoke") != 1 {
		t.Errorf("want only valid tokens, each on one line, and one piece of advice:\n%s", got)
	}
}

func TestRestoreNamesTheAccessFileOnceInPlaceOfTheStoredRules(t *testing.T) {
	var out strings.Builder
	r := restoreOptions{config: Config{AccessFile: "access.yaml"}}
	r.printRestoredAccess(&out, sharding.RestoreSummary{
		Tokens: []access.Token{{ID: "valid000", ExpiresAt: time.Now().Add(time.Hour)}},
		Grants: []access.Grant{{Name: "spiffe://ci"}},
	})
	got := out.String()
	if strings.Count(got, "access.yaml") != 1 || !strings.Contains(got, "valid000") || strings.Contains(got, "spiffe") {
		t.Errorf("want the file once, and the stored tokens without the stored rules:\n%s", got)
	}
}
