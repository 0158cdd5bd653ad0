//go:build python

package python_test

import "testing"

// reusePrelude has helpers for programs that use one Lock in several with statements.
const reusePrelude = `
client = lockd.Client(owner="me")

def enter(lock: lockd.Lock) -> str:
    """Return "held" if a block runs and others cannot get the lock, or else the name of the exception."""
    try:
        with lock:
            lock.check()
            return "not held" if is_free(lock) else "held"
    except Exception as e:
        return type(e).__name__

def is_free(lock: lockd.Lock) -> bool:
    try:
        client.lock(lock._description, wait=0).release()
    except lockd.LockHeld:
        return False
    return True

def start(target: object) -> threading.Thread:
    thread = threading.Thread(target=target)
    thread.start()
    return thread

def until(condition: object) -> None:
    while not condition():
        time.sleep(0.01)
`

// Each with statement holds the lock, or raises.
func TestLockIsUsedAgain(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	for _, tt := range []struct {
		name, source string
		want         []string
	}{
		{"a later block takes the lock again", `
l = client.lock("reuse/again", wait=0)
say(enter(l), is_free(l))
first = l.token
with client.lock("reuse/again"):
    say(enter(l))
say(enter(l), l.token > first, l.tokens == [l.token])
`, []string{"held True", "LockHeld", "held True True"}},
		{"after release", `
l = client.lock("reuse/released")
l.release()
say(enter(l))
with l:
    l.release()
say(is_free(l), enter(l))
`, []string{"held", "True held"}},
		{"threads take turns in the order of their arrival", `
l, events, threads = client.lock("reuse/threads", limit=9), [], []
def work(i: int) -> None:
    with l:
        events.append(i)
        time.sleep(0.01)
        l.check()
        events.append(i)
with l:
    for i in range(3):
        threads.append(start(functools.partial(work, i)))
        until(lambda: len(client._turns[l]) == i + 2)
for thread in threads:
    thread.join()
say(events, client._turns)
`, []string{"[0, 0, 1, 1, 2, 2] {}"}},
		{"wait bounds the wait for another thread", `
l = client.lock("reuse/wait", wait=0.05)
def work() -> None:
    try:
        with l:
            say("entered")
    except lockd.LockHeld as e:
        say(e.code, e.holders[0]["owner"])
with l:
    start(work).join()
    say(is_free(l))
say(enter(l))
`, []string{"lock_held me", "False", "held"}},
		{"a nested block raises and leaves the outer one its lock", `
l = client.lock("reuse/nested")
with l:
    say(enter(l), is_free(l))
say(enter(l))
`, []string{"RuntimeError False", "held"}},
		{"a second release leaves the grant of another thread alone", `
l, entered, released = client.lock("reuse/late"), threading.Event(), threading.Event()
def work() -> None:
    with l:
        entered.set()
        released.wait()
        say(l.lost, is_free(l))
enter(l)
thread = start(work)
entered.wait()
l.release()
released.set()
thread.join()
`, []string{"False False"}},
		{"so does the second release of a thread that never entered a block", `
l, entered, released = client.lock("reuse/unentered"), threading.Event(), threading.Event()
def work() -> None:
    with l:
        entered.set()
        released.wait()
        say(l.lost, is_free(l))
l.release()
thread = start(work)
entered.wait()
l.release()
released.set()
thread.join()
`, []string{"False False"}},
		{"a block can have another thread release its lock", `
l = client.lock("reuse/foreign")
with l:
    start(l.release).join()
    say(l.lost, is_free(l))
`, []string{"True True"}},
		{"a child process does not use the grant of its parent", `
l = client.lock("reuse/fork", wait=0)
if os.fork() == 0:
    say(enter(l), enter(l))
    os._exit(0)
os.wait()
say(enter(l))
`, []string{"LockLost LockHeld", "held"}},
		{"a child process does not wait for the threads of its parent", `
l = client.lock("reuse/fork-in-block")
with l:
    if os.fork() == 0:
        start(lambda: say(enter(l))).join()
        os._exit(0)
os.wait()
`, []string{"held"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			p := n.start(t, reusePrelude+tt.source)
			p.want(tt.want...)
			p.wantEnd()
		})
	}
	t.Run("after a loss", func(t *testing.T) {
		p := n.start(t, reusePrelude+`
entered, released = threading.Event(), threading.Event()
def on_lost(lock: lockd.Lock) -> None:
    entered.wait()
    lock.release()
    released.set()
l = lockd.Client(ttl=6).lock("reuse/lost", on_lost=on_lost)
say("has it")
until(lambda: l.lost)
try:
    with l:
        say("entered")
except lockd.LockLost:
    say("lost")
with l:
    entered.set()
    released.wait()
    say(l.lost, is_free(l))
`)
		p.want("has it")
		n.Expire("reuse/lost")
		p.want("lost", "False False")
		p.wantEnd()
	})
}
