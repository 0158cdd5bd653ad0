//go:build curl && slow

package e2e

import (
	"os/exec"
	"strings"
	"syscall"
	"testing"
)

// testJobSurroundings covers what a host can do to run-job.
func testJobSurroundings(job example, run func(string, func(*exampleSite))) {
	run("host-kills-script-of-stubborn-child", func(s *exampleSite) {
		s.edit("run-job", "\nsupervise_job\n", "\nuntil [ -e log ]; do sleep 0.1; done; kill -KILL $$\n")
		s.start(job.command, "JOB=(trap '' TERM; sleep 600) & wait", "OPTIONS=--max-time 2s")
		s.awaitWork()
		s.wantNoWork()
	})
	run("host-has-another-timeout", func(s *exampleSite) {
		gnu, err := exec.LookPath("timeout")
		s.require(err)
		busybox, err := exec.LookPath("busybox")
		s.require(err)
		for _, tt := range []struct{ timeout, message string }{
			{"exec " + busybox + ` timeout "$@"`, "starts no process group"},
			{"exec " + gnu + ` --foreground "$@"`, "starts no process group"},
			{"exec " + gnu + ` --preserve-status "$@"`, "does not report"},
		} {
			s.write("timeout", "#!/bin/sh\n"+tt.timeout+"\n")
			for _, shell := range []string{"dash", "bash"} {
				r := s.start(replaceOnce(s.t, job.command, "dash", shell))
				r.wantFailure(125, tt.message)
				if r.gateway.requests.Load() > 0 {
					s.t.Errorf("%s: a request was sent", tt.timeout)
				}
			}
		}
	})
	run("host-reaps-no-orphans-of-stubborn-job", func(s *exampleSite) {
		s.write("init", initWithoutReaping)
		s.start("python3 init "+job.command, "JOB=sleep 0.2 & sleep 600 &").wantFailure(137, "had to be killed")
		s.wantNoWork()
		s.wantHistory("released 137")
	})
	testScriptSurroundings(job, run)
}

// initWithoutReaping runs a command like the first process of some containers: it adopts orphans, and never reaps them.
const initWithoutReaping = `import ctypes, subprocess, sys
PR_SET_CHILD_SUBREAPER = 36
assert ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) == 0
sys.exit(subprocess.call(sys.argv[1:]))
`

func TestWithLockSurroundings(t *testing.T) {
	t.Parallel()
	c := startExampleCluster(t)
	script := scriptExample(t)
	script.files["migrate"] = scheduledExample(t).files["report"]
	testScriptSurroundings(script, func(name string, test func(*exampleSite)) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(c.newSite(t, script, name))
		})
	})
}

// testScriptSurroundings covers what each shipped script must survive: signals, broken descriptors, shell options and
// token files as editors save them.
func testScriptSurroundings(job example, run func(string, func(*exampleSite))) {
	run("host-sends-sigquit", func(s *exampleSite) {
		r := s.start("env --default-signal=QUIT "+job.command, untilDone)
		s.awaitWork()
		r.signalGroup(syscall.SIGQUIT)
		r.wantExit(131)
		s.wantNoWork()
		s.wantHistory("released 131")
	})
	run("host-reads-no-messages", func(s *exampleSite) {
		s.write("unread", `mkfifo pipe; exec "$@" 4<>pipe 2>pipe 4<&-`)
		r := s.start("sh unread "+job.command, untilDone, "OPTIONS=--ttl 3s")
		s.awaitWork()
		s.post("force-release", m{"reason": "test"})
		r.wantExit(124)
		s.wantNoWork()
	})
	run("host-reaps-no-orphans", func(s *exampleSite) {
		s.write("init", initWithoutReaping)
		s.start("python3 init "+job.command, "JOB=sleep 0.2 &").wantSilentExit(0)
		s.wantHistory("released 0")
	})
	run("host-closes-input", func(s *exampleSite) {
		s.start(job.command + " <&-").wantSilentExit(0)
		s.wantRuns(1)
	})
	run("host-exports-shell-options", func(s *exampleSite) {
		command := replaceOnce(s.t, job.command, "dash", "env SHELLOPTS=errexit:nounset bash")
		s.start(command, "JOB=bash -c '(exit 3); exit 0'").wantExit(3)
		s.wantHistory("released 3")
	})
	for name, encode := range map[string]func(string) string{
		"utf8":   func(token string) string { return "\ufeff" + token + "\r\n" },
		"quoted": func(token string) string { return `"Bearer ` + token + "\" \r\n" },
	} {
		run("host-saves-token-"+name, func(s *exampleSite) {
			s.write("token", encode(strings.TrimSpace(s.read("token"))))
			s.start(job.command).wantSilentExit(0)
			s.wantRuns(1)
		})
	}
}
