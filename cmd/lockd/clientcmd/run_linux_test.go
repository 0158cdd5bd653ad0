package clientcmd_test

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"

	"lockd/client"
	"lockd/client/lockdtest"
	"lockd/internal/testing/clitest"
	"lockd/internal/testing/proc"
)

// stubbornCommand starts a child, and a grandchild in a session of its own. All three
// ignore SIGTERM. It prints the process ids of its supervisor and of the three.
const stubbornCommand = `trap "" TERM
setsid sh -c 'while :; do sleep 0.05; done' & daemon=$!
sh -c 'while :; do sleep 0.05; done' & child=$!
echo processes $PPID $$ $daemon $child
`

// lives reports whether a process exists and is more than an exit status.
func lives(process int) bool {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", process))
	return err == nil && !strings.Contains(string(text), ") Z ")
}

func signalTo(t *testing.T, process int, s syscall.Signal) {
	t.Helper()
	if err := syscall.Kill(process, s); err != nil {
		t.Error(err)
	}
}

// untilTheWatchdogIsStopped ends when the grandparent of the shell is stopped.
const untilTheWatchdogIsStopped = `watchdog=$(cut -d" " -f4 /proc/$PPID/stat)
until grep -q ") T " /proc/$watchdog/stat; do sleep 0.01; done`

// stubbornRun is a lockd run of a command that begins with stubbornCommand, under the lock "nightly".
type stubbornRun struct {
	t          *testing.T
	node       *lockdtest.Node
	watchdog   *exec.Cmd
	supervisor int
	processes  [3]int
}

func startStubbornRun(t *testing.T, flags, script string) *stubbornRun {
	t.Helper()
	return startStubbornRunWith(t, strings.Fields("run nightly "+flags), script)
}

// startStubbornRunWith takes all arguments of lockd up to the "--" before the command.
func startStubbornRunWith(t *testing.T, args []string, script string) *stubbornRun {
	t.Helper()
	r := &stubbornRun{t: t, node: lockdtest.Start(t)}
	args = append(args, "--", "sh", "-c", stubbornCommand+script)
	r.watchdog = lockdProcess(r.node, args...)
	line := waitForLine(t, startWithOutput(t, r.watchdog), "processes")
	_, err := fmt.Sscanf(line, "processes %d %d %d %d", &r.supervisor, &r.processes[0], &r.processes[1], &r.processes[2])
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if !t.Failed() {
			return
		}
		for _, process := range append(r.processes[:], r.supervisor, r.watchdog.Process.Pid) {
			if lives(process) {
				signalTo(t, process, syscall.SIGKILL)
			}
		}
	})
	return r
}

func (r *stubbornRun) waitUntilGone() {
	r.t.Helper()
	proc.Eventually(r.t, hangTimeout, "the exit of all processes", func() bool {
		return !slices.ContainsFunc(r.processes[:], lives)
	})
}

// wantGoneAtNextGrant waits for the lock, and checks that no process of its former holder is left.
func (r *stubbornRun) wantGoneAtNextGrant() {
	r.t.Helper()
	other := patientClient(r.node)
	other.MaxWait = hangTimeout
	if _, err := other.Lock(r.t.Context(), client.Exclusive("nightly")); err != nil {
		r.t.Fatal(err)
	}
	for _, process := range r.processes {
		if lives(process) {
			r.t.Fatalf("process %d lives although another client has the lock", process)
		}
	}
}

// wantStatus waits for the watchdog. The status is -1 if it was killed.
func (r *stubbornRun) wantStatus(status int) {
	r.t.Helper()
	if _ = r.watchdog.Wait(); r.watchdog.ProcessState.ExitCode() != status {
		r.t.Errorf("%v, want status %d", r.watchdog.ProcessState, status)
	}
}

// TestNothingOutlivesTheLock tests that no process is left when another client gets the lock.
//
// A TTL of an hour shows that the processes are not left to the expiry of the lease, and a grace period of half an
// hour that they are killed without one.
func TestNothingOutlivesTheLock(t *testing.T) {
	t.Parallel()
	t.Run("the command leaves processes behind", func(t *testing.T) {
		t.Parallel()
		r := startStubbornRun(t, "--ttl=1h --grace=200ms", "")
		r.wantGoneAtNextGrant()
		r.wantStatus(143)
	})
	t.Run("the watchdog is killed", func(t *testing.T) {
		t.Parallel()
		r := startStubbornRun(t, "--ttl=1h --grace=30m", "wait")
		signalTo(t, r.watchdog.Process.Pid, syscall.SIGKILL)
		r.wantGoneAtNextGrant()
		r.wantStatus(-1)
	})
	t.Run("the watchdog stands still", func(t *testing.T) {
		t.Parallel()
		r := startStubbornRun(t, "--ttl=1h --grace=200ms", untilTheWatchdogIsStopped)
		signalTo(t, r.watchdog.Process.Pid, syscall.SIGSTOP)
		r.wantGoneAtNextGrant()
		signalTo(t, r.watchdog.Process.Pid, syscall.SIGCONT)
		r.wantStatus(143)
	})
	for name, s := range map[string]syscall.Signal{"is killed": syscall.SIGKILL, "crashes": syscall.SIGABRT} {
		t.Run("the supervisor "+name, func(t *testing.T) {
			t.Parallel()
			r := startStubbornRun(t, "--ttl=1h --grace=30m", "wait")
			signalTo(t, r.supervisor, s)
			r.waitUntilGone()
			_, err := patientClient(r.node).TryLock(t.Context(), client.Exclusive("nightly"))
			if !errors.Is(err, client.ErrHeld) {
				t.Errorf("the lock did not outlive the processes: %v", err)
			}
			r.wantStatus(125)
		})
	}
	// In these cases the lease expires. Whether SIGKILL comes before that depends on the scheduler, so here the node
	// grants nothing until the processes are gone: the host's own clock has to stop them. The tests of the packages
	// client and supervisor check when that is, and TestKillWinsTheRaceWithExpiry measures it.
	t.Run("the node hangs", func(t *testing.T) {
		t.Parallel()
		r := startStubbornRun(t, "--ttl=3s --grace=500ms", "wait")
		resume := r.node.Hang()
		r.waitUntilGone()
		resume()
		r.wantGoneAtNextGrant()
		r.wantStatus(124)
	})
	t.Run("the supervisor stands still", func(t *testing.T) {
		t.Parallel()
		r := startStubbornRun(t, "--ttl=3s --grace=500ms", "wait")
		signalTo(t, r.supervisor, syscall.SIGSTOP)
		resume := r.node.Hang()
		r.waitUntilGone()
		resume()
		r.wantGoneAtNextGrant()
		r.wantStatus(124)
	})
}

func TestRunPassesOnWhatTheCommandInherits(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	read, write, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer read.Close()
	cmd := exec.Command("sh", "-c", `umask 027; exec "$0" run a -- sh -c 'umask; echo "a line" >&3'`, os.Args[0])
	cmd.Env = lockdProcess(node).Env
	cmd.ExtraFiles = []*os.File{write}
	output, runErr := cmd.CombinedOutput()
	write.Close()
	line, err := io.ReadAll(read)
	if runErr != nil || err != nil || string(output) != "0027\n" || string(line) != "a line\n" {
		t.Errorf("%v, %v: output %q, file 3 %q", runErr, err, output, line)
	}
}

// TestRunWithoutAReaderOfItsMessages tests that a message to a closed pipe does not end the
// supervisor, whose command then would have no time to end.
func TestRunWithoutAReaderOfItsMessages(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	cmd := lockdProcess(node, "run", "--ttl", "4s", "--grace", "500ms", "a", "--", "sh", "-c", "echo ready; exec sleep 60")
	stdout, err := cmd.StdoutPipe()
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
	stderr.Close()
	waitForLine(t, stdout, "ready")
	node.Expire("default/a")
	if _ = cmd.Wait(); cmd.ProcessState.ExitCode() != 124 {
		t.Errorf("%v, want status 124", cmd.ProcessState)
	}
}

// TestRunLeavesOtherProcessesStopped tests that the end of a command in a script, as under cron,
// does not end a process that the script has stopped.
func TestRunLeavesOtherProcessesStopped(t *testing.T) {
	t.Parallel()
	cmd := lockdProcess(lockdtest.Start(t))
	cmd = &exec.Cmd{Path: "/bin/sh", Args: []string{"sh", "-c", `sleep 60 & kill -STOP $!
until grep -q ") T " /proc/$!/stat; do sleep 0.01; done
"$0" run a -- true; kill -KILL $!; wait $!`, os.Args[0]}, Env: cmd.Env, SysProcAttr: &syscall.SysProcAttr{Setsid: true}}
	if output, _ := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != 128+int(syscall.SIGKILL) {
		t.Errorf("the stopped process ended with %v: %s", cmd.ProcessState, output)
	}
}

func TestRunLetsTheCommandReadTheTerminal(t *testing.T) {
	t.Parallel()
	keyboard, terminal := clitest.OpenTerminal(t)
	defer terminal.Close()
	cmd := lockdProcess(lockdtest.Start(t), "run", "a", "--", "sh", "-c", `read line; echo "got <$line>"`)
	cmd.Stdin = terminal
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	if _, err := keyboard.WriteString("some text\n"); err != nil {
		t.Fatal(err)
	}
	if output, err := cmd.CombinedOutput(); err != nil || string(output) != "got <some text>\n" {
		t.Errorf("%v: %s", err, output)
	}
}
