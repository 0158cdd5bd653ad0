package clientcmd_test

import (
	"bufio"
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"lockd/api"
	"lockd/client"
	"lockd/client/lockdtest"
	"lockd/internal/testing/clitest"
	"lockd/internal/testing/proc"
)

// holdChild is a lockd hold, as its parent sees it.
type holdChild struct {
	t       *testing.T
	cmd     *exec.Cmd
	in, out *os.File
	lines   *bufio.Reader
}

// holdProcess returns a lockd hold that keeps its locks however busy the machine is.
func holdProcess(t *testing.T, node *lockdtest.Node, args ...string) *exec.Cmd {
	cmd := lockdProcess(node, append([]string{"hold", "--ttl=1h"}, args...)...)
	cmd.Stderr = t.Output()
	return cmd
}

func openPipe(t *testing.T) (r, w *os.File) {
	t.Helper()
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	return r, w
}

func startHold(t *testing.T, node *lockdtest.Node, args ...string) *holdChild {
	t.Helper()
	childIn, in := openPipe(t)
	out, childOut := openPipe(t)
	return startHoldWith(t, holdProcess(t, node, args...), childIn, childOut, in, out)
}

// startHoldWith closes the child's ends of the streams immediately, and the parent's ends after the test.
func startHoldWith(t *testing.T, cmd *exec.Cmd, childIn, childOut, in, out *os.File) *holdChild {
	t.Helper()
	cmd.Stdin, cmd.Stdout = childIn, childOut
	if err := errors.Join(out.SetDeadline(time.Now().Add(hangTimeout)), cmd.Start()); err != nil {
		t.Fatal(err)
	}
	childIn.Close()
	childOut.Close()
	hang := time.AfterFunc(hangTimeout, func() { _ = cmd.Process.Kill() })
	t.Cleanup(func() {
		hang.Stop()
		_ = cmd.Process.Kill() // usually it has exited
		_ = cmd.Wait()
		in.Close()
		out.Close()
	})
	return &holdChild{t, cmd, in, out, bufio.NewReader(out)}
}

func (h *holdChild) write(text string) {
	h.t.Helper()
	if _, err := h.in.WriteString(text); err != nil {
		h.t.Fatal(err)
	}
}

// requireLine reads a line that must match the pattern as a whole, and returns the submatches.
func (h *holdChild) requireLine(pattern string) []string {
	h.t.Helper()
	line, err := h.lines.ReadString('\n')
	match := regexp.MustCompile("^" + pattern + "\r?\n$").FindStringSubmatch(line)
	if match == nil {
		h.t.Fatalf("the line is %q (error: %v), want %s", line, err, pattern)
	}
	return match
}

func (h *holdChild) requireLastLine(pattern string) {
	h.t.Helper()
	h.requireLine(pattern)
	if rest, err := io.ReadAll(h.lines); len(rest) > 0 || err != nil {
		h.t.Fatalf("the output continues with %q (error: %v)", rest, err)
	}
}

func (h *holdChild) requireExit(status int) {
	h.t.Helper()
	if err := h.cmd.Wait(); h.cmd.ProcessState.ExitCode() != status {
		h.t.Fatalf("lockd hold has exited with %v, want the status %d", err, status)
	}
}

func (h *holdChild) release() {
	h.t.Helper()
	h.in.Close()
	h.requireLastLine("released the input has ended")
	h.requireExit(0)
}

func readLockState(t *testing.T, node *lockdtest.Node, lock string) (state api.LockState) {
	t.Helper()
	name, err := client.ParseName(lock)
	if err != nil {
		t.Fatal(err)
	}
	c := node.Client()
	defer c.Close()
	ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
	defer cancel()
	if err := c.Do(ctx, client.Request{Lock: name}, &state); err != nil {
		t.Fatal(err)
	}
	return state
}

func requireHeld(t *testing.T, node *lockdtest.Node, lock string, want bool) {
	t.Helper()
	if state := readLockState(t, node, lock); state.Held != want {
		t.Fatalf("%s is held: %v, want %v", lock, state.Held, want)
	}
}

func awaitQueueLength(t *testing.T, node *lockdtest.Node, lock string, want int) {
	t.Helper()
	proc.Eventually(t, hangTimeout, "the queue has its length", func() bool {
		return readLockState(t, node, lock).QueueLength == want
	})
}

// awaitRenewal returns when the lease of a lock's holder has more time left than before.
func awaitRenewal(t *testing.T, node *lockdtest.Node, lock string) {
	t.Helper()
	const jitterMillis = 100
	least := time.Hour.Milliseconds()
	proc.Eventually(t, hangTimeout, "a renewal", func() bool {
		state := readLockState(t, node, lock)
		if !state.Held {
			t.Fatalf("%s is free", lock)
		}
		least = min(least, state.Holders[0].ExpiresInMillis)
		return state.Holders[0].ExpiresInMillis > least+jitterMillis
	})
}

func TestHoldRespondsToEachLine(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	const held = `held \d+,\d+ (\d{7}) default/a,jobs/b%20c%2Cd%25%2B%C3%A4%E2%80%A8/e`
	h := startHold(t, node, "a", "jobs/b c,d%+ä\u2028/e")
	first := h.requireLine(held)[1]
	proc.Eventually(t, hangTimeout, "a response has less time than the first line", func() bool {
		h.write("\n")
		return h.requireLine(held)[1] < first
	})
	requireHeld(t, node, "a", true)
	h.write(strings.Repeat("long", 1<<18) + "\n\x00\xff\r\n\nno line")
	h.in.Close()
	for range 3 {
		h.requireLine(held)
	}
	h.release()
	requireHeld(t, node, "a", false)
}

func TestHoldPrintsJSON(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	for args, want := range map[string]string{
		"a,b":                        `"default/a,b"\],"slots":\[\],"resources":\[\]`,
		"--pool=x,y --permits=2 lab": `"default/lab"\],"slots":\[0,1\],"resources":\["x","y"\]`,
		"--any held free":            `"default/free"\],"slots":\[\],"resources":\["free"\]`,
	} {
		node.Take("held")
		h := startHold(t, node, strings.Fields("--output=json "+args)...)
		h.requireLine(`{"event":"held","tokens":\[\d+\],"remaining_ms":\d{7},"names":\[` + want + `}`)
		h.in.Close()
		h.requireLastLine(`{"event":"released","reason":"the input has ended"}`)
		h.requireExit(0)
	}
}

// The input stays open, so lockd hold must exit by itself.
func TestHoldWithoutAGrant(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	node.Take("held")
	for _, tt := range []struct {
		args, line string
		status     int
	}{
		{"-n held", `refused .*held by "lockdtest.Take"`, 75},
		{"-w 10ms -E 0 held", "refused .*", 0},
		{"--min-hold 1h held", "refused .*", 75},
		{"--min-hold 1h -w 1m a", "failed --min-hold and --wait exclude each other", 125},
		{"--min-hold 25h a", "failed --min-hold 25h0m0s is not from .*", 125},
		{"--min-hold 1h --latest a", "failed --min-hold does not wait, .*", 125},
		{"a\nheld", "failed .*control characters", 125},
		{"--output json a/", `{"event":"failed","reason":".*does not name a lock.*"}`, 125},
	} {
		h := startHold(t, node, strings.Split(tt.args, " ")...)
		h.requireLastLine(tt.line)
		h.requireExit(tt.status)
	}
}

func TestHoldEndsItsWait(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	node.Take("held")
	startWaiter := func() *holdChild {
		h := startHold(t, node, "--latest", "held")
		awaitQueueLength(t, node, "held", 1)
		return h
	}
	older, newer := startWaiter(), startWaiter()
	older.requireLastLine("superseded .*")
	older.requireExit(75)

	newer.in.Close()
	newer.requireLastLine("failed the wait was withdrawn: the input has ended")
	newer.requireExit(125)
	awaitQueueLength(t, node, "held", 0)

	impatient := startWaiter()
	impatient.write("\n")
	impatient.requireLastLine("failed input has arrived during the wait; .*")
	impatient.requireExit(125)
	awaitQueueLength(t, node, "held", 0)
}

// A StreamWriter of .NET sends a byte order mark as soon as it is created.
func TestHoldAcceptsAByteOrderMark(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	first := startHold(t, node, "a")
	first.write("\ufeff")
	first.requireLine("held .*")
	startWaiter := func(place int) *holdChild {
		h := startHold(t, node, "a")
		awaitQueueLength(t, node, "a", place)
		h.write("\ufeff")
		return h
	}
	second, impatient := startWaiter(1), startWaiter(2)
	impatient.write("\r\n")
	impatient.requireLastLine("failed input has arrived during the wait; .*")
	first.release()
	second.requireLine("held .*")
	second.write("lockd:release 0\r\n")
	second.requireLastLine("released the program has sent lockd:release.*")
	second.requireExit(0)
}

func TestHoldRefusesInputThatNoProgramEnds(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	for script, want := range map[string]string{
		`"$0" hold a < /dev/null`:        "failed the input is no pipe",
		`"$0" hold a < "$0"`:             "failed the input is no pipe",
		`"$0" hold a & wait $!`:          "failed the input is no pipe",
		`"$0" hold a <&-`:                "failed the input is no pipe",
		`exec "$0" hold --min-hold 1h a`: "failed input has arrived",
	} {
		in, early := openPipe(t)
		if _, err := early.WriteString("\n"); err != nil {
			t.Fatal(err)
		}
		shell := exec.Command("/bin/sh", "-c", script, os.Args[0])
		shell.Env, shell.Stdin = lockdProcess(node).Env, in
		output, err := shell.Output()
		if shell.ProcessState.ExitCode() != 125 || !strings.HasPrefix(string(output), want) {
			t.Errorf("%s prints %q and exits with %v, want %q and 125", script, output, err, want)
		}
		in.Close()
		early.Close()
	}
	if state := readLockState(t, node, "a"); state.LastToken != readLockState(t, node, "unused").LastToken {
		t.Errorf("the lock was granted: %+v", state)
	}
}

func TestMinHoldOutlastsTheRelease(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	h := startHold(t, node, "--min-hold=2h", "hold")
	h.requireLine("held .*")
	h.release()
	if output, err := lockdProcess(node, "run", "--min-hold=2h", "run", "--", "true").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	for _, lock := range []string{"hold", "run"} {
		if state := readLockState(t, node, lock); state.ClosedForMillis < time.Hour.Milliseconds() {
			t.Errorf("%s is closed for %d ms, want about two hours", lock, state.ClosedForMillis)
		}
	}
}

func TestHoldIgnoresSignalsUnderAProgram(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	childIn, in := openPipe(t)
	out, childOut := openPipe(t)
	cmd := holdProcess(t, node, "a")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // the kernel does not stop an orphaned group
	h := startHoldWith(t, cmd, childIn, childOut, in, out)
	h.requireLine("held .*")
	for _, s := range []syscall.Signal{
		syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGABRT, syscall.SIGTERM, syscall.SIGPIPE,
		syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGALRM, syscall.SIGTSTP, syscall.SIGTTIN, syscall.SIGTTOU,
	} {
		signalTo(t, h.cmd.Process.Pid, s)
		requireHeld(t, node, "a", true)
		h.write("\n")
		h.requireLine("held .*")
	}
	h.release()
}

func TestHoldOutlastsItsOutput(t *testing.T) {
	t.Parallel()
	for _, state := range []string{"full", "closed"} {
		t.Run(state, func(t *testing.T) {
			t.Parallel()
			node := lockdtest.Start(t)
			h := startHold(t, node, "--ttl=6s", "a")
			h.requireLine("held .*")
			if state == "closed" {
				h.out.Close()
			}
			h.write(strings.Repeat("\n", 1<<20)) // more than either pipe holds
			awaitRenewal(t, node, "a")
			h.in.Close()
			h.requireExit(0)
			requireHeld(t, node, "a", false)
		})
	}
}

// In each case, closing the descriptor of the output would not be enough for the parent to see its end.
func TestHoldAfterALoss(t *testing.T) {
	t.Parallel()
	for name, start := range map[string]func(*testing.T, *exec.Cmd) (h *holdChild, endInput func() error){
		"messages in the output": func(t *testing.T, cmd *exec.Cmd) (*holdChild, func() error) {
			childIn, in := openPipe(t)
			out, childOut := openPipe(t)
			cmd.Args, cmd.Stderr = append(cmd.Args, "--owner="), childOut // that brings a warning
			return startHoldWith(t, cmd, childIn, childOut, in, out), in.Close
		},
		"one socket": func(t *testing.T, cmd *exec.Cmd) (*holdChild, func() error) {
			ends, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
			if err != nil {
				t.Fatal(err)
			}
			child, parent := os.NewFile(uintptr(ends[0]), "child"), os.NewFile(uintptr(ends[1]), "parent")
			return startHoldWith(t, cmd, child, child, parent, parent), parent.Close
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			node := lockdtest.Start(t)
			h, endInput := start(t, holdProcess(t, node, "--ttl=6s", "taken", "kept"))
			h.requireLine("held .*")
			if output, err := lockdProcess(node, "take", "taken", "--reason=test").CombinedOutput(); err != nil {
				t.Fatalf("%v: %s", err, output)
			}
			h.requireLastLine("lost .*taken away.*")
			h.write("\n")
			awaitRenewal(t, node, "kept")
			if err := endInput(); err != nil {
				t.Fatal(err)
			}
			h.requireExit(124)
			requireHeld(t, node, "kept", false)
		})
	}
}

func TestHoldAtATerminal(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	start := func(script string) *holdChild {
		keyboard, terminal := clitest.OpenTerminal(t)
		out, childOut := openPipe(t)
		shell := exec.Command("/bin/sh", "-c", script, os.Args[0])
		shell.Env, shell.Stderr = lockdProcess(node).Env, t.Output()
		shell.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
		return startHoldWith(t, shell, terminal, childOut, keyboard, out)
	}
	for name, end := range map[string]func(*holdChild){
		"Ctrl-C":  func(h *holdChild) { h.write("\x03") },
		"Ctrl-D":  func(h *holdChild) { h.write("\x04") },
		"hang-up": func(h *holdChild) { h.in.Close() },
	} {
		t.Log(name)
		h := start(`exec "$0" hold --ttl 1h a`)
		h.requireLine("held .*")
		h.write("\n")
		h.requireLine("held .*")
		end(h)
		h.requireLastLine("released .*")
		h.requireExit(0)
		requireHeld(t, node, "a", false)
	}
	background := start(`exec 2>&0; set -m; "$0" hold a & wait $!`)
	background.requireLastLine("failed a background job .*")
	background.requireExit(125)
}
