package main

import (
	"bytes"
	"context"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"lockd/client/lockdtest"
	"lockd/cmd/lockd/cli"
	"lockd/internal/testing/clitest"
	"lockd/internal/testing/proc"
)

func TestMain(m *testing.M) {
	// The process of a stopped node does not exit here, so its store must be closed before the next node opens it.
	closeTimeout = hangTimeout
	clitest.Main(m, func(args []string) (*cobra.Command, []string) { return program(), withCommand(args) })
}

// Short names for what most tests of this package use.
const (
	hangTimeout     = clitest.HangTimeout
	runMainVariable = clitest.RunMainVariable
)

var (
	lockd                 = clitest.Run
	mustRun               = clitest.MustRun
	mustRunAccess         = clitest.MustRunAccess
	start                 = clitest.Start
	requireTexts          = clitest.RequireTexts
	wantText              = clitest.WantText
	wantExit              = clitest.WantExit
	startLocalSecuredNode = clitest.StartLocalSecured
	readSaved             = clitest.ReadSaved
	readAdminToken        = clitest.ReadAdminToken
)

func TestCommandLine(t *testing.T) {
	for name, tt := range map[string]struct {
		args           []string
		status         int
		stdout, stderr string // a part of it
	}{
		"help":                         {[]string{"help"}, cli.ExitOK, "completion", ""},
		"--help":                       {[]string{"--help"}, cli.ExitOK, "Lock Commands:", ""},
		"help serve":                   {[]string{"help", "serve"}, cli.ExitOK, "--data-dir directory", ""},
		"serve --help":                 {[]string{"serve", "--help"}, cli.ExitOK, "--peer-listen address", ""},
		"bench --help":                 {[]string{"bench", "--help"}, cli.ExitOK, "keepalive-batch", ""},
		"help cluster":                 {[]string{"help", "cluster"}, cli.ExitOK, "groups ", ""},
		"cluster --help":               {[]string{"cluster", "remove", "--help"}, cli.ExitOK, "--force", ""},
		"help of a verb":               {[]string{"help", "cluster", "groups"}, cli.ExitOK, "reset", ""},
		"help of an unknown command":   {[]string{"help", "serv"}, cli.ExitUsage, "", "serve"},
		"version":                      {[]string{"version"}, cli.ExitOK, "lockd ", ""},
		"--version":                    {[]string{"--version"}, cli.ExitOK, "go1.", ""},
		"--version with a long dash":   {[]string{"\u2014version"}, cli.ExitUsage, "", "did you mean --version?"},
		"version with an unknown flag": {[]string{"version", "--long"}, cli.ExitUsage, "", "unknown flag --long"},
		"unknown command":              {[]string{"sevre"}, cli.ExitUsage, "", "lockd: unknown command sevre; the nearest known is lockd serve"},
		"an argument of serve":         {[]string{"serve", "now"}, cli.ExitUsage, "", `unexpected argument "now"`},
		"unknown flag":                 {[]string{"--nme", "x"}, cli.ExitUsage, "", "lockd serve: unknown flag --nme; the nearest known is --name"},
		"every problem":                {[]string{"serve", "--groups=0", "--log-level=x"}, cli.ExitUsage, "", "lockd serve: log-level:"},
		"bench without clients":        {[]string{"bench", "--workload=x", "--clients=0"}, cli.ExitUsage, "", "0 clients"},
		"bench with an unknown format": {[]string{"bench", "--output=xml"}, cli.ExitUsage, "", `"xml" is neither`},
		"completion":                   {[]string{"completion", "bash"}, cli.ExitOK, "__complete", ""},
	} {
		t.Run(name, func(t *testing.T) {
			status, stdout, stderr := lockd(t, tt.args...)
			if status != tt.status || !strings.Contains(stdout, tt.stdout) || !strings.Contains(stderr, tt.stderr) {
				t.Errorf("status %d\nstdout: %s\nstderr: %s", status, stdout, stderr)
			}
			if (status == cli.ExitOK) != (stderr == "") {
				t.Errorf("status %d with stderr %q", status, stderr)
			}
		})
	}
}

func TestMessagesDoNotGuess(t *testing.T) {
	t.Setenv("LOCKD_ADDR", lockdtest.Start(t).Addr())
	for line, want := range map[string]string{ // the end of the first line
		"-v":                        versionText(),
		"-v run a -- true":          "lockd run: unknown flag -v",
		"--output json locks":       "[]",
		"cluster restore x.zip":     "; there is lockd restore",
		"backup x.zip":              "; there is lockd cluster backup",
		"cluster destroy":           "unknown command destroy",
		"cluster help moves":        "list the namespace moves in progress",
		"run --token abc a -- true": "--token-file",
		"locks --json":              "write --output json",
		"locks --all":               "unknown flag --all",
		"locks -addr a":             "unknown flag -a; the nearest known is --addr",
		"release nightly":           "in LOCKD_LEASE",
		"locks nightly":             `the namespace "nightly"; "lockd status NAME" shows a single lock`,
	} {
		_, stdout, stderr := lockd(t, strings.Fields(line)...)
		if got, _, _ := strings.Cut(stderr+stdout, "\n"); !strings.HasSuffix(got, want) {
			t.Errorf("lockd %s: got %q, want %q", line, got, want)
		}
	}
}

func TestFlagsBeforeTheCommand(t *testing.T) {
	for line, want := range map[string]string{
		"--addr a cluster status":      "cluster --addr a status",
		"-n --owner run run a -- true": "run -n --owner run a -- true",
		"--insecure --name status":     "serve --insecure --name status",
		"--data-dir locks --typo":      "serve --data-dir locks --typo",
		"--addr a clutser status":      "serve --addr a clutser status",
		"-n -- run":                    "serve -n -- run",
	} {
		if got := strings.Join(withCommand(strings.Fields(line)), " "); got != want {
			t.Errorf("%s: got %s, want %s", line, got, want)
		}
	}
}

func TestHelpAsAVerb(t *testing.T) {
	for _, command := range [][]string{{"cluster"}, {"cluster", "groups"}, {"access"}} {
		_, want, _ := lockd(t, append(command, "--help")...)
		status, stdout, stderr := lockd(t, append(command, "help")...)
		if status != cli.ExitOK || stdout != want || stderr != "" {
			t.Errorf("%s help: status %d\nstdout: %s\nstderr: %s", command, status, stdout, stderr)
		}
		if strings.Contains(want, "\n  help ") {
			t.Errorf("the help of %s lists the verb:\n%s", command, want)
		}
	}
}

func TestManPages(t *testing.T) {
	dir := t.TempDir()
	if status, _, stderr := lockd(t, "man", dir); status != cli.ExitOK {
		t.Fatal(stderr)
	}
	serve, err := os.ReadFile(filepath.Join(dir, "lockd-serve.1"))
	if err != nil || !strings.Contains(string(serve), "\n\\fB--data-dir\\fP=") {
		t.Errorf("%v, %s", err, serve)
	}
}

// The scripts of the shells ask this command.
func TestCompletion(t *testing.T) {
	for words, want := range map[string]string{
		"ver":                     "version",
		"serve --data":            "--data-dir",
		"bench --workl":           "--workload",
		"serve --data-dir x --":   "--name",
		"hist":                    "history",
		"history a --ou":          "--output",
		"clu":                     "cluster",
		"cluster rem":             "remove",
		"cluster --ou":            "--output",
		"cluster groups ad":       "add",
		"cluster groups add --dr": "--dry-run",
		"cluster drain n3 --u":    "--undo",
		"cluster moves --":        "--addr",
	} {
		if _, stdout, stderr := lockd(t, append([]string{"__complete"}, strings.Fields(words)...)...); !strings.Contains(stdout, want+"\t") {
			t.Errorf("%s: %s%s", words, stdout, stderr)
		}
	}
}

func TestHealth(t *testing.T) {
	ready := http.StatusOK
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/readyz" {
			http.NotFound(w, r)
			return
		}
		w.WriteHeader(ready)
		w.Write([]byte("group 2 has no leader"))
	}))
	defer server.Close()
	addr := server.Listener.Addr().String()
	if status, stdout, stderr := lockd(t, "health", "--listen", addr); status != cli.ExitOK || stdout != "ready\n" {
		t.Errorf("status %d, %q, %q", status, stdout, stderr)
	}
	// In a container, the configuration comes from the environment, and the node listens
	// on all interfaces.
	t.Setenv("LOCKD_LISTEN", "0.0.0.0:"+portOf(addr))
	if status, _, stderr := lockd(t, "health"); status != cli.ExitOK {
		t.Errorf("status %d, %q", status, stderr)
	}
	ready = http.StatusServiceUnavailable
	if status, _, stderr := lockd(t, "health"); status != cli.ExitFailed || !strings.Contains(stderr, "group 2 has no leader") {
		t.Errorf("status %d, %q", status, stderr)
	}
	if status, _, _ := lockd(t, "health", "--listen", proc.RefusingAddress(t)); status != cli.ExitFailed {
		t.Errorf("status %d of no server", status)
	}
}

func TestHealthIsBoundByItsContext(t *testing.T) {
	ready := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer ready.Close()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	args := []string{"health", "--listen", ready.Listener.Addr().String()}
	var out bytes.Buffer
	if status := cli.Run(ctx, program(), withCommand(args), &out, &out); status != cli.ExitFailed {
		t.Errorf("status %d", status)
	}
}
