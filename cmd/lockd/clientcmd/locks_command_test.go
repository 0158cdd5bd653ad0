package clientcmd_test

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/client/lockdtest"
	"lockd/cmd/lockd/cli"
	"lockd/internal/testing/clitest"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/testenv"
)

func TestCommandsForLeases(t *testing.T) {
	node := lockdtest.Start(t)
	t.Setenv("LOCKD_ADDR", node.Addr())
	node.Take("default/held")
	for _, step := range []struct {
		args           string
		status         int
		stdout, stderr string // a part of it
	}{
		{"release", cli.ExitUsage, "", "LOCKD_LEASE is not set"},
		{"keepalive", cli.ExitUsage, "", "LOCKD_LEASE is not set"},
		{"acquire", cli.ExitUsage, "", "usage: lockd acquire"},
		{"acquire a", cli.ExitUsage, "", "--ttl is required"},
		{"acquire -n --wait 3s a", cli.ExitUsage, "", "exclude each other"},
		{"acquire jobs/", cli.ExitUsage, "", "lockd acquire: \"jobs/\" does not name a lock"},
		{"acquire --ttl 30s -n held", 75, "", "lockd acquire: lock "},
		{"acquire --ttl 30s -n -E 3 held", 3, "", "held by"},
		{"acquire --ttl 10m a b", cli.ExitOK, ".", ""},
		{"keepalive", cli.ExitOK, "renewed for ", ""},
		{"acquire --ttl 30s -n b", 75, "", "held by"},
		{"release", cli.ExitOK, "", ""},
		{"release", cli.ExitFailed, "", "lease not found"},
		{"keepalive", cli.ExitFailed, "", "lease not found"},
	} {
		status, stdout, stderr := lockd(t, strings.Fields(step.args)...)
		if status != step.status || !strings.Contains(stdout, step.stdout) || !strings.Contains(stderr, step.stderr) {
			t.Fatalf("lockd %s: status %d\nstdout: %s\nstderr: %s", step.args, status, stdout, stderr)
		}
		if status == cli.ExitOK && strings.HasPrefix(step.args, "acquire") {
			t.Setenv("LOCKD_LEASE", strings.TrimSpace(stdout))
		}
	}
}

// Scripts read the results of the commands, and the fencing tokens, as JSON.
func TestCommandsForLocksPrintJSON(t *testing.T) {
	t.Setenv("LOCKD_ADDR", lockdtest.Start(t).Addr())
	decode := func(to any, args ...string) {
		t.Helper()
		status, stdout, stderr := lockd(t, append(args, "--output", "json")...)
		if err := json.Unmarshal([]byte(stdout), to); status != cli.ExitOK || err != nil {
			t.Fatalf("lockd %q: status %d, %v\nstdout: %s\nstderr: %s", args, status, err, stdout, stderr)
		}
	}
	var grant api.Grant
	decode(&grant, "acquire", "--ttl=30s", "a", "jobs/b")
	id, _, _ := strings.Cut(grant.Lease, ".")
	if len(grant.Grants) != 2 || grant.Grants[1].LockName != (api.LockName{Namespace: "jobs", Lock: "b"}) || grant.Token == 0 || grant.Token != grant.Grants[0].Token || grant.LeaseID != id || grant.ExpiresInMillis <= 0 {
		t.Errorf("acquire prints %+v", grant)
	}
	t.Setenv("LOCKD_LEASE", grant.Lease)
	var renewed api.KeepaliveResult
	if decode(&renewed, "keepalive"); renewed.LeaseID != id || renewed.ExpiresInMillis <= 0 {
		t.Errorf("keepalive prints %+v", renewed)
	}
	var taken struct {
		api.GrantedLock
		LockDelay string `json:"lock_delay"`
	}
	if decode(&taken, "take", "a", "--reason", "test", "--now"); taken.Token != grant.Token || taken.LockDelay != "0s" {
		t.Errorf("take prints %+v", taken)
	}
	var ended struct{ Released []api.GrantedLock }
	if decode(&ended, "release"); len(ended.Released) != 1 || ended.Released[0].Token != grant.Grants[1].Token {
		t.Errorf("release prints %+v", ended)
	}
}

// A script that holds two locks must not go on when one of them was taken away.
func TestKeepaliveAfterALostLock(t *testing.T) {
	t.Setenv("LOCKD_ADDR", lockdtest.Start(t).Addr())
	run := func(wantStatus int, wantStderr, command string) (stdout string) {
		t.Helper()
		status, stdout, stderr := lockd(t, strings.Fields(command)...)
		if status != wantStatus || !strings.Contains(stderr, wantStderr) {
			t.Errorf("lockd %s: status %d\nstdout: %s\nstderr: %s", command, status, stdout, stderr)
		}
		return strings.TrimSpace(stdout)
	}
	t.Setenv("LOCKD_LEASE", run(cli.ExitOK, "", "acquire --ttl 30s jobs/a jobs/b"))
	run(cli.ExitOK, "", "take jobs/b --reason test --now")
	const lost = "lockd keepalive: jobs/b was taken away: test"
	run(cli.ExitFailed, lost, "keepalive")
	run(cli.ExitFailed, lost, "keepalive --print-lease")
	if answer := run(cli.ExitFailed, lost, "keepalive --output json"); !strings.Contains(answer, `"lost"`) {
		t.Errorf("keepalive prints %s", answer)
	}
}

// A script gets the new secret of its lease from lockd keepalive.
func TestKeepaliveAfterANewLeaseKey(t *testing.T) {
	dir := filepath.Join(testenv.ShortTempDir(t), "data")
	node := start(t, io.Discard, "--data-dir", dir)
	t.Setenv("LOCKD_ADDR", node.URL)
	run := func(wantStderr, command string) (stdout string) {
		t.Helper()
		status, stdout, stderr := lockd(t, strings.Fields(command)...)
		if status != cli.ExitOK || !strings.Contains(stderr, wantStderr) || wantStderr == "" && stderr != "" {
			t.Fatalf("lockd %s: status %d\nstdout: %s\nstderr: %s", command, status, stdout, stderr)
		}
		return strings.TrimSpace(stdout)
	}
	old := run("", "acquire --ttl 10m jobs/nightly")
	t.Setenv("LOCKD_LEASE", old)
	if got := run("", "keepalive --print-lease"); got != old {
		t.Errorf("the lease %s is now %s", old, got)
	}
	if got := run("", "access rotate-lease-key --grace 10m --data-dir "+dir); got != "the new lease key is known to n1; the old one is accepted for 10m0s" {
		t.Errorf("the rotation says %q", got)
	}
	if got := run("--print-lease", "keepalive"); !strings.HasPrefix(got, "renewed for ") {
		t.Errorf("the keepalive says %q", got)
	}
	newer := run("", "keepalive --print-lease")
	if newer == old || newer[:32] != old[:32] {
		t.Errorf("the lease %s is now %s", old, newer)
	}
	t.Setenv("LOCKD_LEASE", newer)
	run("", "keepalive")
	run("", "release")
}

func TestLocksAndStatus(t *testing.T) {
	node := lockdtest.Start(t)
	t.Setenv("LOCKD_ADDR", node.Addr())
	c := patientClient(node)
	c.Owner = "alice"
	for _, want := range []client.Want{client.Exclusive("jobs/a"), client.Shared("jobs/b/1"), client.Permit("apis/maps", 5)} {
		if _, err := c.TryLock(t.Context(), want); err != nil {
			t.Fatal(err)
		}
	}
	waiting, stop := context.WithCancel(t.Context())
	defer stop()
	go c.Lock(waiting, client.Exclusive("jobs/a"))
	for state, err := range c.Watch(t.Context(), "jobs/a") {
		if err != nil {
			t.Fatal(err)
		}
		if state.QueueLength == 1 {
			break
		}
	}
	for args, want := range map[string][]string{
		"locks":                     {"apis/maps  1 of 5 permits  alice  ", "jobs/a     exclusive ", "jobs/b/1   shared by 1 "},
		"locks jobs/b":              {"jobs/b/1  shared by 1"},
		"locks --waiting":           {"LOCK    STATE      OWNER  SINCE  WAITING\njobs/a  exclusive  alice  "},
		"locks nothing":             {"no locks in the namespace"},
		"locks --output json":       {`"namespace": "apis"`},
		"status":                    {"LOCK    WAITED  WAITER  HOLDER  HELD  ", "  LAST-HEARD\njobs/a  "},
		"status --output json":      {`"waits_count": 1`, `"behind": [`},
		"status jobs/a":             {"jobs/a: exclusive, last token ", "HOLDER", "WAITING", "1         exclusive"},
		"status free":               {"default/free: free, last token "},
		"status free --output=json": {`"held": false`},
	} {
		status, stdout, stderr := lockd(t, strings.Fields(args)...)
		if status != cli.ExitOK {
			t.Errorf("%s: status %d, %s", args, status, stderr)
		}
		wantText(t, args, stdout, want...)
		if !strings.Contains(args, "json") && args != "locks" && strings.Contains(stdout, "apis/maps") {
			t.Errorf("%s also shows other locks:\n%s", args, stdout)
		}
	}
	for args, want := range map[string]string{"status a b": "usage", "status /": "name", "locks a b": "usage", "locks --output x": "neither", "watch": "usage: lockd watch"} {
		if status, _, stderr := lockd(t, strings.Fields(args)...); status != cli.ExitUsage || !strings.Contains(stderr, want) {
			t.Errorf("%s: status %d, %s", args, status, stderr)
		}
	}
}

func TestWatchPrintsEvents(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	addrs := proc.RefusingAddress(t) + "," + node.Addr() // it goes on to a node that answers
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	read, stdout := io.Pipe()
	status := make(chan int, 1)
	var stderr bytes.Buffer
	go func() {
		status <- clitest.Prepare(t, "watch", "--addr", addrs, "jobs/a")(ctx, stdout, &stderr)
		stdout.Close()
	}()
	events := make(chan string)
	go func() {
		defer close(events)
		for lines := bufio.NewScanner(read); lines.Scan(); {
			events <- lines.Text()
		}
	}()
	c := patientClient(node)
	c.Owner = "alice"
	for seen := ""; !strings.Contains(seen, "acquired   jobs/a  alice  token "); { // the watch may begin late
		l, err := c.Lock(ctx, client.Exclusive("jobs/a"))
		if err != nil {
			t.Fatal(err)
		}
		if err := l.Unlock(); err != nil {
			t.Fatal(err)
		}
		select {
		case seen = <-events:
		case <-time.After(50 * time.Millisecond):
		}
	}
	cancel()
	for range events {
	}
	if got := <-status; got != cli.ExitOK || !strings.Contains(stderr.String(), "trying again") {
		t.Errorf("status %d, %s", got, &stderr)
	}
}

func TestWatchBeginsWithPastEvents(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	checkPastEvents(t, node, node.Addr())
}

// checkPastEvents uses a lock of node, and then watches its events through the nodes in addrs.
func checkPastEvents(t *testing.T, node *lockdtest.Node, addrs string) {
	l, err := patientClient(node).Lock(t.Context(), client.Exclusive("jobs/a"))
	if err != nil {
		t.Fatal(err)
	}
	if err := l.Unlock(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
	defer cancel()
	read, stdout := io.Pipe()
	go func() {
		clitest.Prepare(t, "watch", "--addr", addrs, "--past", "jobs")(ctx, stdout, io.Discard)
		stdout.Close()
	}()
	lines := bufio.NewScanner(read)
	for _, want := range []string{"acquired   jobs/a", "released   jobs/a"} {
		if !lines.Scan() || !strings.Contains(lines.Text(), want) {
			t.Errorf("%q, want %q", lines.Text(), want)
		}
	}
	cancel()
	for lines.Scan() { // until the command has ended
	}
}

// An operator takes a lock away. Others get it when the former holder must have stopped, or
// at once with --now.
func TestTake(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	take := func(args ...string) (status int, stdout, stderr string) {
		return lockd(t, append([]string{"take", "--addr", node.Addr()}, args...)...)
	}
	c := patientClient(node)
	c.Owner = "ann"
	if _, err := c.TryLock(t.Context(), client.Exclusive("jobs/a")); err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		args   []string
		status int
		output string // a part of it
	}{
		{[]string{"jobs/a"}, cli.ExitUsage, "usage: lockd take"},
		{[]string{"--reason", "stuck"}, cli.ExitUsage, "usage: lockd take"},
		{[]string{"jobs/a", "--reason", "stuck", "--token", "999"}, cli.ExitFailed, "no such holder"},
		{[]string{"jobs/free", "--reason", "retry", "--now"}, cli.ExitFailed, "already free"},
		{[]string{"jobs/a", "--reason", "stuck"}, cli.ExitOK, `taken from "ann"; others can have the lock in 1h`},
		{[]string{"jobs/a", "--reason", "stuck"}, cli.ExitFailed, "no holder, but is closed"},
	} {
		status, stdout, stderr := take(step.args...)
		if status != step.status || !strings.Contains(stdout+stderr, step.output) {
			t.Errorf("%q: status %d, %s%s", step.args, status, stdout, stderr)
		}
	}
	if _, err := patientClient(node).TryLock(t.Context(), client.Exclusive("jobs/a")); !errors.Is(err, client.ErrHeld) {
		t.Errorf("the lock is not closed: %v", err)
	}

	l, err := node.Client().TryLock(t.Context(), client.Exclusive("jobs/b"))
	if err != nil {
		t.Fatal(err)
	}
	if status, stdout, stderr := take("jobs/b", "--reason", "stuck"); status != cli.ExitOK {
		t.Fatalf("status %d, %s%s", status, stdout, stderr)
	}
	if _, err := patientClient(node).Lock(t.Context(), client.Exclusive("jobs/b")); err != nil {
		t.Fatal(err)
	}
	if l.Remaining() > 0 {
		t.Error("the former holder works on")
	}
	if <-l.Context().Done(); !errors.Is(context.Cause(l.Context()), client.ErrLost) {
		t.Error(context.Cause(l.Context()))
	}
}

// With --now, others get the lock immediately, and the former holder notices with its next keepalive.
func TestTakeNow(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	c := node.Client()
	c.TTL = 6 * time.Second
	l, err := c.TryLock(t.Context(), client.Exclusive("jobs/a"))
	if err != nil {
		t.Fatal(err)
	}
	status, stdout, stderr := lockd(t, "take", "--addr", node.Addr(), "jobs/a", "--reason", "stuck", "--now")
	if status != cli.ExitOK || !strings.Contains(stdout, "now") {
		t.Errorf("status %d, %s%s", status, stdout, stderr)
	}
	if _, err := c.TryLock(t.Context(), client.Exclusive("jobs/a")); err != nil {
		t.Error(err)
	}
	<-l.Context().Done()
}

// Only a forced release without a token ends a lock-delay, and that would evict all holders.
func TestTakeWithATokenSparesOtherHolders(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	var readers [2]*client.Lock
	for i := range readers {
		var err error
		if readers[i], err = patientClient(node).TryLock(t.Context(), client.Shared("jobs/a")); err != nil {
			t.Fatal(err)
		}
	}
	take := []string{"take", "--addr", node.Addr(), "jobs/a", "--reason", "x", "--token", fmt.Sprint(readers[0].Token())}
	if status, stdout, stderr := lockd(t, take...); status != cli.ExitOK {
		t.Fatalf("status %d, %s%s", status, stdout, stderr)
	}
	if status, stdout, stderr := lockd(t, append(take, "--now")...); status == cli.ExitOK {
		t.Errorf("with --now: status %d, %s%s", status, stdout, stderr)
	}
	if err := readers[1].Unlock(); err != nil {
		t.Errorf("the other holder: %v", err)
	}
}

// With --now, a closed lock opens.
func TestTakeOpensAClosedLock(t *testing.T) {
	node := lockdtest.Start(t)
	t.Setenv("LOCKD_ADDR", node.Addr())
	c := patientClient(node)
	c.Hold = time.Hour
	l, err := c.TryLock(t.Context(), client.Exclusive("nightly"))
	if err != nil {
		t.Fatal(err)
	}
	if err := l.Unlock(); err != nil {
		t.Fatal(err)
	}
	if status, stdout, stderr := lockd(t, "take", "nightly", "--reason", "run it again", "--now"); status != cli.ExitOK || !strings.Contains(stdout, "the lock is free") {
		t.Errorf("status %d, %s%s", status, stdout, stderr)
	}
	if _, err := patientClient(node).TryLock(t.Context(), client.Exclusive("nightly")); err != nil {
		t.Error(err)
	}
}

func TestOnlyTakeWithoutATokenEndsALockDelay(t *testing.T) {
	node := lockdtest.Start(t)
	t.Setenv("LOCKD_ADDR", node.Addr())
	share := func() string {
		l, err := patientClient(node).TryLock(t.Context(), client.Shared("a"))
		if err != nil {
			t.Fatal(err)
		}
		return fmt.Sprint("--token=", l.Token())
	}
	take := func(want int, wantClosed bool, flags ...string) {
		t.Helper()
		status, _, stderr := lockd(t, append([]string{"take", "a", "--reason=x"}, flags...)...)
		_, state, _ := lockd(t, "status", "a")
		if status != want || strings.Contains(state, "lock-delay") != wantClosed {
			t.Fatalf("%s: status %d, %s%s", flags, status, stderr, state)
		}
	}
	oldest, hanging, newest := share(), share(), share()
	take(cli.ExitOK, false, oldest, "--now")
	take(cli.ExitOK, true, hanging)
	take(cli.ExitOK, true, newest, "--now")
	take(cli.ExitFailed, true, oldest, "--now")
	take(cli.ExitFailed, true, newest, "--now")
	share()
	take(cli.ExitOK, false, "--now")
}
