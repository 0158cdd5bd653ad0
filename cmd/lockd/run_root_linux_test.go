//go:build root

package main

import (
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"lockd/client/lockdtest"
)

// TestRunNeedsTheListOfProcesses tests that no command is started if /proc is that of
// another PID namespace: nobody could find the processes that have to be ended.
func TestRunNeedsTheListOfProcesses(t *testing.T) {
	cmd := lockdProcess(lockdtest.Start(t), "run", "a", "--", "echo", "no")
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID}
	output, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != 125 || !strings.Contains(string(output), "/proc") {
		t.Errorf("%v: %s", err, output)
	}
}

// TestRunWarnsOfAnotherUser tests that the warning comes while the lock is still held. setpriv stands in for sudo.
func TestRunWarnsOfAnotherUser(t *testing.T) {
	const nobody = 65534
	// The test binary is in a directory that only root can enter.
	dir, err := os.MkdirTemp("", "lockd-run-")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	if output, err := exec.Command("install", "-m755", os.Args[0], dir+"/lockd").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), dir+"/lockd", "run", "--ttl=1h", "a", "--",
		"setpriv", "--reuid=1", "timeout", "60", "cat")
	cmd.Dir, cmd.Env = dir, lockdProcess(lockdtest.Start(t)).Env
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Credential: &syscall.Credential{Uid: nobody, Gid: nobody}, AmbientCaps: []uintptr{unix.CAP_SETUID},
	}
	stdin, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	stderr, err := cmd.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	waitForLine(t, stderr, "belongs to another user")
	stdin.Close()
	if err := cmd.Wait(); err != nil {
		t.Error(err)
	}
}
