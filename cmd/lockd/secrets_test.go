package main

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/spf13/cobra"

	"lockd/api"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/clientcmd"
	"lockd/cmd/lockd/datadir"
	"lockd/internal/testing/clitest"
)

// Each of these secrets contains secretMark.
const (
	secretMark     = "hunter2"
	markedToken    = "lockd_0123456789ab_hunter20123456789abcdef0123456789"
	markedLease    = "990kv61npojr1fa70ejum20mhbfisfvq.hunter2kZYCyDXHExO7kFw"
	markedUserinfo = "u:hunter2@"
)

// clientCommandLines returns a valid command line for each command that sends requests to --addr, except lockd run:
// it executes its own binary, and shares its options with lockd acquire.
func clientCommandLines(t *testing.T) (lines [][]string) {
	arguments := map[string][]string{
		"lockd take":           {"jobs/a", "--reason", "test"},
		"lockd leases end":     {markedLease, "--reason", "test"},
		"lockd acquire":        {"jobs/a", "--ttl=30s"},
		"lockd cluster backup": {filepath.Join(t.TempDir(), "backup.zip")},
	}
	var walk func(prefix []string, commands []*cobra.Command)
	walk = func(prefix []string, commands []*cobra.Command) {
		for _, cmd := range commands {
			line := append(slices.Clone(prefix), cmd.Name())
			walk(line, cmd.Commands())
			if cmd.Name() == "run" || cmd.PreRun != nil { // PreRun selects the admin socket
				continue
			}
			args := arguments["lockd "+strings.Join(line, " ")]
			for len(args) < 3 && cmd.ValidateArgs(args) != nil {
				args = append(args, "2")
			}
			lines = append(lines, append(line, args...))
		}
	}
	walk(nil, clientcmd.Commands())
	return lines
}

func runUntilFirstMessage(t *testing.T, args []string) (status int, output string) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var out, errs bytes.Buffer
	status = cli.Run(ctx, program(), args, &out, clitest.CancelOnWrite(&errs, cancel))
	return status, out.String() + errs.String()
}

// startEchoingProxy refuses all requests with a page that quotes them. It sets the variables of clients, and a data
// directory with an admin token.
func startEchoingProxy(t *testing.T) *atomic.Int64 {
	requests := new(atomic.Int64)
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		http.Error(w, r.URL.Path+" "+r.Header.Get("Authorization"), http.StatusForbidden)
	}))
	t.Cleanup(proxy.Close)
	dir := t.TempDir()
	if err := datadir.WriteAdminToken(dir, markedToken); err != nil {
		t.Fatal(err)
	}
	host := proxy.Listener.Addr().String()
	t.Setenv("LOCKD_DATA_DIR", dir)
	t.Setenv("LOCKD_ADDR", "http://"+markedUserinfo+host+"/lockd")
	t.Setenv("LOCKD_LEASE", markedLease)
	return requests
}

func TestNoCommandPrintsASecret(t *testing.T) {
	requests := startEchoingProxy(t)
	plain := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer plain.Close()
	wrongScheme := "https://" + markedUserinfo + plain.Listener.Addr().String()
	for _, line := range append(clientCommandLines(t), []string{"run"}) {
		for _, more := range [][]string{
			nil, {"--help"}, {"--addr", wrongScheme}, {"--addr", `"` + wrongScheme}, {"--addr", markedToken},
			{"--token-file", markedToken}, {"--cacert", markedToken}, {"--output", markedLease},
			{"--ignore-leader-hints=" + wrongScheme}, {"--token=" + markedToken},
		} {
			args := slices.Concat(line, more)
			if slices.Equal(args, []string{"cluster", "wait", "2", "--addr", wrongScheme}) {
				continue // it retries silently for half a minute
			}
			if _, output := runUntilFirstMessage(t, args); output == "" || strings.Contains(output, secretMark) {
				t.Errorf("%q prints %q", args, output)
			}
		}
	}
	if _, output := runUntilFirstMessage(t, []string{"release", markedLease}); strings.Contains(output, secretMark) {
		t.Errorf("a lease as an argument: %s", output)
	}
	if requests.Load() == 0 {
		t.Error("no command has sent a request")
	}
}

// In particular, no command uses the admin token of the local node in place of a malformed one.
func TestMalformedVariablesStopEveryCommand(t *testing.T) {
	file := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(file, []byte("token: "+markedToken), 0o600); err != nil {
		t.Fatal(err)
	}
	for variable, value := range map[string]string{
		"LOCKD_TOKEN": `"` + markedToken, "LOCKD_TOKEN_FILE": file, "LOCKD_LEASE": markedLease + " x",
		"LOCKD_ADDR": "http://" + markedUserinfo + "127.0.0.1:port",
	} {
		t.Run(variable, func(t *testing.T) {
			requests := startEchoingProxy(t)
			t.Setenv(variable, value)
			lines := clientCommandLines(t)
			if variable == "LOCKD_LEASE" {
				lines = [][]string{{"keepalive"}, {"release"}}
			}
			for _, line := range lines {
				status, output := runUntilFirstMessage(t, line)
				if status == 0 || requests.Swap(0) > 0 || !strings.Contains(output, variable) ||
					strings.Contains(output, secretMark) {
					t.Errorf("%q exits with %d, and prints %q", line, status, output)
				}
			}
		})
	}
}

func TestPastedVariables(t *testing.T) {
	var got atomic.Value
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var body api.RevokeRequest
		if err := json.NewDecoder(r.Body).Decode(&body); err != nil {
			t.Error(err)
		}
		got.Store(r.URL.Path + " " + body.Lease + " " + r.Header.Get("Authorization"))
		io.WriteString(w, "{}")
	}))
	defer node.Close()
	t.Setenv("LOCKD_ADDR", "\ufeff'"+node.URL+"/lockd/'\r\n")
	t.Setenv("LOCKD_TOKEN", `"Bearer `+markedToken+"\"\n")
	t.Setenv("LOCKD_LEASE", markedLease+"\r\n")
	status, _, stderr := lockd(t, "release")
	want := "/lockd/v1/leases/revoke " + markedLease + " Bearer " + markedToken
	if status != 0 || got.Load() != want {
		t.Errorf("status %d after the request %v: %s", status, got.Load(), stderr)
	}
}
