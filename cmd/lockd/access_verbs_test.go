//go:build slow

package main

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"lockd/api"
	"lockd/cmd/lockd/cli"
	"lockd/internal/access"
	"lockd/internal/testing/clitest"
	"lockd/internal/testing/testenv"
	"lockd/internal/testing/testissuer"
)

// verbCase says which verbs suffice for a command, besides admin.
type verbCase struct {
	verbs string
	args  string // see verbWalk.expand for the variables
	scope string // of the rules read, lock and force; default: jobs/a*
	// failure is a part of the error of a command that a single healthy node must turn down, whoever calls.
	failure string
}

const (
	lockReaders    = "read lock force"
	clusterReaders = lockReaders + " operate"
	everyVerb      = clusterReaders + " backup metrics"
)

var verbCases = map[string]verbCase{
	"run":       {verbs: "lock", args: "$free -- true"},
	"acquire":   {verbs: "lock", args: "$free --ttl 1h"}, // in this process, its keepalives would disturb later cases
	"hold":      {verbs: "lock", args: "$free"},
	"keepalive": {verbs: everyVerb},
	"release":   {verbs: everyVerb},
	"locks":     {verbs: lockReaders},
	"status":    {verbs: lockReaders, args: "$held"},
	"history":   {verbs: lockReaders, args: "$held"},
	"watch":     {verbs: lockReaders, args: "--past $held"},
	"take":      {verbs: "force", args: "$held --reason stuck"},
	"bench":     {verbs: "lock", args: "--clients 1 --duration 50ms --warmup 0s", scope: "bench-*"},

	"jobs":        {verbs: lockReaders},
	"jobs retire": {verbs: "lock", args: "$job"},

	"clear-rank": {verbs: "force", args: "$held --reason renamed", failure: "has no rank"},
	"leases":     {verbs: lockReaders},
	"leases end": {verbs: "force", args: "$lease --reason dead", scope: "jobs"},

	"cluster":               {verbs: clusterReaders},
	"cluster status":        {verbs: clusterReaders},
	"cluster add":           {verbs: clusterReaders},
	"cluster groups":        {verbs: clusterReaders},
	"cluster moves":         {verbs: clusterReaders},
	"cluster changes":       {verbs: clusterReaders},
	"cluster wait":          {verbs: clusterReaders, args: "$change"},
	"cluster backup":        {verbs: "backup", args: "$file"},
	"cluster cancel":        {verbs: "operate", args: "$change", failure: "is over"},
	"cluster drain":         {verbs: "operate", args: "n1", failure: "the last one"},
	"cluster remove":        {verbs: "operate", args: "n1", failure: "leaves 0 of 0"},
	"cluster weight":        {verbs: "operate", args: "n1 2"},
	"cluster replicas":      {verbs: "operate", args: "1"},
	"cluster leader":        {verbs: "operate", args: "0 n1"},
	"cluster groups add":    {verbs: "operate", args: "1"},
	"cluster groups remove": {verbs: "operate", args: "$group"},
	"cluster groups reset":  {verbs: "operate", args: "1 --lost n2 --accept-data-loss", failure: "has a majority"},

	"access":                  {},
	"access list":             {},
	"access export":           {},
	"access whoami":           {verbs: everyVerb},
	"access token":            {args: "ci read"},
	"access revoke":           {args: "$token"},
	"access rotate":           {args: "$token"},
	"access allow":            {args: "web.example.com read"},
	"access can":              {args: "admin read"},
	"access invite":           {args: "n2"},
	"access issuer":           {},
	"access issuer list":      {},
	"access issuer add":       {args: "new --url $url --audience lockd"},
	"access issuer remove":    {args: "$issuer"},
	"access ca":               {},
	"access rotate-authority": {},
	"access rotate-lease-key": {args: "--grace 24h"},
}

// commandsWithoutRules send no request that needs a rule, or use only the admin socket.
var commandsWithoutRules = []string{
	"init", "join", "ui", "serve", "health", "restore", "version", "man", "help", "access enable", "access recover",
	"completion", "completion bash", "completion fish", "completion powershell", "completion zsh",
}

// With one verb alone, a command either meets no refusal, or is refused before it has changed anything.
func TestEveryCommandWithEachVerbAlone(t *testing.T) {
	w := newVerbWalk(t)
	var walked []string
	for _, cmd := range withSubcommands(completeProgram())[1:] {
		name := strings.TrimPrefix(cmd.CommandPath(), "lockd ")
		walked = append(walked, name)
		tt, isListed := verbCases[name]
		if isListed == slices.Contains(commandsWithoutRules, name) {
			t.Errorf("lockd %s must be in either verbCases or commandsWithoutRules", name)
		}
		if !isListed {
			continue
		}
		for verb := range strings.FieldsSeq(everyVerb + " admin") {
			t.Run(name+" with "+verb, func(t *testing.T) { w.check(t, name, verb, tt) })
		}
	}
	for name := range verbCases {
		if !slices.Contains(walked, name) {
			t.Errorf("there is no command lockd %s", name)
		}
	}
}

// verbWalk is a secured node behind a proxy, which also sees the refusals that a command does not report.
type verbWalk struct {
	t      *testing.T // of the whole walk
	admin  string
	tokens map[string]string // by rule

	mu               sync.Mutex
	refused, changed []string
}

func newVerbWalk(t *testing.T) *verbWalk {
	dir := filepath.Join(testenv.ShortTempDir(t), "data")
	node := start(t, io.Discard, "--data-dir", dir, "--secure", "--groups", "1", "--election", "2s")
	t.Cleanup(func() { node.Stop() })
	target, err := url.Parse(node.URL)
	if err != nil {
		t.Fatal(err)
	}
	w := &verbWalk{t: t, admin: readAdminToken(t, dir), tokens: map[string]string{}}
	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}} // one command replaces the CA
	t.Cleanup(transport.CloseIdleConnections)
	proxy := httptest.NewServer(&httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(target) }, Transport: transport, ModifyResponse: w.record,
	})
	t.Cleanup(proxy.Close)
	t.Setenv("LOCKD_ADDR", proxy.URL)
	return w
}

func (w *verbWalk) record(resp *http.Response) error {
	r := resp.Request
	if r.Header.Get("Authorization") == "Bearer "+w.admin { // prepares a case
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case resp.StatusCode == http.StatusUnauthorized || resp.StatusCode == http.StatusForbidden:
		w.refused = append(w.refused, r.Method+" "+r.URL.Path)
	case resp.StatusCode < 300 && r.Method != http.MethodGet && r.URL.Path != "/v1/batch": // it has refusals in its body
		w.changed = append(w.changed, r.Method+" "+r.URL.Path)
	}
	return nil
}

func (w *verbWalk) takeRecords() (refused, changed []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	refused, changed, w.refused, w.changed = w.refused, w.changed, nil, nil
	return refused, changed
}

func (w *verbWalk) asAdmin(t *testing.T, args ...string) string {
	t.Helper()
	t.Setenv("LOCKD_TOKEN", w.admin)
	status, stdout, stderr := lockd(t, args...)
	if status != cli.ExitOK {
		t.Fatalf("lockd %v: exit status %d: %s", args, status, stderr)
	}
	return strings.TrimSpace(stdout)
}

// expand creates what a variable in the arguments of a case stands for.
func (w *verbWalk) expand(t *testing.T, variable string) string {
	lock := "jobs/a-" + filepath.Base(t.Name())
	decode := func(to any, args ...string) {
		if err := json.Unmarshal([]byte(w.asAdmin(t, append(args, "--output", "json")...)), to); err != nil {
			t.Fatal(err)
		}
	}
	switch variable {
	case "free":
		return lock
	case "held":
		t.Setenv("LOCKD_LEASE", w.asAdmin(t, "acquire", "--ttl", "1h", lock))
		return lock
	case "job":
		t.Setenv("LOCKD_LEASE", w.asAdmin(t, "acquire", "--ttl", "1h", "--meta", "overdue_after=1h", lock))
		w.asAdmin(t, "release")
		return lock
	case "lease":
		id, _, _ := strings.Cut(w.asAdmin(t, "acquire", "--ttl", "1h", lock), ".")
		return id
	case "file":
		return filepath.Join(t.TempDir(), "backup.zip")
	case "token":
		id, _, _ := access.ParseToken(w.asAdmin(t, "access", "token", "old", "read"))
		return string(id)
	case "url":
		// The node remembers the URL, so a later case must not get the same port.
		return testissuer.New(w.t).URL
	case "issuer":
		const name = "old" // a second add replaces it
		w.asAdmin(t, "access", "issuer", "add", name, "--url", w.expand(t, "url"), "--audience", "lockd")
		return name
	case "change":
		var change api.Change
		decode(&change, "cluster", "weight", "n1", "1")
		return change.ID
	case "group":
		var cluster api.Cluster
		decode(&cluster, "cluster", "status")
		return fmt.Sprint(cluster.Groups[len(cluster.Groups)-1].ID)
	}
	t.Fatalf("unknown variable $%s", variable)
	return ""
}

func (w *verbWalk) check(t *testing.T, name, verb string, tt verbCase) {
	rule := verb
	if slices.Contains(strings.Fields(lockReaders), verb) {
		rule += ":" + cmp.Or(tt.scope, "jobs/a*")
	}
	if w.tokens[rule] == "" {
		w.tokens[rule] = w.asAdmin(t, "access", "token", verb, rule)
	}
	if name == "keepalive" || name == "release" {
		w.expand(t, "held")
	}
	args := strings.Fields(name + " " + os.Expand(tt.args, func(variable string) string { return w.expand(t, variable) }))
	t.Setenv("LOCKD_TOKEN", w.tokens[rule])
	succeeded, stderr := runToEnd(t, args)
	refused, changed := w.takeRecords()
	switch {
	case verb != "admin" && !slices.Contains(strings.Fields(tt.verbs), verb):
		if succeeded || !strings.Contains(stderr, "needs a rule") || len(changed) > 0 {
			t.Errorf("want a refusal without effect; succeeded: %v, changes: %v, stderr: %s", succeeded, changed, stderr)
		}
	case len(refused) > 0 || succeeded != (tt.failure == "") || !strings.Contains(stderr, tt.failure):
		t.Errorf("succeeded: %v, refusals: %v, stderr: %s", succeeded, refused, stderr)
	}
}

// runToEnd runs a command line. It ends lockd watch and lockd hold at their first lines.
func runToEnd(t *testing.T, args []string) (succeeded bool, stderr string) {
	ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
	defer cancel()
	var errs bytes.Buffer
	stdout := io.Discard
	switch args[0] {
	case "run", "hold":
		cmd := exec.CommandContext(ctx, os.Args[0], args...)
		cmd.Env, cmd.Stderr = append(os.Environ(), runMainVariable+"=1"), &errs
		input, err := cmd.StdinPipe()
		if err != nil {
			t.Fatal(err)
		}
		var lines bytes.Buffer // lockd hold reports a failure there
		cmd.Stdout = clitest.CancelOnWrite(&lines, func() { input.Close() })
		succeeded = cmd.Run() == nil
		return succeeded, errs.String() + lines.String()
	case "watch":
		stdout = cancellingWriter(cancel)
	}
	status := cli.Run(ctx, program(), args, stdout, &errs)
	return status == cli.ExitOK && ctx.Err() != context.DeadlineExceeded, errs.String()
}

type cancellingWriter context.CancelFunc

func (cancel cancellingWriter) Write(b []byte) (int, error) {
	cancel()
	return len(b), nil
}

func TestAllowAndCanNameTheCallersThatTheyConcern(t *testing.T) {
	w := newVerbWalk(t)
	locker := w.asAdmin(t, "access", "token", "ci", "lock:jobs")
	lockerID, _, _ := access.ParseToken(locker)
	readerID, _, _ := access.ParseToken(w.asAdmin(t, "access", "token", "ci", "read:jobs"))
	want := func(line string, wantStatus int, parts ...string) {
		t.Helper()
		status, stdout, stderr := lockd(t, strings.Fields(line)...)
		isMissing := func(part string) bool { return !strings.Contains(stdout+stderr, part) }
		if status != wantStatus || slices.ContainsFunc(parts, isMissing) {
			t.Errorf("lockd %s: exit status %d: %s%s", line, status, stdout, stderr)
		}
	}
	want("access allow ci", cli.ExitOK,
		"ci with a client certificate has no rules", "keep their own rules", string(lockerID))
	want("access allow ci read:other", cli.ExitOK, "no --client-ca")
	want("access can ci read other", cli.ExitFailed, "no\n", "no --client-ca")
	want("access can ci lock jobs/x", cli.ExitOK,
		"with token "+string(lockerID)+": yes, by the rule lock:jobs\n", "with token "+string(readerID)+": no\n")
	want("access can nobody read", cli.ExitFailed, "no valid token has this name")
	want("access token ci lock:jobs,read:jobs", cli.ExitFailed, "can never match")
	t.Setenv("LOCKD_TOKEN", locker)
	want("access whoami", cli.ExitOK, "name:    ci\n", "token "+string(lockerID), "expires: ", "rules:   lock:jobs\n")
}
