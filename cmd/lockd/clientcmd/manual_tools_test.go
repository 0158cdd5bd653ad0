//go:build tools

package clientcmd_test

import (
	"os"
	"strings"
	"testing"

	"lockd/cmd/lockd/cli"
	"lockd/internal/testing/manual"
)

func TestCommandLinePage(t *testing.T) {
	h := newRecipeHost(t)
	shell := manual.NewShell(t, os.Args[0], runMainVariable+"=1", "LOCKD_ADDR="+h.node.Addr())
	var scripts []*manual.Block
	for _, b := range manual.Blocks(t, "docs/command-line.md", "") {
		if b.Language == "console" {
			shell.Run(b)
		} else if b.IsShell() {
			scripts = append(scripts, b)
		}
	}
	for _, b := range manual.Blocks(t, "docs/run.md", "") {
		if b.IsShell() {
			shell.Run(b)
		}
	}
	shell.Script(`test "$(lockd run -x -w 10 nightly -c 'printf one && printf two')" = onetwo`) // the flags of flock
	shell.Script(`test "$(lockd status)" = "nobody waits for a lock"`)
	script := blockTexts(t, 1, scripts)[0]
	const renewal = "lease=$(lockd keepalive --print-lease) || exit\nLOCKD_LEASE=$lease\n"
	if help := strings.ReplaceAll(mustRun(t, "help", "keepalive"), "\n  ", "\n"); !strings.Contains(help, renewal) {
		t.Fatalf("the help of lockd keepalive does not show this renewal:\n%s", renewal)
	}
	if !strings.Contains(script, "\nlockd keepalive\n") {
		t.Fatalf("the script has no keepalive to replace:\n%s", script)
	}
	longScript := strings.Replace(script, "lockd keepalive\n", renewal, 1)

	const step = "#!/bin/sh\nlockd acquire --ttl 30s -n production && exit 1\necho $0 >> done\n"
	h.writeFile("deploy", step)
	for _, script := range []string{script, longScript} {
		h.writeFile("script", script)
		run := func(when string, status int, want string) {
			t.Helper()
			h.writeFile("done", "")
			h.run(status, "sh ./script")
			if done := h.readFile("done"); done != want {
				t.Errorf("when %s, the script runs %q, want %q:\n%s", when, done, want, script)
			}
		}
		h.writeFile("migrate", step)
		run("the lock is free", cli.ExitOK, "./migrate\n./deploy\n")
		h.wantFree("production")

		h.run(cli.ExitOK, "lockd acquire --ttl 1h production")
		run("the lock is refused", exitHeld, "")
		const take = "lockd take production --now --reason test\n"
		h.run(cli.ExitOK, take)

		h.writeFile("migrate", step+take)
		run("the lock is lost", cli.ExitFailed, "./migrate\n")

		h.writeFile("migrate", "#!/bin/sh\nexit 3\n")
		run("a step fails", 3, "")
		h.wantFree("production")

		h.wantLockToOutlastSignal(script, "production")
	}
}

// wantLockToOutlastSignal sends SIGTERM to a script while it runs ./migrate. Unless the script traps the signal, bash
// runs the EXIT trap immediately, and so releases the lock of a step that is still working.
func (h *recipeHost) wantLockToOutlastSignal(script, lock string) {
	h.t.Helper()
	h.writeFile("signalled", script)
	// The step waits for the lock, so it gets it if the script releases early.
	h.writeFile("migrate", "#!/bin/sh\nkill $PPID\nunset LOCKD_LEASE\n"+
		"lockd run -w 500ms -E 0 "+lock+" -- echo two holders 2>/dev/null\n")
	if output := h.run(cli.ExitFailed, "bash ./signalled"); output != "" {
		h.t.Errorf("after SIGTERM, the script prints %q:\n%s", output, script)
	}
	h.wantFree(lock)
}
