//go:build tools

package clientcmd_test

import (
	"bufio"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"lockd/client/lockdtest"
	"lockd/internal/testing/clitest"
)

// TestRunInATerminal tests job control. It needs bash and ps.
func TestRunInATerminal(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	keyboard, terminal := clitest.OpenTerminal(t)
	path := filepath.Join(t.TempDir(), "lockd")
	if err := os.Symlink(os.Args[0], path); err != nil {
		t.Fatal(err)
	}
	shell := exec.Command("bash", "--norc", "--noprofile", "-i")
	shell.Env = append(lockdProcess(node).Env, "PS1=> ", "TERM=dumb")
	shell.Stdin, shell.Stdout, shell.Stderr = terminal, terminal, terminal
	shell.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	// A signal that this process ignores, as after nohup(1) or in the background of a script, would not reach the
	// command.
	handled := make(chan os.Signal, 1)
	signal.Notify(handled, syscall.SIGHUP, syscall.SIGINT)
	defer signal.Stop(handled)
	if err := shell.Start(); err != nil {
		t.Fatal(err)
	}
	terminal.Close()
	t.Cleanup(func() { _ = shell.Process.Kill(); _ = shell.Wait() })

	// enter types keys and reads up to a line with the wanted text, which the keys do not
	// contain, because the terminal echoes them.
	output := bufio.NewReader(keyboard)
	enter := func(keys, wanted string) {
		t.Helper()
		if err := keyboard.SetDeadline(time.Now().Add(hangTimeout)); err != nil {
			t.Fatal(err)
		}
		if _, err := keyboard.WriteString(keys); err != nil {
			t.Fatal(err)
		}
		for seen := ""; ; {
			line, err := output.ReadString('\n')
			if seen += line; err != nil {
				t.Fatalf("no line with %q after %q: %v\n%s", wanted, keys, err, seen)
			}
			if strings.Contains(line, wanted) {
				return
			}
		}
	}
	waitForPrompt := func() {
		t.Helper()
		for last, before := byte(0), byte(0); before != '>' || last != ' '; {
			read, err := output.ReadByte()
			if err != nil {
				t.Fatalf("no prompt: %v", err)
			}
			before, last = last, read
		}
	}
	// command types keys when the shell has written its prompt. A shell that prepares the
	// terminal for its prompt can lose a key.
	command := func(keys, wanted string) {
		t.Helper()
		waitForPrompt()
		enter(keys, wanted)
	}
	command(path+` run a -- sh -c 'read line; echo "got <$line>"'`+"\nsome text\n", "got <some text>")
	command(path+" run a -- sh -c 'echo rea$()dy; exec sleep 60'\n", "ready")
	interrupt := func() { // ctrl-C
		if _, err := keyboard.WriteString("\x03"); err != nil {
			t.Fatal(err)
		}
	}
	interrupt()
	command("echo status $?\n", "status 130")
	// timeout moves to a process group of its own, which the terminal does not signal.
	command(path+` run a -- timeout 1h sh -c 'trap "echo resu$()med" CONT; echo rea$()dy; `+
		`while :; do sleep 0.01; done'`+"\n", "ready")
	enter("\x1a", "[1]+  Stopped")
	command("fg\n", "resumed")
	interrupt()
	command("echo status $?\n", "status 130")
	command(path+` run --ttl 6s --grace 0s a -- sh -c 'echo rea$()dy; read line; echo "got <$line>"'`+"\n", "ready")
	enter("\x1a", "[1]+  Stopped") // ctrl-Z
	command(path+" run -n a -- true; echo status $?\n", "status 75")
	command("sleep 7; fg\nmore text\n", "got <more text>") // it has kept its lock
	command(path+` run a -- sh -c 'trap "exit 3" HUP; kill -HUP $(ps -o ppid= $PPID); while :; do sleep 0.01; done'; echo status $?`+"\n", "status 3")
	command(path+` run b -- sh -c 'trap "sleep 0.3; echo sav$()ed; kill -STOP $$; echo go$()es on" TSTP; echo rea$()dy; while :; do :; done'`+"\n", "ready")
	enter("\x1a", "saved") // the shell waits until the command has stopped
	enter("", "[1]+  Stopped")
	command("fg\n", "goes on") // bash names the job before it gives it the terminal
	interrupt()
	fifo := filepath.Join(t.TempDir(), "fifo")
	if err := syscall.Mkfifo(fifo, 0o600); err != nil {
		t.Fatal(err)
	}
	command(path+" run a -- sh -c 'echo rea$()dy; read line < "+fifo+"'\n", "ready")
	enter("\x1a", "[1]+  Stopped")
	command("set -b; bg\n", " &")
	waitForPrompt() // the command exits while the shell waits for input
	if err := os.WriteFile(fifo, []byte("\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	enter("", "Done")
	enter("echo the shell still rea''ds\n", "still reads")
	command(path+" run --ttl 6s --grace 0s a -- bash --norc -i\necho rea''dy\n", "ready")
	node.Expire("default/a")
	enter("", "is lost")
	command("echo status $?\n", "status 124")
}
