//go:build slow

package clientcmd_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"lockd/client/lockdtest"
	"lockd/internal/testing/clitest"
)

// scriptCase is a shell script that calls lockd, with its exact output and a part of its messages. In the script, $a
// and $b are locks of its own, "held" is held by others, and $OTHER is the address of another cluster.
type scriptCase struct{ script, stdout, stderr string }

func runScripts(t *testing.T, cases map[string]scriptCase) {
	node, other, bin := lockdtest.Start(t), lockdtest.Start(t), t.TempDir()
	node.Take("held")
	if err := os.Symlink(os.Args[0], filepath.Join(bin, "lockd")); err != nil {
		t.Fatal(err)
	}
	number := 0
	for name, tt := range cases {
		number++
		env := append(lockdProcess(node).Env, "PATH="+bin+":"+os.Getenv("PATH"), "SHELL=/bin/sh", "OTHER="+other.Addr(),
			fmt.Sprint("a=a", number), fmt.Sprint("b=b", number))
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var stdout, stderr bytes.Buffer
			script := "mkfifo started finish\n" + tt.script
			cmd := exec.Command("timeout", fmt.Sprint(hangTimeout.Seconds()), "sh", "-c", script)
			cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = t.TempDir(), env, &stdout, &stderr
			err := cmd.Run()
			if got := strings.Join(strings.Fields(stdout.String()), " "); err != nil || got != tt.stdout ||
				!strings.Contains(stderr.String(), tt.stderr) {
				t.Errorf("%v\nstdout: %s\nwant:   %s\nstderr: %s\nwant:   %s", err, got, tt.stdout, &stderr, tt.stderr)
			}
		})
	}
}

func TestAcquireWarnsOfHeldExitZeroInATerminal(t *testing.T) {
	t.Parallel()
	keyboard, terminal := clitest.OpenTerminal(t)
	defer terminal.Close()
	cmd := lockdProcess(lockdtest.Start(t), "acquire", "--ttl=30s", "-E", "0", "a")
	cmd.Stderr = terminal
	if err := errors.Join(cmd.Run(), keyboard.SetDeadline(time.Now().Add(hangTimeout))); err != nil {
		t.Fatal(err)
	}
	waitForLine(t, keyboard, "a refusal also exits with 0")
}

func TestReleaseUnderRun(t *testing.T) {
	t.Parallel()
	const (
		rival = `; env -u LOCKD_LEASE lockd run -n $a -- true; echo $?`
		kept  = "nothing was released"
		ended = `lockd run --ttl 1h $a -- sh -c 'export -p >variables; kill -KILL $PPID'; . ./variables; `
	)
	runScripts(t, map[string]scriptCase{
		"the inherited lease": {`lockd run $a -- sh -c 'lockd release; echo $?` + rival + `'`, "0 75", kept},
		"through another run": {`lockd run $a -- sh -c 'lockd run $b -- env LOCKD_LEASE=$LOCKD_LEASE lockd release` +
			rival + `'`, "75", kept},
		"a lease of its own": {`lockd run $b -- sh -c 'LOCKD_LEASE=$(lockd acquire --ttl 1h $a) lockd release` +
			rival + `'`, "0", ""},
		"beside the run": {`lockd run $a -- sh -c 'export -p >variables; echo >started; read x <finish' &
			read x <started; . ./variables; lockd release` + rival + `; echo >finish; wait`, "75", kept},
		"after a crash": {ended + `lockd release` + rival, "0", ""},
		"on another host": {ended + `_LOCKD_OUTER_RUNS=$(echo "$_LOCKD_OUTER_RUNS" | sed 's/"pid_space":"/&x/')
			lockd release` + rival, "75", kept},
	})
}
