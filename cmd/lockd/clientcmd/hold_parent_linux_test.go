//go:build slow

package clientcmd_test

import (
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"testing"
	"time"

	"lockd/client/lockdtest"
	"lockd/internal/testing/proc"
)

// holdLaunchers are scripts that start lockd hold with the descriptors 3 and 4 as its pipes. "$0" is lockd.
var holdLaunchers = map[string]string{
	"child":   `(exec "$0" hold "$@" <&3 >&4)`,
	"wrapped": `(exec sh -c '"$0" hold "$@"; exit' "$0" "$@" <&3 >&4)`,
	"piped":   `(exec sh -c '"$0" hold "$@" | cat' "$0" "$@" <&3 >&4)`,
}

// startHoldUnderProgram returns a lockd hold whose cmd is its program. The test has the pipes, as a forked worker has.
func startHoldUnderProgram(t *testing.T, node *lockdtest.Node, launcher string, args ...string) *holdChild {
	t.Helper()
	childIn, in := openPipe(t)
	out, childOut := openPipe(t)
	script := `exec 3<&0 4>&1 </dev/null >/dev/null; ` + launcher + ` & exec sleep 600 3<&- 4>&-`
	program := exec.Command("/bin/sh", append([]string{"-c", script, os.Args[0]}, args...)...)
	program.Env, program.SysProcAttr = lockdProcess(node).Env, &syscall.SysProcAttr{Setpgid: true}
	h := startHoldWith(t, program, childIn, childOut, in, out)
	t.Cleanup(func() { _ = syscall.Kill(-program.Process.Pid, syscall.SIGKILL) }) // usually all have exited
	h.requireLine("held .*")
	return h
}

// ask returns the end of the time that the response promises.
func (h *holdChild) ask() time.Time {
	h.t.Helper()
	askedAt := time.Now()
	h.write("\n")
	millis, err := strconv.Atoi(h.requireLine(`held \S+ (\d+) \S+`)[1])
	if err != nil {
		h.t.Fatal(err)
	}
	return askedAt.Add(time.Duration(millis) * time.Millisecond)
}

func requireFreeOnlyAfter(t *testing.T, node *lockdtest.Node, lock string, promised time.Time) {
	t.Helper()
	proc.Eventually(t, hangTimeout, lock+" is free", func() bool { return !readLockState(t, node, lock).Held })
	if early := time.Until(promised); early > 0 {
		t.Errorf("%s is free %v before the end of the promised time", lock, early)
	}
}

func TestHoldEndsAtTheReleaseLine(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	h := startHold(t, node, "a")
	h.requireLine("held .*")
	h.write("release\nlockd:release\n")
	h.requireLine("held .*")
	h.requireLastLine("released the program has sent lockd:release")
	h.requireExit(0)
	requireHeld(t, node, "a", false)
}

func TestHoldAndTheDeathOfItsProgram(t *testing.T) {
	t.Parallel()
	// The node shares this process with all parallel tests, and the TTL must outlast its stalls on a busy machine.
	const ttl, died = 10 * time.Second, "255 the program exited without a release"
	requireHistory := func(t *testing.T, node *lockdtest.Node, want string) {
		t.Helper()
		if got := describeHistory(t, node, "a"); got != want {
			t.Errorf("the history is %q, want %q", got, want)
		}
	}
	for name, launcher := range holdLaunchers {
		run := func(scenario string, args []string, test func(*testing.T, *lockdtest.Node, *holdChild)) {
			t.Run(name+"/"+scenario, func(t *testing.T) {
				t.Parallel()
				node := lockdtest.Start(t)
				test(t, node, startHoldUnderProgram(t, node, launcher, args...))
			})
		}
		short := []string{"--ttl=" + ttl.String(), "a"}
		run("a live program closes the input", []string{"--ttl=1h", "a"},
			func(t *testing.T, node *lockdtest.Node, h *holdChild) {
				h.ask()
				h.in.Close()
				h.requireLastLine("released the input has ended")
				requireHeld(t, node, "a", false)
				requireHistory(t, node, "")
			})
		run("killed in a step", short, func(t *testing.T, node *lockdtest.Node, h *holdChild) {
			promised := h.ask()
			signalTo(t, h.cmd.Process.Pid, syscall.SIGKILL)
			h.requireExit(-1)
			h.in.Close()
			requireFreeOnlyAfter(t, node, "a", promised)
			h.requireLastLine("released the input has ended")
			requireHistory(t, node, died)
		})
		run("killed after a loss", append(short, "taken"), func(t *testing.T, node *lockdtest.Node, h *holdChild) {
			promised := h.ask()
			if output, err := lockdProcess(node, "take", "taken", "--reason=test").CombinedOutput(); err != nil {
				t.Fatalf("%v: %s", err, output)
			}
			h.requireLine("lost .*taken away.*")
			signalTo(t, h.cmd.Process.Pid, syscall.SIGKILL)
			h.requireExit(-1)
			h.in.Close()
			requireFreeOnlyAfter(t, node, "a", promised)
			requireHistory(t, node, died)
		})
		// Nobody reaps this program, so it stays a zombie.
		run("a worker has the pipe", short, func(t *testing.T, node *lockdtest.Node, h *holdChild) {
			promised := h.ask()
			signalTo(t, h.cmd.Process.Pid, syscall.SIGKILL)
			requireFreeOnlyAfter(t, node, "a", promised)
			h.requireLastLine("lost the program has exited, and nobody has asked for " + ttl.String())
			requireHistory(t, node, died)
		})
		run("a daemon continues to ask", short, func(t *testing.T, node *lockdtest.Node, h *holdChild) {
			signalTo(t, h.cmd.Process.Pid, syscall.SIGKILL)
			h.requireExit(-1)
			later := time.Now().Add(2 * ttl)
			proc.Eventually(t, hangTimeout, "a promise two TTLs after the exit", func() bool {
				return h.ask().After(later)
			})
			h.write("lockd:release\n")
			h.requireLastLine("released .*")
			requireHeld(t, node, "a", false)
			requireHistory(t, node, "")
		})
	}
}

func TestHoldReleasesWithAnOddStatus(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	for _, status := range []string{"-9", "256"} {
		lock := "a" + status
		h := startHold(t, node, lock)
		h.requireLine("held .*")
		h.write("lockd:release " + status + "\n")
		h.requireExit(0)
		requireHeld(t, node, lock, false)
		if got := describeHistory(t, node, lock); got != "255 the exit status was not a number from 0 to 255" {
			t.Errorf("the status %s is recorded as %q", status, got)
		}
	}
}
