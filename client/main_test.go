package client_test

import (
	"bufio"
	"cmp"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"lockd/internal/testing/testenv"
)

// The examples talk to a process of lockd. Package lockdtest would be simpler, but then
// every module that imports package client would have the server's modules in its go.sum.

// TestMain sets LOCKD_ADDR to a node that is ready, if an example will run. No other test needs one. The node cannot
// wait for the first request, because with a cold cache its build takes longer than the examples wait for a response.
func TestMain(m *testing.M) {
	testenv.UnsetLockdVariables()
	// The parallel tests wait for timers, so the number of cores is too low a default.
	if err := flag.Set("test.parallel", "8"); err != nil {
		panic(err)
	}
	flag.Parse()
	if willRunExample() {
		os.Exit(runWithNode(m))
	}
	m.Run()
}

// willRunExample lets this binary list the names that -run selects.
func willRunExample() bool {
	if flag.Lookup("test.list").Value.String() != "" {
		return false
	}
	pattern := flag.Lookup("test.run").Value.String()
	if pattern == "" {
		return true
	}
	pattern, _, _ = strings.Cut(pattern, "/") // the rest selects subtests
	names, err := exec.Command(os.Args[0], "-test.list", cmp.Or(pattern, ".")).Output()
	return err != nil || strings.Contains("\n"+string(names), "\nExample") // m.Run reports a bad pattern
}

func runWithNode(m *testing.M) int {
	node := &nodeProcess{}
	defer node.stop()
	if err := node.start(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	os.Setenv("LOCKD_ADDR", node.url)
	return m.Run()
}

// nodeProcess is a node with its data in a temporary directory.
type nodeProcess struct {
	dir     string
	command *exec.Cmd
	url     string
}

func (n *nodeProcess) start() (err error) {
	if n.dir, err = os.MkdirTemp("", "lockd-client-test-"); err != nil {
		return err
	}
	binary := filepath.Join(n.dir, "lockd")
	// The go command keeps the binaries that it runs, but links those of go build each time.
	if output, err := exec.Command("go", "run", "-exec", "cp", "lockd/cmd/lockd", binary).CombinedOutput(); err != nil {
		return fmt.Errorf("build lockd: %w: %s", err, output)
	}
	n.command = exec.Command(binary, "serve", "--data-dir", filepath.Join(n.dir, "data"),
		"--listen=127.0.0.1:0", "--peer-listen=127.0.0.1:0", "--heartbeat=20ms", "--election=100ms")
	stdout, err := n.command.StdoutPipe()
	if err != nil {
		return err
	}
	if err := n.command.Start(); err != nil {
		return err
	}
	// "lockd n1 serves http://127.0.0.1:8080"
	lines := bufio.NewReader(stdout)
	line, err := lines.ReadString('\n')
	_, address, found := strings.Cut(strings.TrimSpace(line), " serves ")
	if !found {
		return errors.Join(fmt.Errorf("lockd has printed %q", line), err)
	}
	n.url = address
	if _, err := lines.ReadString('\n'); err != nil { // the example request, which the node prints when it is ready
		return fmt.Errorf("wait until lockd is ready: %w", err)
	}
	return nil
}

func (n *nodeProcess) stop() {
	if n.command != nil && n.command.Process != nil {
		n.command.Process.Kill()
		n.command.Wait()
	}
	if n.dir != "" {
		os.RemoveAll(n.dir)
	}
}
