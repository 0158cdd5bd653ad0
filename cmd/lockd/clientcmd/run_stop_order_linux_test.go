//go:build tools

package clientcmd_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"lockd/client/lockdtest"
	"lockd/internal/testing/proc"
)

// stopOrderFiles are the programs of TestRunStopsParentsFirst. They write their results to the file "log".
var stopOrderFiles = map[string]string{
	"worker": `#!/usr/bin/env python3
import signal
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
open("started", "w").close()
signal.sigwait([signal.SIGTERM])
print("stopped", file=open("log", "a"), flush=True)
`,
	// Like Terraform, it needs its child after SIGTERM, and gives up after a second one. The child is suspended.
	"apply": `#!/usr/bin/env python3
import signal, subprocess
plugin = subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
plugin.send_signal(signal.SIGSTOP)
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
open("started", "w").close()
signal.sigwait([signal.SIGTERM])
state = plugin.communicate(b"saved")[0].decode()
print(state, *signal.sigpending(), file=open("log", "a"), flush=True)
`,
	// Its cleanup lasts until its child has had the last call. A SIGTERM for itself would have come before that.
	"outlast": `#!/usr/bin/env python3
import signal, subprocess
child = subprocess.Popen(["sleep", "600"])
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
open("started", "w").close()
signal.sigwait([signal.SIGTERM])
child.wait()
print("clean", *signal.sigpending(), file=open("log", "a"), flush=True)
`,
	"deaf": `#!/usr/bin/env python3
import signal, subprocess
signal.signal(signal.SIGTERM, lambda *_: None)
subprocess.run(["worker"])
`,
	"trap.sh": `#!/bin/sh
trap 'trap "" TERM; echo trapped >>log; exit 1' TERM
worker
echo continued >>log
`,
	"trap.fish": "function stop --on-signal TERM; end\nworker\n",
	"Makefile":  "all:\n\t./trap.sh\nprogram:\n\t./outlast\nrecursive:\n\tmake program\n",
}

// With a grace period of half an hour, a process that waits for half of it makes the test fail.
func TestRunStopsParentsFirst(t *testing.T) {
	t.Parallel()
	const trapped = "stopped trapped"
	type stopCase struct{ grace, command, want string }
	cases := map[string]stopCase{
		"a program":          {"30m", "apply", "saved"},
		"a script's program": {"30m", "sh -c 'apply; true'", "saved"},
		"a nested program":   {"30m", "lockd run --ttl 1h --grace 30m inner -- apply", "saved"},
		"a nested script":    {"30m", "lockd run --ttl 1h --grace 30m inner -- trap.sh", trapped},
		"a parent stays":     {"10s", "deaf", "stopped"},
		"a parent exits":     {"30m", "xargs -a /dev/null trap.sh", trapped},
		"make":               {"30m", "make", trapped},
		"make's program":     {"10s", "make program", "clean"},
		"make under make":    {"10s", "make recursive", "clean"},
		"fish":               {"30m", "fish --no-config trap.fish", "stopped"},
		"an upgraded shell":  {"30m", `sh -c 'cp /bin/bash .; exec ./bash -c "rm bash; . ./trap.sh"'`, trapped},
	}
	for _, shell := range []string{"sh", "dash", "bash", "zsh", "ksh", "mksh", "busybox ash"} {
		cases[shell] = stopCase{"30m", shell + " trap.sh", trapped}
	}
	for name, tt := range cases {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			node, dir := lockdtest.Start(t), t.TempDir()
			// Another process writes the files, because a fork of this one could keep them open (ETXTBSY).
			for file, text := range stopOrderFiles {
				write := exec.Command("install", "/dev/stdin", filepath.Join(dir, file))
				write.Stdin = strings.NewReader(text)
				if output, err := write.CombinedOutput(); err != nil {
					t.Fatalf("%v: %s", err, output)
				}
			}
			if err := os.Symlink(os.Args[0], filepath.Join(dir, "lockd")); err != nil {
				t.Fatal(err)
			}
			// The shell dies of SIGTERM. lockd run then stops the rest, as it would after a lost lock.
			cmd := lockdProcess(node, "run", "--ttl=1h", "--grace="+tt.grace, "a", "--", "sh", "-c", tt.command+"; true")
			cmd.Dir, cmd.Env = dir, append(cmd.Env, "PATH="+dir+":"+os.Getenv("PATH"))
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() }) // it may have exited
			proc.Eventually(t, hangTimeout, "the start", func() bool {
				_, err := os.Stat(filepath.Join(dir, "started"))
				return err == nil
			})
			signalTo(t, cmd.Process.Pid, syscall.SIGTERM)
			proc.Eventually(t, hangTimeout, "the exit", func() bool { return !lives(cmd.Process.Pid) })
			log, err := os.ReadFile(filepath.Join(dir, "log"))
			if got := strings.Join(strings.Fields(string(log)), " "); err != nil || got != tt.want {
				t.Errorf("the log has %q, want %q: %v", got, tt.want, err)
			}
		})
	}
}
