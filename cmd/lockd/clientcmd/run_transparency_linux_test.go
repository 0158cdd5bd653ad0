//go:build tools

package clientcmd_test

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"lockd/client/lockdtest"
	"lockd/internal/testing/clitest"
)

// wrappedScript is a command, the script that calls it, and what happens to them from outside.
type wrappedScript struct {
	Shell, Setup, Command string
	HasTerminal           bool
	IsExec                bool           // the wrapper replaces the calling shell
	KillsItself           bool           // the command dies of a signal that its caller does not get
	Signal                syscall.Signal // is sent when the command has printed "ready"
	Via                   string         // "process", "group" or "keyboard"
	IsTrapped             bool           // the command prints "got" for each Signal, and exits on fenceSignal
}

// fenceSignal follows the signal under test. A duplicate of that one would arrive before it.
const fenceSignal = syscall.Signal(50)

var (
	scriptSetups = []string{
		"umask 027", "ulimit -Sn 200", "exec 7</dev/null", "export A='x  y' B=", "cd /", "exec </dev/null",
		// Go's runtime does not reveal which other signals were ignored, as the manual says.
		"trap '' HUP", "trap '' INT", "trap '' TSTP", "trap '' TTIN TTOU",
	}
	scriptSteps = []string{
		`printf '<%s>' "$0" "$@"; echo`, "echo error >&2", "echo three >&3", "umask; ulimit -Sn; pwd",
		`echo "$A|${B-unset}"`, "ls /proc/self/fd", "grep -E '^Sig(Ign|Blk)' /proc/self/status",
		`read -r line; echo "read $line"`, "(: </dev/tty) 2>/dev/null; echo terminal $?",
		"yes | head -1", "(sleep 0.05; echo three >&3) &", "seq 3 | tee >(sleep 0.05; tac >&5) >/dev/null",
	}
	scriptSignals = []syscall.Signal{
		syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM, syscall.SIGUSR1, syscall.SIGUSR2,
		syscall.SIGALRM, syscall.SIGPWR, 37,
	}
)

func pickOne[T any](r *rand.Rand, from ...T) T { return from[r.IntN(len(from))] }

func pickSome(r *rand.Rand, from []string) string {
	text := ""
	for _, i := range r.Perm(len(from))[:len(from)/2] {
		text += from[i] + "\n"
	}
	return text
}

func randomScript(r *rand.Rand) wrappedScript {
	s := wrappedScript{Shell: pickOne(r, "bash", "sh"), HasTerminal: r.IntN(2) == 0, IsExec: r.IntN(2) == 0}
	if r.IntN(3) == 0 {
		s.Setup, s.Command = pickSome(r, scriptSetups), pickSome(r, scriptSteps)
		if s.KillsItself = r.IntN(3) == 0; s.KillsItself {
			s.Command += "kill -" + pickOne(r, "KILL", "TERM", "USR1") + " $$"
		} else {
			s.Command += "exit " + pickOne(r, "0", "1", "75", "124", "130", "255")
		}
		return s
	}
	s.Signal, s.Via = pickOne(r, scriptSignals...), pickOne(r, "process", "group", "keyboard")
	if s.Via == "keyboard" {
		s.HasTerminal, s.Signal = true, pickOne(r, syscall.SIGINT, syscall.SIGINT, syscall.SIGQUIT)
	}
	if s.IsTrapped = r.IntN(2) == 0; s.IsTrapped {
		if s.Via != "keyboard" && r.IntN(4) == 0 {
			s.Signal = pickOne(r, syscall.SIGWINCH, syscall.SIGTSTP)
		}
		s.Command = fmt.Sprintf("trap 'echo got' %d; trap 'exit 9' %d; echo ready; while :; do read -t 0.02 <&4; done",
			s.Signal, fenceSignal)
	} else if s.Command = "exec cat <&4"; s.Via != "process" && s.Signal != syscall.SIGQUIT && r.IntN(2) == 0 {
		s.Command = "cat <&4; exit" // the signal has to reach the command's child too
	}
	s.IsExec = s.IsExec || s.IsTrapped || s.Via == "process"
	return s
}

// observe runs the script with a wrapper, and returns all that can be seen of it from outside.
func (s wrappedScript) observe(t *testing.T, dir string, env []string, wrapper ...string) string {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("%v: %v", wrapper, err)
		}
	}
	pipe := func() (read, write *os.File) {
		read, write, err := os.Pipe()
		check(err)
		t.Cleanup(func() { read.Close(); write.Close() })
		check(read.SetDeadline(time.Now().Add(hangTimeout)))
		return read, write
	}
	call := `"$@"; echo "next $?"`
	if s.IsExec {
		call = `exec "$@"`
	}
	// The calling shell's own messages contain process ids, so only the command's stderr is compared.
	args := append([]string{"-c", "ulimit -c 0; exec <input\n" + s.Setup + call, "caller"}, wrapper...)
	// The script must not inherit what this process ignores, as after nohup(1) or a test that has run a node.
	args = append([]string{"--default-signal", s.Shell}, args...)
	cmd := exec.Command("env", append(args, "bash", "-c", "exec 2>&6\n"+s.Command, "name", "a  b", "", "-n")...)
	stdout, stdoutEnd := pipe()
	three, threeEnd := pipe()
	inputEnd, input := pipe()
	five, fiveEnd := pipe()
	stderr, stderrEnd := pipe()
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = dir, env, stdoutEnd, t.Output()
	cmd.ExtraFiles = []*os.File{threeEnd, inputEnd, fiveEnd, stderrEnd}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: s.HasTerminal}
	var keyboard *os.File
	if s.HasTerminal {
		var terminal *os.File
		keyboard, terminal = clitest.OpenTerminal(t)
		defer terminal.Close()
		cmd.Stdin = terminal
		if s.Signal == 0 {
			// When the leader of a session exits, the terminal hangs up on helpers. This one waits for them.
			cmd.Args = append([]string{cmd.Path, "-c", `"$@" 9>&1 | cat; exit ${PIPESTATUS[0]}`, "leader"}, cmd.Args...)
			cmd.Path, cmd.Args[0] = "/bin/bash", "bash"
		}
	}
	// The other tests of this process open and close files meanwhile. One that the script inherited would differ from
	// run to run.
	const closeOthers = `for fd in /proc/$$/fd/*; do fd=${fd##*/}; ((fd <= 6)) || exec {fd}<&-; done; exec "$@"`
	cmd.Path, cmd.Args = "/bin/bash", append([]string{"bash", "-c", closeOthers, "start", cmd.Path}, cmd.Args[1:]...)
	check(cmd.Start())
	defer func() { _ = cmd.Process.Kill() }() // unless it has exited
	check(errors.Join(stdoutEnd.Close(), threeEnd.Close(), inputEnd.Close(), fiveEnd.Close(), stderrEnd.Close()))

	output := bufio.NewReader(stdout)
	expect := func(want string) {
		t.Helper()
		if line, err := output.ReadString('\n'); line != want {
			t.Fatalf("%v: got %q, %v; want %q", wrapper, line, err, want)
		}
	}
	if s.Signal != 0 {
		if !s.IsTrapped {
			_, err := input.WriteString("ready\n")
			check(err)
		}
		expect("ready\n")
		switch s.Via {
		case "process":
			check(cmd.Process.Signal(s.Signal))
		case "group":
			check(syscall.Kill(-cmd.Process.Pid, s.Signal))
		case "keyboard":
			keys := map[syscall.Signal]string{syscall.SIGINT: "\x03", syscall.SIGQUIT: "\x1c"}
			_, err := keyboard.WriteString(keys[s.Signal])
			check(err)
		}
	}
	if s.IsTrapped {
		expect("got\n")
		check(cmd.Process.Signal(fenceSignal))
	}
	var seen []string
	for _, from := range []io.Reader{output, stderr, three, five} {
		text, err := io.ReadAll(from)
		check(err)
		seen = append(seen, string(text))
	}
	_ = cmd.Wait() // its state is compared
	return fmt.Sprintf("%s, output %q", strings.TrimSuffix(cmd.ProcessState.String(), " (core dumped)"), seen)
}

// TestRunIsTransparent tests that a script cannot tell lockd run from flock, or from no wrapper. Those two differ in
// two ways: flock turns a command's own death into status 128+n, as lockd run does, and it does not forward signals,
// as lockd run must. It needs bash, flock and GNU env.
func TestRunIsTransparent(t *testing.T) {
	t.Parallel()
	env := lockdProcess(lockdtest.Start(t)).Env
	const scripts = 60
	for seed := range uint64(scripts) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			s, dir := randomScript(rand.New(rand.NewPCG(seed, 0))), t.TempDir()
			t.Logf("%+v", s)
			if err := os.WriteFile(filepath.Join(dir, "input"), []byte("a line\n"), 0o600); err != nil {
				t.Fatal(err)
			}
			got := s.observe(t, dir, env, os.Args[0], "run", "--ttl=1h", "--grace=30m", fmt.Sprint("lock", seed), "--")
			if alone := s.observe(t, dir, env); got != alone && !(s.KillsItself && s.IsExec) {
				t.Errorf("under lockd run: %s\nalone: %s", got, alone)
			}
			if s.IsTrapped || s.Via == "process" {
				return
			}
			// With -o, the command does not inherit the descriptor of flock's lock.
			if flock := s.observe(t, dir, env, "flock", "-o", filepath.Join(dir, "lock")); got != flock {
				t.Errorf("under lockd run: %s\nunder flock: %s", got, flock)
			}
		})
	}
}
