package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/datadir"
	"lockd/internal/testing/clitest"
)

// walkOperands complete the command lines. Other commands get a 1 for each argument that they require.
var walkOperands = map[string]string{
	"run": "held --owner=o", "take": "a --reason=r", "clear-rank": "a --reason=r",
	"acquire":              "held --owner=o --ttl=30s",
	"hold":                 "held --owner=o",
	"leases end":           "990kv61npojr00h39ijom2f9iuq4bfrm --reason=r",
	"cluster groups reset": "1 --lost=n2 --accept-data-loss", "cluster backup": "backup.zip",
	"access enable": "--yes", "access can": "a read", "access token": "a read",
	"access issuer add": "a --url=https://issuer.invalid --audience=a",
}

// flagWalk runs commands against a node that records their requests, and has one response for nearly all of them.
type flagWalk struct {
	t        *testing.T
	server   *httptest.Server
	mu       sync.Mutex
	requests []string
}

func newFlagWalk(t *testing.T) *flagWalk {
	w := &flagWalk{t: t}
	w.server = httptest.NewServer(w)
	t.Cleanup(w.server.Close)
	t.Chdir(t.TempDir())
	t.Setenv("LOCKD_ADDR", w.server.URL)
	t.Setenv("LOCKD_LEASE", walkLease)
	if err := os.Mkdir(datadir.Default, 0o700); err != nil {
		t.Fatal(err)
	}
	socket, err := net.Listen("unix", filepath.Join(datadir.Default, datadir.AdminSocket))
	if err != nil {
		t.Fatal(err)
	}
	admin := &httptest.Server{Listener: socket, Config: &http.Server{Handler: w}}
	admin.Start()
	t.Cleanup(admin.Close)
	t.Setenv("LOCKD_DATA_DIR", datadir.Default)
	return w
}

const (
	walkLease    = "990kv61npojr00h39ijom2f9iuq4bfrm.0123456789abcdefghijklmnop"
	walkResponse = `{"lease":"` + walkLease + `","expires_in_ms":60000,"ttl":"1m","id":"1","state":"done","authorities":"PEM",
		"cleared":true,"holders":[{"lease_id":"1","token":1}],"grants":[{"namespace":"default","lock":"held","token":1}]}`
)

func (w *flagWalk) ServeHTTP(response http.ResponseWriter, r *http.Request) {
	if r.URL.Path == "/v1/batch" { // its lane is random, so the client has to use the other routes
		http.NotFound(response, r)
		return
	}
	body, err := io.ReadAll(r.Body)
	if err != nil {
		w.t.Error(err)
	}
	w.mu.Lock()
	w.requests = append(w.requests, fmt.Sprintln(r.Method, r.URL, r.Header["Last-Event-Id"], string(body)))
	w.mu.Unlock()
	status, text := http.StatusOK, walkResponse
	switch isAcquire := strings.HasSuffix(r.URL.Path, "/acquire"); {
	case r.URL.Path == "/v1/leases/keepalive":
		text = `{"results":[` + walkResponse + `]}`
	case r.URL.Path == "/v1/multilock/acquire":
		status, text = http.StatusBadRequest, `{"code":"invalid_request"}`
	case isAcquire && bytes.Contains(body, []byte(`"wait":"0s"`)):
		status, text = http.StatusConflict, `{"code":"lock_held"}`
	case isAcquire:
		text = `{"token":1,` + text[1:]
	case r.URL.Path == "/v1/namespaces", strings.HasSuffix(r.URL.Path, "/locks"):
		text = `{"namespaces":["a"],"locks":[{"namespace":"a","lock":"a"}]}`
	case strings.HasSuffix(r.URL.Path, "/events"):
		text = "data: {}\n\n"
	case strings.HasSuffix(r.URL.Path, "/backup"):
		text = "PK\x05\x06" + strings.Repeat("\x00", 18)
	}
	response.WriteHeader(status)
	fmt.Fprint(response, text)
}

// requiredWords returns the least that must follow a command: its operands, then its flags.
func requiredWords(cmd *cobra.Command) []string {
	operands, hasOperands := walkOperands[strings.TrimPrefix(cmd.CommandPath(), "lockd ")]
	for !hasOperands && cmd.ValidateArgs(strings.Fields(operands)) != nil {
		operands += " 1"
	}
	return strings.Fields(operands)
}

// observe runs a command with more flags, and returns all that it has done.
func (w *flagWalk) observe(cmd *cobra.Command, flags string) string {
	return w.observeWords(cmd, append(requiredWords(cmd), strings.Fields(flags)...))
}

func (w *flagWalk) observeWords(cmd *cobra.Command, words []string) string {
	command := strings.TrimPrefix(cmd.CommandPath(), "lockd ")
	args := append(strings.Fields(command), words...)
	ctx, cancel := context.WithCancel(w.t.Context()) // a deadline would show in the requests
	defer cancel()
	defer time.AfterFunc(hangTimeout, cancel).Stop()
	var stdout, stderr bytes.Buffer
	var status int
	switch command {
	case "run", "acquire": // run executes its own binary, and the renewals of acquire end only with the process
		if command == "run" {
			args = append(args, "--", "true")
		}
		process := exec.CommandContext(ctx, os.Args[0], args...)
		process.Env, process.Stdout, process.Stderr = append(os.Environ(), runMainVariable+"=1"), &stdout, &stderr
		if err := process.Run(); err != nil && !errors.As(err, new(*exec.ExitError)) {
			w.t.Fatal(err)
		}
		status = process.ProcessState.ExitCode()
	case "hold":
		status = w.runHold(ctx, args, &stdout, &stderr)
	case "watch": // it runs until its output fails
		status = cli.Run(ctx, program(), args, io.MultiWriter(&stdout, closedPipe{}), &stderr)
	case "ui": // likewise, and its address is random
		status = cli.Run(ctx, program(), args, closedPipe{}, &stderr)
	default:
		status = cli.Run(ctx, program(), args, &stdout, &stderr)
	}
	for _, written := range []string{"backup.zip", filepath.Join(datadir.Default, datadir.AdminToken)} {
		if err := os.RemoveAll(written); err != nil {
			w.t.Fatal(err)
		}
	}
	return fmt.Sprintf("status %d\n%s%s%s", status, &stdout, &stderr, strings.Join(w.takeRequests(), ""))
}

// runHold ends the input of lockd hold after its first line. It leaves out the numbers in that line, which vary.
func (w *flagWalk) runHold(ctx context.Context, args []string, stdout, stderr io.Writer) (status int) {
	process := exec.CommandContext(ctx, os.Args[0], args...)
	in, err := process.StdinPipe()
	if err != nil {
		w.t.Fatal(err)
	}
	var lines bytes.Buffer
	process.Env, process.Stderr = append(os.Environ(), runMainVariable+"=1"), stderr
	process.Stdout = clitest.CancelOnWrite(&lines, func() { in.Close() })
	if err := process.Run(); err != nil && !errors.As(err, new(*exec.ExitError)) {
		w.t.Fatal(err)
	}
	fmt.Fprint(stdout, regexp.MustCompile(`\d{4,}`).ReplaceAllString(lines.String(), "N"))
	return process.ProcessState.ExitCode()
}

func (w *flagWalk) takeRequests() (requests []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	requests, w.requests = w.requests, nil
	return requests
}

type closedPipe struct{}

func (closedPipe) Write([]byte) (int, error) { return 0, io.ErrClosedPipe }
