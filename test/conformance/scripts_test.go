//go:build conformance

package conformance

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"lockd/internal/testing/proc"
	"lockd/test/internal/adapter"
)

// scripts has the flags of each shell script in deploy. They have no adapter, so they play only the scenarios marked
// isForScripts, which take their locks with scene.hold.
var scripts = map[string][]string{
	"with-lock": {"--wait", "0"},
	"run-job":   {"--hold", "1s", "--max-time", "10m", "--overdue-after", "never", "--max-outage", "1s"},
}

func scriptCommandLine(t proc.T, name string) []string {
	root, err := proc.RepositoryRoot()
	if err != nil {
		t.Fatal(err)
	}
	return append([]string{filepath.Join(root, "deploy", name)}, scripts[name]...)
}

func (s *scene) isScript() bool {
	_, found := scripts[filepath.Base(s.commandLine[0])]
	return found
}

// hold starts the client or script under test with only these variables of lockd, and has it take a lock of its own.
// release also stops it. err has the client's message if it gets no lock.
func (s *scene) hold(env ...string) (release func(), err error) {
	s.t.Helper()
	s.log.Printf("a client starts with %q", env)
	lock := fmt.Sprint(s.lock, sceneCount.Add(1))
	if s.isScript() {
		return s.holdWithScript(lock, env)
	}
	var addrs []string
	for _, variable := range env {
		if list, ok := strings.CutPrefix(variable, "LOCKD_ADDR="); ok {
			addrs = []string{list}
		}
	}
	c := s.startClientAt(addrs, longTTL, env...)
	call := c.Begin(adapter.Acquire(adapter.Forever, lock))
	if _, err := call.AwaitGrant(s.ctx); err != nil {
		defer c.Stop()
		return nil, s.requireNoGrant(call)
	}
	s.requireGrant(call, lock)
	return func() {
		defer c.Stop()
		s.release(call, lock)
	}, nil
}

// holdWithScript runs a command that reports its start, and exits at the end of its input.
func (s *scene) holdWithScript(lock string, env []string) (release func(), err error) {
	args := slices.Concat(s.commandLine[1:], []string{lock, "sh", "-c", "echo started; cat"})
	cmd := exec.CommandContext(s.ctx, s.commandLine[0], args...)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.Env = append([]string{"PATH=" + os.Getenv("PATH")}, env...)
	var stderr syncBuffer
	cmd.Stderr = io.MultiWriter(s.log.Writer(), &stderr)
	stdin, err := cmd.StdinPipe()
	if err != nil {
		s.t.Fatal(err)
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		s.t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
	if !bufio.NewScanner(stdout).Scan() {
		if err := cmd.Wait(); cmd.ProcessState.ExitCode() != 125 {
			s.t.Fatalf("the script has not run its command, and ends with %v, want status 125", err)
		}
		return nil, fmt.Errorf("%s", &stderr)
	}
	if len(s.state(lock).Holders) != 1 {
		s.t.Fatalf("the script runs its command without the lock")
	}
	return func() {
		if err := stdin.Close(); err != nil {
			s.t.Fatal(err)
		}
		if err := cmd.Wait(); err != nil || len(s.state(lock).Holders) > 0 {
			s.t.Fatalf("the script has not released %s: %v", lock, err)
		}
	}, nil
}
