package clientcmd_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"lockd/api"
	"lockd/client"
	"lockd/client/lockdtest"
	"lockd/internal/testing/proc"
)

// describeHistory returns the reports in a lock's history, the newest first.
func describeHistory(t *testing.T, node *lockdtest.Node, lock string) string {
	t.Helper()
	var history api.LockHistory
	request := client.Request{Lock: api.LockName{Namespace: "default", Lock: lock}, Path: "/history"}
	if err := node.Client().Do(t.Context(), request, &history); err != nil {
		t.Fatal(err)
	}
	var reports []string
	for _, hold := range history.Holds {
		if hold.ExitStatus != nil {
			reports = append(reports, strings.TrimSpace(fmt.Sprint(*hold.ExitStatus, " ", hold.Reason)))
		}
	}
	return strings.Join(reports, "; ")
}

// Each script has the locks $a and $b of its own. The history is that of $a.
func TestCommandsReportTheOutcome(t *testing.T) {
	t.Parallel()
	const (
		run     = `lockd run --ttl 1h `
		acquire = `export LOCKD_LEASE; LOCKD_LEASE=$(lockd acquire --ttl 1h $a $b); `
		// The command exits with 0 after SIGTERM.
		polite    = ` $a -- sh -c 'trap "exit 0" TERM; sleep 600 & echo >started; wait' & read x <started; `
		takeB     = `lockd take --now --reason test $b`
		malformed = "255 the exit status was not a number from 0 to 255"
	)
	hold := func(args, steps string) string {
		return `mkfifo in out; lockd hold ` + args + ` <in >out & exec 3>in 4<out; read x <&4; ` + steps + `; wait $!`
	}
	node, bin := lockdtest.Start(t), t.TempDir()
	if err := os.Symlink(os.Args[0], filepath.Join(bin, "lockd")); err != nil {
		t.Fatal(err)
	}
	for i, tt := range []struct {
		name, script string
		exit         int
		history      string
	}{
		{"success", run + `$a $b -- true`, 0, "0"},
		{"failure", run + `$a -- sh -c 'exit 3'`, 3, "3 the command failed"},
		{"failure with --hold", run + `--hold 1h $b $a -- false`, 1, "1 the command failed"},
		{"killed command", run + `$a -- sh -c 'kill -KILL $$'`, 137, "137 killed by SIGKILL"},
		{"--max-time", run + `--max-time 10ms $a -- sleep 600`, 123, "123 stopped after --max-time"},
		{"handled signal", run + `--grace 100ms` + polite + `kill $!; wait $!`, 0, "143 stopped by SIGTERM"},
		{"handled signal with --close", run + `--close --grace 100ms` + polite + `kill $!; wait $!`, 0,
			"143 stopped by SIGTERM"},
		{"killed watchdog", run + polite + `kill -KILL $!; wait $!`, 137, "137 stopped because lockd run was killed"},
		{"helper that is killed", run + `--grace 10ms $a -- sh -c 'sleep 600 &'`, 143,
			"143 left processes that had to be killed"},
		{"helper that finishes", run + `--grace 30m $a -- sh -c 'sleep 0.1 &'`, 0, "0"},
		{"daemon with --close", run + `--close $a -- sh -c 'sleep 600 & echo $! >pid'; kill $(cat pid)`, 0, "0"},
		{"no interpreter", `echo '#!/missing' >job; chmod +x job; ` + run + `$a -- ./job`, 127,
			"127 the command did not start"},
		{"loss that no keepalive has shown", run + `$a $b -- ` + takeB, 124, "124 a lock was lost"},
		{"borrowed lock", run + `$a -- sh -c 'lockd run $a -- false; exit 4'`, 4, "4 the command failed"},

		{"release", acquire + `lockd release`, 0, ""},
		{"release in a trap", acquire + `trap 'lockd release --exit-status $?' EXIT; exit 3`, 3, "3"},
		{"release with a lock-delay", acquire + `lockd release --exit-status 0 --lock-delay 1h
			unset LOCKD_LEASE; lockd run -n $a -- true`, 75, "0"},
		{"release with an empty status", acquire + `lockd release --exit-status "$unset"`, 0, malformed},
		{"second release", acquire + `lockd release --exit-status 3; lockd release --exit-status 0`, 1, "3"},

		{"hold", hold(`--ttl 1h $a`, `echo lockd:release >&3`), 0, ""},
		{"hold with a status", hold(`--ttl 1h $a $b`, `printf 'lockd:release  0 \r\n' >&3`), 0, "0"},
		{"hold with a word", hold(`--ttl 1h $a`, `echo lockd:release ok >&3`), 0, malformed},
		{"hold with an unseen loss", hold(`--ttl 1h $a $b`, takeB+`; echo lockd:release 0 >&3`), 124,
			"124 a lock was lost"},
		{"hold after a loss", hold(`--ttl 9s $a $b`, takeB+`; read x <&4; echo lockd:release 0 >&3`), 124,
			"124 a lock was lost"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			lock, dir := fmt.Sprint("a", i), t.TempDir()
			output, err := os.Create(filepath.Join(dir, "output")) // a pipe would wait for all processes
			if err != nil {
				t.Fatal(err)
			}
			defer output.Close()
			cmd := exec.Command("timeout", fmt.Sprint(hangTimeout.Seconds()), "sh", "-c", "mkfifo started\n"+tt.script)
			cmd.Env = append(lockdProcess(node).Env, "PATH="+bin+":"+os.Getenv("PATH"), "a="+lock, fmt.Sprint("b=b", i))
			cmd.Dir, cmd.Stdout, cmd.Stderr = dir, output, output
			if err := cmd.Run(); cmd.ProcessState.ExitCode() != tt.exit {
				text, readErr := os.ReadFile(output.Name())
				t.Fatalf("%v, want the exit status %d; output (error: %v):\n%s", err, tt.exit, readErr, text)
			}
			proc.Eventually(t, hangTimeout, "the lock is released", func() bool {
				return !readLockState(t, node, lock).Held
			})
			if got := describeHistory(t, node, lock); got != tt.history {
				t.Errorf("the history is %q, want %q", got, tt.history)
			}
		})
	}
}
