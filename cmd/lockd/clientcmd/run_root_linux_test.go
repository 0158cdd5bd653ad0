//go:build root

package clientcmd_test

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

// su and runuser kill their child two seconds after they get SIGTERM, so the cleanup takes longer than that.
func TestCleanupUnderSuGetsItsGrace(t *testing.T) {
	t.Parallel()
	const job = `trap 'sleep 3; kill $!; echo cleaned; exit' TERM; sleep 600 & echo started; wait`
	node := lockdtest.Start(t)
	for name, command := range map[string]string{
		"runuser": `exec runuser -u nobody -- sh -c "$0"`,
		"su":      `exec su -s /bin/sh -c "$0" nobody`,
		"timeout": `exec timeout 1h runuser -u nobody -- sh -c "$0"`,
		// The shell dies of SIGTERM. lockd run then stops the rest, as it would after a lost lock.
		"script": `runuser -u nobody -- sh -c "$0"; true`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cmd := lockdProcess(node, "run", "--ttl=1h", "--grace=30m", name, "--", "sh", "-c", command, job)
			cmd.Dir, cmd.Stderr = "/", t.Output()
			stdout, err := cmd.StdoutPipe()
			if err != nil {
				t.Fatal(err)
			}
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() }) // it may have exited
			waitForLine(t, stdout, "started")
			signalTo(t, cmd.Process.Pid, syscall.SIGTERM)
			waitForLine(t, stdout, "cleaned")
		})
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
