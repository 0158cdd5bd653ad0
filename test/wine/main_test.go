//go:build wine

// Package wine runs lockd.exe under Debian's wine.
package wine

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"lockd/internal/testing/proc"
	"lockd/internal/testing/testenv"
)

// The paths of the Windows programs. Wine finds a Linux path on its current drive.
var lockdExe, jobExe string

func TestMain(m *testing.M) {
	testenv.UnsetLockdVariables()
	dir, err := os.MkdirTemp("", "lockd-wine")
	if err != nil {
		panic(err)
	}
	lockdExe, jobExe = filepath.Join(dir, "lockd.exe"), filepath.Join(dir, "job.exe")
	err = errors.Join(
		os.Setenv("WINEPREFIX", filepath.Join(dir, "prefix")),
		os.Setenv("WINEDEBUG", "-all"),
		os.Setenv("WINEDLLOVERRIDES", "mscoree,mshtml,winemenubuilder.exe="), // no downloads, and no desktop entries
	)
	if err != nil {
		panic(err)
	}
	code := 0
	if err = runToEnd("sh", "set-up.sh", dir); err == nil {
		code = m.Run()
	}
	// Both calls concern only the server of WINEPREFIX.
	err = errors.Join(err, runToEnd("wineserver", "--kill"), runToEnd("wineserver", "--wait"))
	if err := errors.Join(err, os.RemoveAll(dir), proc.RemoveBinary()); err != nil {
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	os.Exit(code)
}

func runToEnd(name string, args ...string) error {
	if output, err := exec.Command(name, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s %s: %w\n%s", name, strings.Join(args, " "), err, output)
	}
	return nil
}

// program is a process under wine. It is killed after proc.Patience, or at the end of the test.
type program struct {
	*exec.Cmd
	t      *testing.T
	input  io.WriteCloser
	output *bufio.Reader
	stderr strings.Builder // complete after wantExit
}

// start starts a Windows program whose LOCKD_ADDR is url.
func start(t *testing.T, url string, command ...string) *program {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), proc.Patience)
	p := &program{Cmd: exec.CommandContext(ctx, "wine", command...), t: t}
	p.Env = append(os.Environ(), "LOCKD_ADDR="+url, "LC_ALL=C.UTF-8")
	p.Stderr = io.MultiWriter(&p.stderr, t.Output())
	p.WaitDelay = 3 * time.Second // wine passes standard error on to all descendants, which may outlive the program
	input, inErr := p.StdinPipe()
	output, outErr := p.StdoutPipe()
	must(t, errors.Join(inErr, outErr, p.Start()))
	p.input, p.output = input, bufio.NewReader(output)
	t.Cleanup(func() {
		cancel()
		_ = p.Wait() // of a program that was killed, or has been waited for
	})
	return p
}

// lockd runs lockd.exe to its end, and returns its output.
func lockd(t *testing.T, url string, wantStatus int, args ...string) string {
	t.Helper()
	return start(t, url, append([]string{lockdExe}, args...)...).wantExit(wantStatus)
}

func (p *program) send(text string) {
	p.t.Helper()
	_, err := io.WriteString(p.input, text)
	must(p.t, err)
}

// wantLine returns the next line of the output, which must begin with prefix.
func (p *program) wantLine(prefix string) string {
	p.t.Helper()
	line, err := p.output.ReadString('\n')
	if err != nil || !strings.HasPrefix(line, prefix) {
		p.t.Fatalf("read %q, %v; want a line that begins with %q", line, err, prefix)
	}
	return line
}

// wantExit returns the rest of the output.
func (p *program) wantExit(status int) string {
	p.t.Helper()
	rest, err := io.ReadAll(p.output)
	must(p.t, err)
	if err := p.Wait(); p.ProcessState.ExitCode() != status {
		p.t.Fatalf("%q: %v, want status %d; output: %s", p.Args, err, status, rest)
	}
	return string(rest)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantText(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%q is missing from:\n%s", part, text)
		}
	}
}

// startCluster starts three Linux nodes, and returns the URL of one.
func startCluster(t *testing.T) string { return proc.StartCluster(t, proc.Options{}).Nodes[0].URL }

// The names of all locks begin with "w/".
func lockPath(name string) string { return "/v1/namespaces/w/locks/" + strings.TrimPrefix(name, "w/") }

// acquire waits for a lock, and returns as soon as it has been granted.
func acquire(t *testing.T, url, name string) {
	t.Helper()
	proc.Eventually(t, proc.Patience, "the grant of "+name, func() bool {
		return proc.PostJSON(url, lockPath(name)+"/acquire", map[string]string{"ttl": "1h", "wait": "2s"}).StatusCode == 200
	})
}

func isHeld(t *testing.T, url, name string) bool {
	t.Helper()
	return proc.GetJSON(url, lockPath(name)).RequireStatus(t, 200).Body["held"] == true
}

func awaitWaiter(t *testing.T, url, name string) {
	t.Helper()
	proc.Eventually(t, proc.Patience, "a waiter for "+name, func() bool {
		return proc.GetJSON(url, lockPath(name)).NumberField("queue_length") == 1
	})
}
