//go:build python

package python_test

import (
	"slices"
	"testing"
)

// nestedPrelude has helpers for calls inside other calls. A child is a thread that inherits its parent's context.
const nestedPrelude = statePrelude + jobPrelude + `
import asyncio, contextvars, lockd_asyncio, logging, queue
warnings = queue.SimpleQueue()
logging.getLogger("lockd").addFilter(lambda record: warnings.put(record.getMessage()))
child = lambda target: start(functools.partial(contextvars.copy_context().run, target))

def token_of(*names, through=client, **options):
    with through.lock(*names, **options) as lock:
        return lock.token

def entered(*names, **options):
    with client.mutex(*names, reentrant=True, **options) as lock:
        return lock.token

def queue_writer(name):
    thread = start(lambda: observer.lock(name).release())
    queued(name)
    return thread

class Borrower:
    """A child that stays in its block until end is called, which returns how the statement has ended."""
    def __init__(self, *names, **options):
        self.entered, self.may_end = threading.Event(), threading.Event()
        def block():
            with client.lock(*names, shared=True, **options) as self.lock:
                self.context = contextvars.copy_context()
                self.entered.set()
                self.may_end.wait()
        self.thread = child(lambda: setattr(self, "outcome", attempt(block)))
    def inside(self):
        self.entered.wait()
        return self
    def end(self):
        self.may_end.set()
        self.thread.join()
        return self.outcome
`

func TestNestedReaders(t *testing.T) {
	t.Parallel()
	startAsyncioNode(t).runScripts(t, nestedPrelude, []script{
		{"a reader borrows only once a writer waits", `
with client.lock("a", shared=True) as outer:
    say(token_of("a", shared=True) == outer.token, entered("a", shared=True) == outer.token)
    writer = queue_writer("a")
    say({token_of("a", shared=True, wait=wait) for wait in (None, 0)} == {outer.token}, held("a"), warnings.empty())
    never = [{"hold": 1}, {"rank": 1}, {"through": observer}]
    say({attempt(lambda: token_of("a", shared=True, wait=0, **options)) for options in never})
writer.join()
`, []string{"False True", "True True True", "{'LockHeld'}"}},
		{"a multi-lock acquires the rest, and reports only to that", `
with client.lock("b", shared=True) as outer:
    writer = queue_writer("b")
    with client.lock("rest", "b", shared=True) as inner:
        say(inner.tokens == [observer.state("rest")["holders"][0]["token"], outer.token])
        say(entered("rest", shared=True) == inner.token)
        inner.report(3)
    say(held("rest"), reports("rest"))
    with observer.lock("rest"):
        say(attempt(lambda: token_of("b", "rest", shared=True, wait=0)))
    outer.report(0)
writer.join()
say((0, None) in reports("b"))
`, []string{"True", "True", "False [(3, None)]", "LockHeld", "True"}},
		{"a multi-lock that waits for the rest does not keep its lender", `
for enter in client.lock, functools.partial(client.mutex, reentrant=True):
    tokens = queue.SimpleQueue()
    def read():
        with enter("c", "d", shared=True, wait=10) as lock:
            tokens.put(lock.tokens)
    with client.lock("c", shared=True) as outer:
        writer = start(lambda: observer.lock("c", "d").release())
        queued("d")
        reader = child(lambda: tokens.put(attempt(read)))
        queued("d", 2)
    first = tokens.get()
    reader.join()
    writer.join()
    say(isinstance(first, list) and first[0] > outer.token, held("c"), held("d"))
`, []string{"True False False", "True False False"}},
	})
}

func TestReentrant(t *testing.T) {
	t.Parallel()
	startAsyncioNode(t).runScripts(t, nestedPrelude, []script{
		{"what cannot be lent fails immediately", `
with client.lock("a", shared=True), client.lock("b", "c") as outer, client.lock("d", limit=1):
    for names, shared in (["a"], False), (["b", "e"], False), (["b", "e"], True):
        say(attempt(lambda: entered(*names, shared=shared)))
    say(attempt(lambda: entered("d", limit=1, wait=0)), held("e"))
    with client.mutex("c", shared=True, reentrant=True) as inner:
        say(inner.token == outer.tokens[1] == token_of("c", shared=True), inner.lease_id == outer.lease_id)
        say(attempt(lambda: entered("c")))
`, []string{"LockdError", "LockdError", "LockdError", "LockHeld False", "True True", "LockdError"}},
		{"two contexts of one thread do not borrow together", `
import contextlib
with client.lock("contexts") as outer:
    first, second = contextvars.copy_context(), contextvars.copy_context()
    with contextlib.ExitStack() as stack:
        first.run(stack.enter_context, client.mutex("contexts", reentrant=True))
        say(attempt(lambda: second.run(entered, "contexts")), first.run(entered, "contexts") == outer.token)
    say(second.run(entered, "contexts") == outer.token)
`, []string{"LockdError True", "True"}},
		{"the last user releases with the holder's report", `
with client.lock("late", ttl=6, shared=True) as outer:
    writer = queue_writer("late")
    borrower = Borrower("late").inside()
    outer.report(7)
outer.report(8)
borrower.lock.report(9)
end = outer._grant._valid_until
until(lambda: outer._grant._valid_until > end)
say(outer.wait_lost(), attempt(outer.check), attempt(outer.release), borrower.lock.lost)
say(borrower.end(), writer.join(), (7, None) in reports("late"))
`, []string{"True LockLost None False", "None None True"}},
		{"a release from elsewhere ends only its own use", `
with client.lock("elsewhere", shared=True) as outer:
    writer = queue_writer("elsewhere")
    bare = client.lock("elsewhere", shared=True)
    start(bare.release).join()
    say(bare.lost, outer.lost)
    with bare:
        start(outer.release).join()
        say(bare.token == outer.token, bare.lost, held("elsewhere"))
    writer.join()
    say(held("elsewhere"))
`, []string{"True False", "True False True", "False"}},
		{"a child process borrows nothing, and releases nothing", `
with client.lock("fork"), client.mutex("fork", reentrant=True) as inner:
    if os.fork() == 0:
        say(attempt(inner.release), attempt(lambda: entered("fork", wait=0)))
        os._exit(0)
    os.wait()
    say(inner.lost, held("fork"))
`, []string{"LockLost LockHeld", "False True"}},
		{"close waits for a borrower's block", `
with client.lock("close", shared=True) as outer:
    writer = queue_writer("close")
    borrower = Borrower("close").inside()
closer = start(client.close)
borrower.lock.wait_lost()
say(observer.state("close")["holders"][0]["token"] == outer.token, closer.is_alive())
say(borrower.end(), closer.join(), writer.join())
`, []string{"True True", "LockLost None None"}},
		{"a wait for an enclosing lock warns once", `
with client.lock("warn"), client.lock("permits", limit=1):
    attempt(lambda: token_of("warn", wait=0))
    attempt(lambda: token_of("warn", any=True, wait=0.05))
    attempt(lambda: token_of("permits", limit=1, wait=0.05))
    say(warnings.empty())
    say({attempt(lambda: token_of("warn", wait=0.05, through=through)) for through in (client, observer)})
    say(warnings.get(), warnings.empty())
`, []string{
			"True", "{'LockHeld'}",
			"lock default/warn: an enclosing call holds it, so this call may wait for itself; " +
				"pass the lock to your helpers instead of acquiring it again True",
		}},
	})
}

// A call that ignored such an option would wait for its own caller.
func TestOnlyMutexIsReentrant(t *testing.T) {
	t.Parallel()
	p := startAsyncioNode(t).start(t, nestedPrelude+`
tasks_client = lockd_asyncio.Client()
for option in "inside", "reentrant":
    for acquire in client.lock, tasks_client.lock, tasks_client.acquire:
        try:
            acquire("a", **{option: None})
        except TypeError as e:
            say(repr(option) in str(e))
`)
	p.want(slices.Repeat([]string{"True"}, 6)...)
	p.wantEnd()
}

func TestGeneratorLendsOnlyToItsOwnCalls(t *testing.T) {
	t.Parallel()
	startAsyncioNode(t).runScripts(t, nestedPrelude+`
import contextlib

def borrows(name):
    return attempt(lambda: entered(name, wait=0.05) and None) or "yes"

@contextlib.contextmanager
def wrapped(name):
    with client.lock(name):
        yield

@contextlib.contextmanager
def stacked(name):
    with contextlib.ExitStack() as stack:
        stack.enter_context(client.lock(name))
        yield
`, []script{
		{"other work of its thread waits", `
def stream(enter):
    with enter("stream"):
        yield
        yield borrows("stream")
for enter in client.lock, client.mutex, wrapped, stacked:
    items = stream(enter)
    next(items)
    say(borrows("stream"), "wait for itself" in warnings.get(), next(items))
    del items
    until(lambda: not held("stream"))
`, slices.Repeat([]string{"LockHeld True yes"}, 4)},
		{"other work is no upgrade of its shared lock", `
def stream():
    with client.lock("read", shared=True):
        yield
items = stream()
next(items)
say(borrows("read"))
items.close()
`, []string{"LockHeld"}},
		{"a block that cannot be suspended lends as usual", `
def work(enter):
    with enter("usual"):
        return borrows("usual")
def results():
    for enter in client.lock, wrapped, stacked:
        yield work(enter)
say(set(results()))
with contextlib.ExitStack() as stack:
    list(stack.enter_context(client.lock(name)) for name in ["usual"])
    say(borrows("usual"))
`, []string{"{'yes'}", "yes"}},
	})
}
