package main

import (
	"archive/zip"
	"encoding/json"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/datadir"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/testenv"
	"lockd/internal/testing/testissuer"
)

func TestIssuersAreManagedAuditedAndRestored(t *testing.T) {
	t.Parallel()
	dir := testenv.ShortTempDir(t)
	path := func(name string) string { return filepath.Join(dir, name) }
	ci, pods := testissuer.NewTLS(t), testissuer.New(t)
	for name, text := range map[string]string{
		"ca.pem": string(ci.CA()), "keys.json": "\ufeff" + string(pods.JWKS()) + "\r\n", "empty": "\n",
		"large": strings.Repeat(" ", 1<<17),
	} {
		if err := os.WriteFile(path(name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	node := start(t, io.Discard, "--data-dir", path("old"), "--secure", "--audit-log", path("audit.json"))
	connect := []string{"--data-dir", path("old")}
	// run returns the output of lockd access, with single spaces between the words.
	run := func(want int, args ...string) string {
		t.Helper()
		status, stdout, stderr := lockd(t, append(append([]string{"access"}, args...), connect...)...)
		if status != want {
			t.Fatalf("%q: status %d, want %d\n%s%s", args, status, want, stdout, stderr)
		}
		return strings.Join(strings.Fields(stdout+stderr), " ")
	}
	add := func(want int, name, url string, flags ...string) string {
		t.Helper()
		return run(want, append([]string{"issuer", "add", name, "--url", url, "--audience", "lockd"}, flags...)...)
	}
	// The command waits only a few seconds for the keys, in which a busy machine may not even load the system's CAs.
	addAndAwaitKeys := func(name string, flags ...string) (output string) {
		t.Helper()
		proc.Eventually(t, time.Minute, "the fetch for "+name+" has ended", func() bool {
			output = run(cli.ExitOK, append([]string{"issuer", "add", name, "--url", ci.URL}, flags...)...)
			return !strings.Contains(output, "has not delivered its keys yet")
		})
		return output
	}

	requireTexts(t, addAndAwaitKeys("ci", "--audience", "lockd", "--ca-file", path("ca.pem"), "--name-claim", "email"),
		"'ci:EMAIL'", "its keys were fetched: 1", "by their secrets", "warning: an email address")
	add(cli.ExitOK, "pods", pods.URL, "--jwks-file", path("keys.json"), "--renew-by-secret=false")
	requireTexts(t, add(cli.ExitOK, "pods", pods.URL, "--jwks-file", path("keys.json")), "need a valid JWT")
	run(cli.ExitOK, "allow", "ci:*", "lock:deploy")
	run(cli.ExitOK, "allow", "pods:web", "lock:web")
	rows := []string{
		"ci " + ci.URL + " lockd email discovery, own CA", "pods " + pods.URL + " lockd sub stored - with JWT",
	}
	requireTexts(t, run(cli.ExitOK, "issuer"), append(rows, "own CA ok by secret")...)
	requireTexts(t, run(cli.ExitOK, "list"), rows...)

	requireTexts(t, run(cli.ExitUsage, "issuer", "add", "x", "--audience", "lockd"), "--url is required")
	requireTexts(t, run(cli.ExitUsage, "issuer", "add", "x", "--url", ci.URL), "--audience is required")
	for _, file := range []string{"", path("missing"), path("empty"), path("large"), path("ca.pem")} {
		requireTexts(t, add(cli.ExitUsage, "pods", pods.URL, "--jwks-file", file), "--jwks-file")
	}
	requireTexts(t, add(cli.ExitFailed, "twin", ci.URL), "already has this URL")
	requireTexts(t, addAndAwaitKeys("twin", "--audience", "other"),
		"warning: the keys of twin cannot be fetched", "certificate")
	requireTexts(t, run(cli.ExitOK, "issuer", "list"), "discovery failed", "warning: the keys of twin")
	run(cli.ExitOK, "issuer", "remove", "twin")
	requireTexts(t, run(cli.ExitFailed, "issuer", "remove", "twin"), "no issuer")

	node.Authorities = filepath.Join(path("old"), datadir.Authorities)
	c := accessClient{t, node, readAdminToken(t, path("old"))}
	c.send(400, "", "PUT", "/issuers/x", `{"url":"https://me:5ec7e7@x.example","audience":"lockd"}`)
	c.send(400, "", "PUT", "/issuers/x", `{"url":"https://x.example","audience":"lockd","jwks":{"keys":[{"k":"5ec7e7"}]}}`)
	body := `{"url":"` + pods.URL + `/late","audience":"lockd","jwks":` + string(pods.JWKS()) + `}`
	c.sendTwice(200, "k", "PUT", "/issuers/late", body)
	c.send(422, "k", "PUT", "/issuers/late", strings.Replace(body, "lockd", "other", 1))
	c.sendTwice(200, "k", "DELETE", "/issuers/late", "")
	c.send(200, "k", "PUT", "/issuers/late", body) // a late retry does not bring the issuer back
	c.send(404, "", "DELETE", "/issuers/late", "")

	// The path of an accessClient begins at /v1/access, so these requests need a client of their own.
	send := func(jwt, method, path string, body, result any) error {
		rest := client.New(c.node.URL)
		defer rest.Close()
		rest.Credentials = client.Credentials{CACertFile: c.node.Authorities, AccessToken: jwt}
		return rest.Do(t.Context(), client.Request{Method: method, Path: path, Body: body}, result)
	}
	job := ci.Sign(testissuer.Claims{"email": "job@example.com", "jti": "run-7"})
	const lock = "/v1/namespaces/deploy/locks/web"
	var grant struct{ Lease string }
	if err := send(job, "POST", lock+"/acquire", map[string]string{"ttl": "10m"}, &grant); err != nil {
		t.Fatal(err)
	}
	if send(job, "POST", lock+"/force-release", map[string]string{"reason": "x"}, nil) == nil {
		t.Error("the job may force a release")
	}

	mustRun(t, "cluster", "backup", path("old.zip"), "--addr", node.URL, "--cacert", node.Authorities,
		"--token-file", filepath.Join(path("old"), datadir.AdminToken))
	// Releases that read only formats 1 and 2 would give the issuers' grants to client certificates.
	if got := archiveFormat(t, path("old.zip")); got != 3 {
		t.Errorf("the archive has format %d, want 3", got)
	}
	before := c.send(200, "", "GET", "/issuers", "")
	requireTexts(t, run(cli.ExitOK, "issuer", "remove", "ci"), "refused by n1")
	p := decodeAccessResponse[api.AccessPolicy](t, c.send(200, "", "GET", "", ""))
	if len(p.Issuers) != 1 || len(p.Grants) != 1 || p.Grants[0].Name != "pods:web" {
		t.Errorf("after the removal of ci: %+v", p)
	}
	node.Stop()

	audit, err := os.ReadFile(path("audit.json"))
	if err != nil || strings.Contains(string(audit), "5ec7e7") {
		t.Errorf("the audit log has a secret: %s, %v", audit, err)
	}
	requireTexts(t, string(audit), `"jti":"run-7"`)
	requireTexts(t, string(audit), `"action":"add_issuer","target":"ci"`, ci.URL, `"action":"remove_issuer","target":"ci"`)

	requireTexts(t, mustRun(t, "restore", "--from", path("old.zip"), "--data-dir", path("new"), "--groups=1"),
		"issuer ci: "+ci.URL, "issuer pods: ", "rules of ci:", "lockd access issuer remove NAME")
	c.node = start(t, io.Discard, "--data-dir", path("new"), "--secure")
	defer c.node.Stop()
	c.node.Authorities = filepath.Join(path("new"), datadir.Authorities)
	c = accessClient{t, c.node, readAdminToken(t, path("new"))}
	// The command retries until the node has issued its certificate.
	connect = []string{"--addr", c.node.URL, "--cacert", c.node.Authorities,
		"--token-file", filepath.Join(path("new"), datadir.AdminToken)}
	requireTexts(t, run(cli.ExitOK, "issuer", "list"), rows...)
	fetch := regexp.MustCompile(`,"keys?_(fetch|count|fetched_at)":("[^"]*"|\d+)`) // is a matter of the node
	after := c.send(200, "", "GET", "/issuers", "")
	if fetch.ReplaceAllString(after, "") != fetch.ReplaceAllString(before, "") {
		t.Errorf("the restored cluster has %s, want %s", after, before)
	}
	if err := send("", "DELETE", "/v1/leases/"+grant.Lease, nil, nil); err != nil {
		t.Errorf("the secret does not release the restored lease of a JWT: %v", err)
	}
}

// The last step of a job releases its lock, although nobody could give it a JWT.
func TestReleaseNeedsNoTokenFile(t *testing.T) {
	dir, issuer := testenv.ShortTempDir(t), testissuer.New(t)
	node := start(t, io.Discard, "--data-dir", dir, "--secure")
	defer node.Stop()
	mustRun(t, "access", "issuer", "add", "ci", "--url", issuer.URL, "--audience", "lockd", "--data-dir", dir)
	mustRun(t, "access", "allow", "ci:job", "lock", "--data-dir", dir)
	t.Setenv("LOCKD_ADDR", node.URL)
	t.Setenv("LOCKD_CACERT", filepath.Join(dir, datadir.Authorities))
	t.Setenv("LOCKD_TOKEN", issuer.Sign(nil))
	status, secret, stderr := lockd(t, "acquire", "--ttl=30s", "deploy/web")
	if status != cli.ExitOK {
		t.Fatal(stderr)
	}
	t.Setenv("LOCKD_LEASE", secret)
	missing := "--token-file=" + filepath.Join(dir, "missing")
	for _, command := range [][]string{{"keepalive", missing}, {"release", missing, "--lock-delay=1ms"}} {
		if status, _, stderr := lockd(t, command...); status != cli.ExitOK || !strings.Contains(stderr, "warning") {
			t.Errorf("%s: status %d, %s", command, status, stderr)
		}
	}
	mustRun(t, "acquire", "--ttl=30s", "--wait", "10s", "deploy/web")
}

func archiveFormat(t *testing.T, path string) int {
	t.Helper()
	archive, err := zip.OpenReader(path)
	if err != nil {
		t.Fatal(err)
	}
	defer archive.Close()
	text, err := fs.ReadFile(archive, "manifest.json")
	if err != nil {
		t.Fatal(err)
	}
	var manifest struct{ Format int }
	if err := json.Unmarshal(text, &manifest); err != nil {
		t.Fatal(err)
	}
	return manifest.Format
}
