package clientcmd_test

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"lockd/api"
	"lockd/cmd/lockd/cli"
	"lockd/internal/testing/clitest"
)

// endHostInTerminal runs lockd leases end --host host-3 up to its prompt, and calls respond.
func endHostInTerminal(t *testing.T, flags string, respond func(io.Writer, *os.Process)) (status int, output string) {
	t.Helper()
	keyboard, terminal := clitest.OpenTerminal(t)
	defer terminal.Close()
	cmd := exec.CommandContext(t.Context(), os.Args[0], strings.Fields("leases end --host host-3 --reason x "+flags)...)
	cmd.Env, cmd.Stdin = append(os.Environ(), runMainVariable+"=1"), terminal
	pipe, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	cmd.Stderr = cmd.Stdout
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	screen := bufio.NewReader(pipe)
	for !strings.Contains(output, "Type yes") {
		text, err := screen.ReadString(':')
		if output += text; err != nil {
			t.Fatalf("no prompt: %v\n%s", err, output)
		}
	}
	respond(keyboard, cmd.Process)
	rest, err := io.ReadAll(screen)
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Wait(); cmd.ProcessState == nil {
		t.Fatal(err)
	}
	return cmd.ProcessState.ExitCode(), output + string(rest)
}

func TestEndTheLeasesOfAHost(t *testing.T) {
	node := start(t, io.Discard, "--data-dir", filepath.Join(t.TempDir(), "data"), "--groups", "3")
	t.Cleanup(func() { node.Stop() })
	t.Setenv("LOCKD_ADDR", node.URL)
	acquire := func(owner, name string) { mustRun(t, "acquire", "--owner", owner, "--ttl", "1h", name) }
	requireState := func(name string, isHeld, isClosed bool) {
		t.Helper()
		var l api.LockState
		if err := json.Unmarshal([]byte(mustRun(t, "status", name, "--output", "json")), &l); err != nil {
			t.Fatal(err)
		}
		if l.Held != isHeld || (l.ClosedForMillis > 0) != isClosed {
			t.Fatalf("%s is %+v", name, l)
		}
	}
	requireResult := func(status int, output string, want int, texts ...string) {
		t.Helper()
		if requireTexts(t, output, texts...); status != want {
			t.Fatalf("status %d, want %d:\n%s", status, want, output)
		}
	}
	acquire("ci@host-3", "a/x")
	acquire("worker on host-3", "b/x")
	acquire("ci@host-38", "c/x")

	for flags, text := range map[string]string{
		"--reason=x": "--host NAME", "--host=host-3": "--reason", "--host= --reason=x --yes": "a letter or a digit",
		"--host=host-3 --reason=x " + fakeLease: "exclude each other",
		"--dry-run --reason=x " + fakeLease:     "needs --host",
	} {
		status, _, stderr := lockd(t, strings.Fields("leases end "+flags)...)
		requireResult(status, stderr, cli.ExitUsage, text)
	}
	requireTexts(t, mustRun(t, "leases", "end", "--host=host", "--reason=x", "--yes"),
		"has no leases", "3 leases of similar")
	requireTexts(t, mustRun(t, "leases", "end", "--host=host-3", "--dry-run"), "a/x", "b/x", `such as "ci@host-38"`)

	script := exec.CommandContext(t.Context(), os.Args[0], "leases", "end", "--host=host-3", "--reason=x")
	script.Env, script.Stdin = append(os.Environ(), runMainVariable+"=1"), strings.NewReader("yes\n")
	text, err := script.CombinedOutput()
	requireResult(script.ProcessState.ExitCode(), fmt.Sprint(string(text), err), cli.ExitFailed, "b/x", "add --yes")

	status, output := endHostInTerminal(t, "", func(keyboard io.Writer, _ *os.Process) { fmt.Fprintln(keyboard, "no") })
	requireResult(status, output, cli.ExitFailed, "nothing was ended")
	status, output = endHostInTerminal(t, "", func(_ io.Writer, p *os.Process) {
		if err := p.Signal(os.Interrupt); err != nil {
			t.Error(err)
		}
	})
	requireResult(status, output, cli.ExitFailed, "nothing was ended")
	requireState("a/x", true, false)

	status, output = endHostInTerminal(t, "", func(keyboard io.Writer, _ *os.Process) {
		acquire("ci@host-3", "later/x")
		fmt.Fprintln(keyboard, "yes")
	})
	requireResult(status, output, cli.ExitOK, "ended 2 leases; others can have 2 locks within 1h", "kept 1 lease")
	requireState("a/x", false, true)
	requireState("b/x", false, true)
	requireState("later/x", true, false)

	status, stdout, stderr := lockd(t, "leases", "end", "--host=host-3", "--reason=x",
		"--now", "--yes", "--output=json")
	requireResult(status, stderr, cli.ExitOK, "later/x")
	var result struct {
		Leases []struct{ Owner, Outcome string }
	}
	if err := json.Unmarshal([]byte(stdout), &result); err != nil {
		t.Fatal(err)
	}
	if fmt.Sprint(result.Leases) != "[{ci@host-3 ended}]" {
		t.Fatal(stdout)
	}
	requireState("later/x", false, false)
	requireState("c/x", true, false)
}
