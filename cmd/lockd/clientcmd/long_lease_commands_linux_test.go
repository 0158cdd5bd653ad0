//go:build slow

package clientcmd_test

import (
	"errors"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"lockd/client/lockdtest"
	"lockd/cmd/lockd/cli"
	"lockd/internal/testing/clitest"
	"lockd/internal/testing/proc"
)

func TestCommandsWithLongLeases(t *testing.T) {
	t.Parallel()
	const (
		freeze = `l=$(lockd acquire --ttl 14d --owner ann@$a $a); `
		hasEnd = ` 2>&1 | grep -Ec 'a long lease until [-0-9]+ [0-9:]+ [^ ]+ \(in 14d\)'`
		try    = `; lockd run -n $a -- true; echo $?`
		repair = `l=$(lockd acquire --ttl 14d --pool x,y $a); `
		useOne = `lockd run -qn --pool x,y $a -- true; echo $?`
	)
	runScripts(t, map[string]scriptCase{
		"in hours":     {`l=$(lockd acquire --ttl 108h $a $b)` + try, "75", "(in 4d12h)"},
		"no unit":      {`lockd acquire --ttl 300000 $a; echo $?`, "2", "unit"},
		"too long":     {`lockd acquire --ttl 91d $a; echo $?`, "2", "91d is more than 90d"},
		"run":          {`lockd run --ttl 25h $a -- echo ran; echo $?`, "125", `use "lockd acquire"`},
		"hold":         {`lockd hold --ttl 2d $a >&2 || echo refused`, "refused", "lockd acquire"},
		"no terminal":  {`lockd acquire --ttl 14d $a 2>&1 | wc -l`, "1", ""},
		"refusal":      {freeze + `lockd acquire --ttl 30s -n $a` + hasEnd, "1", ""},
		"--any":        {freeze + `lockd run -n --any $a held -- true` + hasEnd, "1", ""},
		"job":          {freeze + `lockd run -q --hold 1h $b $a -- echo ran; echo $?`, "1", "does not run the job"},
		"part of pool": {repair + `l=$(lockd acquire --ttl 1h --pool x,y $a); ` + useOne, "75", ""},
		"whole pool":   {repair + repair + useOne, "1", "a long lease"},

		"in weeks":    {`lockd acquire --ttl 2w $a; echo $?`, "2", "the largest unit is d"},
		"no job":      {freeze + `lockd run -n $a -- true 2>&1 | grep -c '(in 14d)$'`, "1", ""},
		"own lease":   {freeze + `LOCKD_LEASE=$l lockd run $a -- echo ran; echo $?`, "75", "a second lock"},
		"after take":  {freeze + `lockd take --reason x $a >&2` + try, "75", "held the lock from"},
		"its locks":   {freeze + `LOCKD_LEASE=$l lockd keepalive | grep -c "it holds default/$a"`, "1", ""},
		"keepalive":   {freeze + `LOCKD_LEASE=$l lockd keepalive >&2`, "", "(in 14d); work may rely on it for 1h0m0s"},
		"release":     {freeze + `LOCKD_LEASE=$l lockd release` + try, "0", ""},
		"empty lease": {freeze + `LOCKD_LEASE= lockd release; echo $?` + try, "2 75", "may still hold the lock"},
		"take":        {freeze + `lockd take --reason x $a >&2` + try, "75", "the lock in 1h"},
		"leases end": {freeze + `lockd leases end --reason x $l >&2; lockd status $a | grep -Ec 'delay for (1h|5.m)'`,
			"1", "1 lock in 1h"},
		"--host": {freeze + `lockd leases end --host $a --yes --now --reason x` + hasEnd + try, "1 75", ""},

		"locks":   {freeze + `lockd locks | grep "/$a "` + hasEnd, "1", ""},
		"status":  {freeze + `lockd status $a` + hasEnd, "1", ""},
		"history": {freeze + `lockd history $a` + hasEnd, "1", ""},
		"lease":   {freeze + `lockd leases $l` + hasEnd, "1", ""},
		"leases":  {freeze + `lockd leases | grep -Ec "@$a +\(long lease\) +14d"`, "1", ""},
		"jobs":    {`lockd run --meta overdue_after=1h $a -- true; ` + freeze + `lockd jobs` + hasEnd, "1", ""},
		"waiter": {freeze + `lockd acquire --ttl 4d $a >/dev/null &
			until lockd status | grep "/$a " >row; do sleep 0.05; done
			cat row` + hasEnd + `; LOCKD_LEASE=$l lockd release; wait` + try, "1 75", "(in 4d)"},
	})
}

func TestAcquireTellsATerminalWhenItsLeaseEnds(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	for line, want := range map[string]string{"acquire --ttl 30s a": "(in 30s)", "acquire --ttl 14d b": "(in 14d)"} {
		keyboard, terminal := clitest.OpenTerminal(t)
		defer terminal.Close()
		cmd := lockdProcess(node, strings.Fields(line)...)
		cmd.Stderr = terminal
		if err := errors.Join(cmd.Run(), keyboard.SetDeadline(time.Now().Add(hangTimeout))); err != nil {
			t.Fatal(err)
		}
		waitForLine(t, keyboard, want)
	}
}

func TestCommandsWithFencedLongLeases(t *testing.T) {
	old, restored := filepath.Join(t.TempDir(), "old"), filepath.Join(t.TempDir(), "restored")
	node := start(t, io.Discard, "--data-dir", old)
	releaseFlags := map[string][]string{"plain": nil, "reported": {"--exit-status=0", "--lock-delay=1ms"}}
	leases := make(map[string]string)
	for lock := range releaseFlags {
		leases[lock] = strings.TrimSpace(mustRun(t, "acquire", "--ttl=14d", "--addr", node.URL, lock))
	}
	node.Stop()
	mustRun(t, "restore", "--from-data-dir", old, "--data-dir", restored, "--closed-for=1s")
	node = start(t, io.Discard, "--data-dir", restored)
	defer node.Stop()
	proc.Eventually(t, time.Minute, "the end of the time without grants", func() bool {
		status, _ := node.Acquire(t, `{}`)
		return status != http.StatusServiceUnavailable
	})
	t.Setenv("LOCKD_ADDR", node.URL)
	for lock, flags := range releaseFlags {
		t.Setenv("LOCKD_LEASE", leases[lock])
		status, _, stderr := lockd(t, "keepalive")
		if status != cli.ExitFailed {
			t.Errorf("keepalive exits with %d", status)
		}
		requireTexts(t, stderr, "cannot be renewed", "(in 14d)", `only then end it with "lockd release"`)
		mustRun(t, append([]string{"release"}, flags...)...)
		mustRun(t, "acquire", "--ttl=30s", "--wait=1m", lock)
		if _, _, stderr := lockd(t, "keepalive"); strings.Contains(stderr, "lockd release") {
			t.Errorf("after the release: %s", stderr)
		}
	}
}
