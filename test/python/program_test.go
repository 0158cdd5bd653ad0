//go:build python

package python_test

import (
	"bufio"
	"context"
	"flag"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"lockd/client"
	"lockd/client/lockdtest"
	"lockd/internal/testing/testenv"
)

// testTimeout bounds waits for conditions that come about in any case.
const testTimeout = time.Minute

func TestMain(m *testing.M) {
	testenv.UnsetLockdVariables()
	// The parallel tests mostly wait for timers, so the number of cores is too low a default.
	if err := flag.Set("test.parallel", "6"); err != nil {
		panic(err)
	}
	os.Exit(m.Run())
}

// prelude stands before each program. The program tells the test what has happened with
// say, and input() waits until the test tells it to go on.
const prelude = `
import functools, os, threading, time
import lockd
say = functools.partial(print, flush=True)
`

// testNode is a node with the module that it serves.
type testNode struct {
	*lockdtest.Node
	moduleDir string
}

// startNode starts a node and downloads lockd.py from it.
func startNode(t *testing.T) *testNode {
	t.Helper()
	n := &testNode{lockdtest.Start(t), t.TempDir()}
	resp, err := http.Get("http://" + n.Addr() + "/clients/lockd.py")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	module, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		t.Fatal(resp.Status, err)
	}
	if err := os.WriteFile(filepath.Join(n.moduleDir, "lockd.py"), module, 0o600); err != nil {
		t.Fatal(err)
	}
	return n
}

// patientClient returns a client of Go that keeps its locks however busy the machine is.
func (n *testNode) patientClient() *client.Client {
	c := n.Client()
	c.TTL = time.Hour
	return c
}

// program is a Python program that runs.
type program struct {
	t      *testing.T
	cmd    *exec.Cmd
	input  io.Writer
	output *bufio.Reader
}

// start starts a program that uses the node.
func (n *testNode) start(t *testing.T, source string) *program {
	t.Helper()
	return n.startWithAddrs(t, n.Addr(), source)
}

func (n *testNode) startWithAddrs(t *testing.T, addrs, source string, environ ...string) *program {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	p := &program{t: t, cmd: exec.CommandContext(ctx, "python3", "-S", "-c", prelude+source)}
	p.cmd.Dir = n.moduleDir // "-S" leaves out the packages that are installed
	p.cmd.Env = append(append(os.Environ(), "LOCKD_ADDR="+addrs), environ...)
	p.cmd.Stderr = t.Output()
	input, err := p.cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	output, err := p.cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	p.input, p.output = input, bufio.NewReader(output)
	if err := p.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cancel()
		_ = p.cmd.Wait() // of a program that has failed, or was waited for
	})
	return p
}

// readLine returns what the program says next, or "" if it has ended.
func (p *program) readLine() string {
	line, _ := p.output.ReadString('\n')
	return strings.TrimSpace(line)
}

// want checks what the program says next.
func (p *program) want(lines ...string) {
	p.t.Helper()
	for _, want := range lines {
		if got := p.readLine(); got != want {
			p.t.Fatalf("the program says %q, want %q", got, want)
		}
	}
}

// proceed ends an input() of the program.
func (p *program) proceed() {
	p.t.Helper()
	if _, err := io.WriteString(p.input, "\n"); err != nil {
		p.t.Fatal(err)
	}
}

func (p *program) interrupt() {
	p.t.Helper()
	if err := p.cmd.Process.Signal(syscall.SIGINT); err != nil {
		p.t.Fatal(err)
	}
}

// wantEnd checks that the program ends without an exception, and says nothing more.
func (p *program) wantEnd() {
	p.t.Helper()
	rest, err := io.ReadAll(p.output)
	if err := p.cmd.Wait(); err != nil || len(rest) > 0 {
		p.t.Fatalf("the program ends with %v after %q", err, rest)
	}
	if err != nil {
		p.t.Fatal(err)
	}
}

// script is a program that needs no input, with the lines that it must print.
type script struct {
	name, source string
	want         []string
}

// runScripts runs each script as a subtest, after a common prelude.
func (n *testNode) runScripts(t *testing.T, prelude string, scripts []script) {
	t.Helper()
	for _, s := range scripts {
		t.Run(s.name, func(t *testing.T) {
			p := n.start(t, prelude+s.source)
			p.want(s.want...)
			p.wantEnd()
		})
	}
}
