//go:build python

package python_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"lockd/client"
	"lockd/internal/testing/proc"
)

// waitForQueue returns when so many requests wait for a lock.
func waitForQueue(t *testing.T, n *testNode, name string, length int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	for state, err := range n.Client().Watch(ctx, name) {
		if err != nil {
			t.Fatal(err)
		}
		if state.QueueLength == length {
			return
		}
	}
}

// Several processes increase a number in a file, which loses updates without a lock. No two
// of them are in the block at the same time, and the tokens grow.
func TestMutualExclusion(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	const processes, rounds = 4, 20
	file := filepath.Join(t.TempDir(), "number")
	if err := os.WriteFile(file, []byte("0 0"), 0o600); err != nil {
		t.Fatal(err)
	}
	source := fmt.Sprintf(`
client = lockd.Client()
say("ready")
input()
for _ in range(%d):
    with client.lock("jobs/number") as l:
        os.mkdir("%[2]s.busy")  # fails if another process is here
        number, token = map(int, open("%[2]s").read().split())
        assert l.token > token
        with open("%[2]s", "w") as f:
            f.write("%%d %%d" %% (number + 1, l.token))
        os.rmdir("%[2]s.busy")
`, rounds, file)
	var programs []*program
	for range processes {
		programs = append(programs, n.start(t, source))
	}
	for _, p := range programs {
		p.want("ready")
	}
	for _, p := range programs {
		p.proceed()
	}
	for _, p := range programs {
		p.wantEnd()
	}
	text, err := os.ReadFile(file)
	if number, _, _ := strings.Cut(string(text), " "); err != nil || number != fmt.Sprint(processes*rounds) {
		t.Errorf("%s, %v", text, err)
	}
}

func TestLocks(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	t.Run("a held lock is refused and says by whom", func(t *testing.T) {
		alice := n.start(t, `
with lockd.Client(owner="alice").lock("held/a b/ü"):
    say("has it")
    input()
`)
		alice.want("has it")
		n.start(t, `
lockd._HEDGE_DELAY = 0.1  # a wait of a second has several requests
for wait in 0, 1:
    start = time.monotonic()
    try:
        lockd.Client().lock("held/a b/ü", wait=wait)
    except lockd.LockHeld as e:
        assert time.monotonic() - start > wait * 0.9
        say(e.code, [h["owner"] for h in e.holders], e)
try:
    lockd.Client().lock("held/free", "held/a b/ü", wait=0)
except lockd.LockHeld as e:
    say(e.code, [h["owner"] for h in e.holders])
lockd.Client().lock("held/free", wait=0).release()
`).want(`lock_held ['alice'] lock held/a b/ü: held by "alice"`, `lock_held ['alice'] lock held/a b/ü: held by "alice"`, `lock_held ['alice']`)
		alice.proceed()
		alice.wantEnd()
		n.start(t, `lockd.Client().lock("held/a b/ü", wait=0).release()`).wantEnd()
	})
	t.Run("a semaphore has a limit", func(t *testing.T) {
		source := `
with lockd.Client().lock("apis/github", limit=2) as l:
    say("has it")
    input()
`
		first, second := n.start(t, source), n.start(t, source)
		first.want("has it")
		second.want("has it")
		third := n.start(t, `
client = lockd.Client()
try:
    client.lock("apis/github", limit=2, wait=0)
except lockd.LockHeld as e:
    say(len(e.holders))
with client.lock("apis/github", limit=2):
    say("has it")
`)
		third.want("2")
		waitForQueue(t, n, "apis/github", 1)
		first.proceed()
		third.want("has it")
		third.wantEnd()
		second.proceed()
		second.wantEnd()
	})
	t.Run("readers share a lock", func(t *testing.T) {
		n.start(t, `
client = lockd.Client()
with client.lock("jobs/shared", shared=True), client.lock("jobs/shared", shared=True):
    try:
        client.lock("jobs/shared", wait=0)
    except lockd.LockHeld as e:
        say(len(e.holders))
`).want("2")
	})
	t.Run("several locks are taken and released together", func(t *testing.T) {
		p := n.start(t, `
with lockd.Client().lock("accounts/a", "other/b", "c") as l:
    say(len(l.tokens), l.token == l.tokens[0])
    input()
`)
		p.want("3 True")
		names := []string{"accounts/a", "other/b", "default/c"}
		for _, name := range names {
			if l, err := n.Client().TryLock(t.Context(), client.Exclusive(name)); err == nil {
				t.Errorf("%s is free: token %d", name, l.Token())
			}
		}
		p.proceed()
		p.wantEnd()
		for _, name := range names {
			if _, err := n.Client().TryLock(t.Context(), client.Exclusive(name)); err != nil {
				t.Error(err)
			}
		}
	})
	t.Run("invalid requests are refused", func(t *testing.T) {
		n.start(t, `
try:
    lockd.Client().lock("jobs/permits", permits=2)
except lockd.LockdError as e:
    say(e.code)
for names in ["jobs/"], ["/nightly"], ["a", "b/.."]:
    try:
        lockd.Client().lock(*names)
    except ValueError as e:
        say(e)
`).want("invalid_request", `'jobs/' does not name a lock: write "namespace/lock"`, `'/nightly' does not name a lock: write "namespace/lock"`,
			`'b/..' does not name a lock: write "namespace/lock"`)
	})
	t.Run("the syntax is that of Python 3.8", func(t *testing.T) {
		n.start(t, `
import ast
ast.parse(open("lockd.py").read(), feature_version=(3, 8))
`).wantEnd()
	})
	t.Run("the time that a Mac sleeps counts", func(t *testing.T) {
		n.start(t, `
del time.CLOCK_BOOTTIME
time.monotonic = lambda: 100
time.clock_gettime = lambda clock: 7300 if clock == time.CLOCK_MONOTONIC else 100
say(lockd._clock())
`).want("7300")
	})
	t.Run("a forked process has its own locks", func(t *testing.T) {
		p := n.start(t, `
client = lockd.Client()
with client.lock("jobs/parent") as l:
    if os.fork() == 0:
        say("child:", l.lost)
        l = client.lock("jobs/child")
        l.check()
        l.release()
        raise SystemExit  # leaves the block too
    os.wait()
    l.check()
    say("parent:", l.lost)
`)
		p.want("child: True", "parent: False")
		p.wantEnd()
	})
}

// Clients get the lock in the order in which they came. Their place outlives many requests.
func TestWaitingInOrder(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	holder, err := n.patientClient().Lock(t.Context(), client.Exclusive("jobs/nightly"))
	if err != nil {
		t.Fatal(err)
	}
	order := filepath.Join(t.TempDir(), "order")
	var waiting []*program
	for i := range 3 {
		waiting = append(waiting, n.start(t, fmt.Sprintf(`
lockd._MAX_REQUEST_WAIT = 2
send = lockd._Request.send
def send_and_tell(request):
    say(request.message.path)
    return send(request)
lockd._Request.send = send_and_tell
with lockd.Client().lock("jobs/nightly"), open("%s", "a") as f:
    f.write("%d")
`, order, i)))
		waitForQueue(t, n, "jobs/nightly", i+1)
	}
	for _, p := range waiting {
		for range 14 { // enough for a pause that grows after each request to outlast the next
			p.want("/v1/namespaces/jobs/locks/nightly/acquire")
		}
	}
	if err := holder.Unlock(); err != nil {
		t.Fatal(err)
	}
	for _, p := range waiting {
		for line := p.readLine(); line != "/v1/namespaces/jobs/locks/nightly/release"; line = p.readLine() {
			if line == "" {
				t.Fatal("the program has ended without a release")
			}
		}
		p.wantEnd()
	}
	if got, err := os.ReadFile(order); string(got) != "012" {
		t.Errorf("the order is %s, %v", got, err)
	}
}

const worker = `
lost = threading.Event()
try:
    with lockd.Client(ttl=9).lock("jobs/nightly", "jobs/other", on_lost=lambda l: lost.set()) as l:
        l.check()
        say("works")
        lost.wait()
        try:
            l.check()
        except lockd.LockLost as e:
            say("check:", e)
        %s
except lockd.LockLost as e:
    say("exit:", e)
except KeyError as e:
    say("exit with", repr(e))
`

func TestLockIsLostWhileWorking(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	const reason = "jobs/nightly, jobs/other: " +
		"it expired while this machine was paused, was taken away, or released by another process"
	for last, want := range map[string]string{"pass": "exit: " + reason, "raise KeyError(7)": "exit with KeyError(7)"} {
		p := n.start(t, fmt.Sprintf(worker, last))
		p.want("works")
		n.Expire("jobs/nightly")
		p.want("check: "+reason, want)
		p.wantEnd()
	}
}

// While the node hangs, the lock counts as lost before its lease can end. held_at is read before the last check at
// which the lock was held, so a slow program only makes it earlier.
func TestNodeHangs(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	p := n.start(t, `
l = lockd.Client(ttl=3).lock("jobs/nightly")
say("has it")
input()
start = now = time.monotonic()
while not l.lost:
    held_at = now
    time.sleep(0.001)
    now = time.monotonic()
say("lost in time:", held_at - start < 2.84)
`)
	p.want("has it")
	resume := n.Hang()
	defer resume()
	p.proceed()
	p.want("lost in time: True")
	p.wantEnd()
}

// A node that is cut off from the cluster answers, but cannot renew. The lock is kept through
// another one, which has a new secret for it.
func TestKeepaliveAtAnotherNodeWithANewSecret(t *testing.T) {
	t.Parallel()
	isolated := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case strings.HasSuffix(r.URL.Path, "/acquire"):
			fmt.Fprint(w, `{"lease":"old","token":42,"expires_in_ms":9000}`)
		default:
			fmt.Fprint(w, `{"results":[{"lease_id":"","code":"unavailable"}]}`)
		}
	}))
	defer isolated.Close()
	var mu sync.Mutex
	var secrets []string
	healthy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			t.Error(err)
		}
		mu.Lock()
		defer mu.Unlock()
		secrets = append(secrets, string(body))
		if strings.HasSuffix(r.URL.Path, "/release") {
			fmt.Fprint(w, `{"released":true}`)
			return
		}
		fmt.Fprint(w, `{"results":[{"lease_id":"","lease":"new","expires_in_ms":9000}]}`)
	}))
	defer healthy.Close()
	p := startNode(t).startWithAddrs(t, isolated.URL+","+healthy.URL, `
with lockd.Client(ttl=12).lock("jobs/nightly") as l:  # a promise of 9 s is renewed after 1.2 s
    input()
    l.check()
`)
	proc.Eventually(t, testTimeout, "two keepalives", func() bool {
		mu.Lock()
		defer mu.Unlock()
		return len(secrets) >= 2
	})
	p.proceed()
	p.wantEnd()
	mu.Lock()
	defer mu.Unlock()
	if last := len(secrets) - 1; last < 2 || !strings.Contains(secrets[0], `"old"`) || !strings.Contains(secrets[1], `"new"`) || !strings.Contains(secrets[last], `"new"`) {
		t.Errorf("the secrets are %q", secrets)
	}
}

// The example of docs/concepts.md: a client may rely on the lock until 33,220 ms after it
// sent the request, however late the answer comes.
func TestValidity(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasSuffix(r.URL.Path, "/acquire") {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		fmt.Fprint(w, `{"lease":"secret","token":42,"waited_ms":4000,"expires_in_ms":30000}`)
	}))
	defer server.Close()
	p := startNode(t).startWithAddrs(t, server.URL, `
now = 100
lockd._clock = lambda: now
parse_answer = lockd._parse_answer
def parse_late_answer(text):
    global now
    now = max(now, 110)
    return parse_answer(text)
lockd._parse_answer = parse_late_answer
l = lockd.Client().lock("jobs/nightly")
now = 133.219
say(l.lost)
now = 133.221
say(l.lost)
`)
	p.want("False", "True")
	p.wantEnd()
}

// The first node is dead. The second one is behind a proxy that loses the first answer to
// each request, when the node has done what was asked.
func TestDeadNodeAndLostAnswers(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	dead := proc.RefusingAddress(t)
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.Addr()})
	var mu sync.Mutex
	seen := make(map[string]bool)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		isFirst := !seen[r.URL.Path]
		seen[r.URL.Path] = true
		mu.Unlock()
		if isFirst {
			proxy.ServeHTTP(httptest.NewRecorder(), r)
			http.Error(w, `"bad gateway"`, http.StatusBadGateway)
			return
		}
		proxy.ServeHTTP(w, r)
	}))
	defer server.Close()
	p := n.startWithAddrs(t, dead+", "+server.URL+"/", `
with lockd.Client(ttl=9).lock("jobs/nightly", wait=0) as l:
    say(l.token > 0)
    renewed_until = l._grant._valid_until
    while l._grant._valid_until == renewed_until:
        l.check()
        time.sleep(0.01)
`)
	p.want("True")
	p.wantEnd()
	mu.Lock()
	defer mu.Unlock()
	if len(seen) != 3 {
		t.Errorf("requests: %v", seen)
	}
}

// A program is interrupted while it waits for a lock.
func TestInterruptedWait(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	holder, err := n.patientClient().Lock(t.Context(), client.Exclusive("jobs/nightly"))
	if err != nil {
		t.Fatal(err)
	}
	interrupted := func() *program {
		p := n.start(t, `
import signal
signal.signal(signal.SIGINT, signal.default_int_handler)  # a test in the background of a script ignores it
lockd._MAX_REQUEST_WAIT = 600
try:
    lockd.Client(ttl=3600).lock("jobs/nightly")
except KeyboardInterrupt:
    say("interrupted")
    input()
`)
		waitForQueue(t, n, "jobs/nightly", 1)
		p.interrupt()
		p.want("interrupted")
		return p
	}
	// It leaves the queue, also if it goes on with other work.
	p := interrupted()
	waitForQueue(t, n, "jobs/nightly", 0)
	p.proceed()
	p.wantEnd()
	// If the lock is granted to it at the same moment, it does not keep the lock.
	p = interrupted()
	if err := holder.Unlock(); err != nil {
		t.Fatal(err)
	}
	p.proceed()
	p.wantEnd()
	if _, err := n.Client().TryLock(t.Context(), client.Exclusive("jobs/nightly")); err != nil {
		t.Error(err)
	}
}
