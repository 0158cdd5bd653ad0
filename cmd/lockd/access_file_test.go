package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"lockd/api"
	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/datadir"
	"lockd/httpapi"
	"lockd/internal/access"
	"lockd/internal/audit"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/testenv"
	"lockd/internal/testing/testissuer"
)

// projectFiles replaces all files in dir at once, as Kubernetes does in the volume of a ConfigMap or a Secret.
func projectFiles(t *testing.T, dir string, files map[string]string) {
	t.Helper()
	version, next := t.TempDir(), filepath.Join(dir, "..next")
	err := os.Symlink(version, next)
	for name, text := range files {
		err = errors.Join(err, os.WriteFile(filepath.Join(version, name), []byte(text), 0o600))
		if linkErr := os.Symlink("..data/"+name, filepath.Join(dir, name)); !errors.Is(linkErr, os.ErrExist) {
			err = errors.Join(err, linkErr)
		}
	}
	if err := errors.Join(err, os.Rename(next, filepath.Join(dir, "..data"))); err != nil {
		t.Fatal(err)
	}
}

const workerAccess = "allow: {}\ntokens:\n  worker: {rules: [lock:jobs, metrics], secret_files: [old, new]}\n"

func TestAccessFileIsReloadedWhenAnyOfItsFilesChanges(t *testing.T) {
	dir, ca := t.TempDir(), string(testissuer.NewTLS(t).CA())
	text := workerAccess + `issuers: {ci: {url: "https://ci.test", audience: lockd, ca_file: ca}}`
	files := map[string]string{"access.yaml": text, "old": testSecret(1), "ca": ca}
	projectFiles(t, dir, files)
	var log bytes.Buffer
	r := &nodeRun{config: Config{AccessFile: filepath.Join(dir, "access.yaml")}, logger: zerolog.New(&log)}
	r.security.auditLog = audit.New(r.logger)
	if err := r.loadAccessFile(); err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		file, text string // "" deletes it
		tokens     int    // that are declared afterwards; 0 if nothing is
		fault      string
	}{
		{"old", testSecret(1), 0, ""},
		{"access.yaml", "# a comment\n" + text, 0, ""},
		{"new", testSecret(2), 2, ""},
		{"ca", ca + ca, 2, ""},
		{"access.yaml", "allow: {}\n" + testSecret(1) + ": 1", 2, "line 2: (secret): unknown key"},
		{"unrelated", "a", 0, ""},
		{"access.yaml", "", 2, "no such file"},
		{"access.yaml", text, 2, ""},
		{"old", "", 1, ""},
		{"new", "", 1, "line 3: tokens: worker: secret_files: open"},
		{"new", testSecret(2), 1, ""},
	} {
		if files[step.file] = step.text; step.text == "" {
			delete(files, step.file)
		}
		projectFiles(t, dir, files)
		log.Reset()
		declared := new(access.Declaration)
		r.accessFile.reload(false, func(d *access.Declaration) { declared = d })
		if len(declared.Tokens) != step.tokens || !strings.Contains(declared.Fault, step.fault) ||
			(declared.Fault == "") != (step.fault == "") {
			t.Fatalf("%+v: the node declares %+v", step, declared)
		}
		isAudited := strings.Contains(log.String(), `"action":"load_access_file"`)
		isRefused := strings.Contains(log.String(), `"outcome":"refused"`)
		if isAudited != (step.tokens > 0) || isRefused != (step.fault != "") || strings.Contains(log.String(), secretMark) {
			t.Errorf("%+v: the log has %s", step, &log)
		}
	}
}

func TestAccessFileStopsAStartingNode(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	for want, args := range map[string][]string{
		"access-file: needs the setting secure": {"--access-file", writeFile(t, "allow: {}")},
		"line 2: alow: unknown key":             {"--secure", "--access-file", writeFile(t, "\nalow: {}")},
		"no such file":                          {"--secure", "--access-file", dir + ".yaml"},
	} {
		args = append([]string{"serve", "--data-dir", dir, "--listen=127.0.0.1:0", "--peer-listen=127.0.0.1:0"}, args...)
		if status, _, stderr := lockd(t, args...); status == cli.ExitOK || !strings.Contains(stderr, want) {
			t.Errorf("status %d, want %q in %s", status, want, stderr)
		}
	}
	if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a node has begun to create a cluster: %v", err)
	}
}

// It is not parallel, because it sends SIGHUP to the process.
func TestNodeFollowsItsAccessFile(t *testing.T) {
	dir, settings, ci := testenv.ShortTempDir(t), t.TempDir(), testissuer.New(t)
	issuers := `issuers: {ci: {url: "` + ci.URL + `", audience: lockd}}` + "\n"
	withJWTs := issuers + strings.Replace(workerAccess, "{}", "{ci:deploy: [lock:jobs]}", 1)
	projectFiles(t, settings, map[string]string{"access.yaml": withJWTs, "old": testSecret(1)})
	path, auditPath := filepath.Join(settings, "access.yaml"), filepath.Join(t.TempDir(), "audit.json")
	node := start(t, io.Discard, "--data-dir", dir, "--secure", "--access-file", path, "--audit-log", auditPath,
		"--create-until", proc.CreateUntil())
	defer node.Stop()
	node.Authorities = filepath.Join(dir, datadir.Authorities)
	as := func(token string) *client.Client {
		c := client.New(node.URL)
		c.Credentials = client.Credentials{AccessToken: token, CACertFile: node.Authorities}
		t.Cleanup(func() { c.Close() })
		return c
	}
	post := func(ctx context.Context, c *client.Client, action string, body map[string]any, to any) error {
		request := client.Request{Method: "POST", Path: "/v1/namespaces/jobs/locks/a/" + action, Body: body}
		return c.Do(ctx, request, to)
	}
	asRoot := func(args ...string) string {
		_, stdout, stderr := lockd(t, append(append([]string{"access"}, args...), "--data-dir", dir)...)
		return strings.Join(strings.Fields(stdout+stderr), " ")
	}
	change := func(files map[string]string, what string, isDone func() bool) {
		t.Helper()
		projectFiles(t, settings, files)
		if err := syscall.Kill(os.Getpid(), syscall.SIGHUP); err != nil {
			t.Fatal(err)
		}
		proc.Eventually(t, hangTimeout, what, isDone)
	}
	admits := func(secret int) bool { return node.StatusAs(t, testSecret(secret), "GET", "/metrics") == http.StatusOK }

	var grant struct{ Lease string }
	if err := post(t.Context(), as(testSecret(1)), "acquire", map[string]any{"ttl": "10m"}, &grant); err != nil {
		t.Fatal(err)
	}
	waiter, waited := as(ci.JWT("deploy", time.Hour)), make(chan error, 1)
	go func() { waited <- post(t.Context(), waiter, "acquire", map[string]any{"wait": "10m"}, nil) }()
	proc.Eventually(t, hangTimeout, "the caller with a JWT waits", func() bool {
		var waits json.RawMessage
		err := as(readAdminToken(t, dir)).Do(t.Context(), client.Request{Path: "/v1/waits"}, &waits)
		return err == nil && bytes.Contains(waits, []byte(`"jobs"`))
	})
	wantText(t, "list", asRoot("list"), "from the access file "+path, "(access file) lock:jobs metrics",
		"ci:deploy - - - - lock:jobs", "new does not exist")
	wantText(t, "allow", asRoot("allow", "web", "read"), path)
	wantText(t, "revoke", asRoot("revoke", testSecret(1)), "this token comes from the access file "+path)

	change(map[string]string{"access.yaml": "allow:\n"}, "the node reports the mistake", func() bool {
		return strings.Contains(asRoot("list"), "earlier version of its access file: line 1")
	})
	metrics, err := as(testSecret(1)).SendTo(t.Context(), node.URL, client.Request{Path: "/metrics"})
	if err != nil {
		t.Fatal(err)
	}
	defer metrics.Body.Close()
	text, err := io.ReadAll(metrics.Body)
	if err != nil || !bytes.Contains(text, []byte("\nlockd_access_file_invalid 1")) {
		t.Errorf("no metric reports the mistake: %v", err)
	}

	change(map[string]string{"access.yaml": issuers + workerAccess, "new": testSecret(2)}, "the secret is replaced",
		func() bool { return admits(2) && !admits(1) })
	if err := post(t.Context(), as(testSecret(2)), "keepalive", map[string]any{"lease": grant.Lease}, nil); err != nil {
		t.Errorf("the lease has not survived the rotation: %v", err)
	}
	if problem, ok := errors.AsType[*client.Error](<-waited); !ok || problem.Status != http.StatusUnauthorized {
		t.Errorf("the wait of a caller without a rule ends with %v", problem)
	}
	lines, err := os.ReadFile(auditPath)
	if err != nil || bytes.Contains(lines, []byte(secretMark)) {
		t.Errorf("the audit log has a secret: %s, %v", lines, err)
	}
	wantText(t, "the audit log", string(lines), `"action":"load_access_file"`, `"outcome":"refused"`, `"grants":1`)
}

func TestExportedAccessLoadsUnchanged(t *testing.T) {
	ci := testissuer.NewTLS(t)
	issuer := func(name string, r api.IssuerRequest) api.AccessIssuer {
		r.Audience, r.NameClaim, r.RenewBySecret = `a "b" # ü`, "null", new(name == "keys")
		return api.AccessIssuer{Name: name, IssuerRequest: r}
	}
	valid := api.AccessPolicy{
		Secured: true,
		Issuers: []api.AccessIssuer{
			issuer("ca", api.IssuerRequest{URL: "https://gitlab.com", CA: string(ci.CA())}),
			issuer("keys", api.IssuerRequest{URL: "https://keys.test", JWKS: ci.JWKS()}),
		},
		Grants: []api.AccessGrant{
			{Name: "a*", Rules: []string{"read"}},
			{Name: "anyone", Rules: []string{"metrics"}},
			{Name: "keys:a: [b] #\u00a0\\ü😀", Rules: []string{`lock:jobs/a, "b"*`, "operate"}},
		},
	}
	outdated := valid
	outdated.Issuers = append(valid.Issuers[:2:2], issuer("urn", api.IssuerRequest{URL: "https://urn.test"}))
	outdated.Grants = []api.AccessGrant{
		valid.Grants[0], {Name: "anyone", Rules: []string{"lock", "metrics"}}, {Name: "ca:*", Rules: []string{"read"}},
		valid.Grants[2], {Name: "urn:a", Rules: []string{"admin"}},
	}
	declared := api.AccessPolicy{
		Secured: true, AccessFile: &api.AccessFile{StoredIssuers: valid.Issuers, StoredGrants: valid.Grants},
	}
	for name, tt := range map[string]struct {
		served, want api.AccessPolicy
		status       int
		stderr       []string
	}{
		"valid":    {served: valid, want: valid},
		"empty":    {stderr: []string{"the cluster is open"}},
		"declared": {declared, valid, cli.ExitOK, []string{"these are the stored rules"}},
		"outdated": {outdated, valid, cli.ExitFailed, []string{"the rule lock of anyone", "covers strangers", "issuer urn"}},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if err := json.NewEncoder(w).Encode(tt.served); err != nil {
				t.Error(err)
			}
		}))
		defer server.Close()
		for _, format := range []string{"table", "json"} {
			status, stdout, stderr := lockd(t, "access", "export", "--addr", server.URL, "--output", format)
			wantText(t, name, stderr, tt.stderr...)
			d, err := parseAccessText(stdout, nil)
			if status != tt.status || err != nil {
				t.Fatalf("%s as %s: status %d, %v\n%s%s", name, format, status, err, stdout, stderr)
			}
			if want := declarationOf(t, tt.want); d.Digest() != want.Digest() {
				t.Errorf("%s as %s declares %+v, want %+v", name, format, d, want)
			}
		}
	}
}

// declarationOf returns the issuers and grants of a list of access.
func declarationOf(t *testing.T, p api.AccessPolicy) *access.Declaration {
	t.Helper()
	d := new(access.Declaration)
	for _, i := range p.Issuers {
		issuer, err := httpapi.ParseDeclaredIssuer(i.Name, &i.IssuerRequest, false)
		if err != nil {
			t.Fatal(err)
		}
		d.Issuers = append(d.Issuers, *issuer)
	}
	for _, g := range p.Grants {
		rules, err := access.ParseRules(g.Rules)
		if err != nil {
			t.Fatal(err)
		}
		d.Grants = append(d.Grants, access.Grant{Name: g.Name, Rules: rules})
	}
	return d
}
