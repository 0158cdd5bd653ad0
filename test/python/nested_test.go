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
waiting = lambda count: until(lambda: len(client._borrowers.turns) == count)

def token_of(*names, through=client, **options):
    with through.lock(*names, **options) as lock:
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
            with client.lock(*names, reentrant=True, **options) as self.lock:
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
    say(token_of("a", shared=True) == outer.token, token_of("a", shared=True, reentrant=True) == outer.token)
    writer = queue_writer("a")
    say({token_of("a", shared=True, wait=wait) for wait in (None, 0)} == {outer.token}, held("a"), warnings.empty())
    never = [{"hold": 1}, {"rank": 1}, {"through": observer}]
    say({attempt(lambda: token_of("a", shared=True, reentrant=True, wait=0, **options)) for options in never})
writer.join()
`, []string{"False True", "True True True", "{'LockHeld'}"}},
		{"a multi-lock acquires the rest, and reports only to that", `
with client.lock("b", shared=True) as outer:
    writer = queue_writer("b")
    with client.lock("rest", "b", shared=True) as inner:
        say(inner.tokens == [observer.state("rest")["holders"][0]["token"], outer.token])
        say(token_of("rest", shared=True, reentrant=True) == inner.token)
        inner.report(3)
    say(held("rest"), reports("rest"))
    with observer.lock("rest"):
        say(attempt(lambda: token_of("b", "rest", shared=True, wait=0)))
    outer.report(0)
writer.join()
say((0, None) in reports("b"))
`, []string{"True", "True", "False [(3, None)]", "LockHeld", "True"}},
		{"a multi-lock that waits for the rest does not keep its lender", `
for reentrant in False, True:
    tokens = queue.SimpleQueue()
    def read():
        with client.lock("c", "d", shared=True, reentrant=reentrant, wait=10) as lock:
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
        say(attempt(lambda: token_of(*names, shared=shared, reentrant=True)))
    say(attempt(lambda: token_of("d", reentrant=True, limit=1, wait=0)), held("e"))
    with client.lock("c", shared=True, reentrant=True) as inner:
        say(inner.token == outer.tokens[1] == token_of("c", shared=True), inner.lease_id == outer.lease_id)
        say(attempt(lambda: token_of("c", reentrant=True)))
`, []string{"LockdError", "LockdError", "LockdError", "LockHeld False", "True True", "LockdError"}},
		{"children exclude each other at any depth", `
inside, tokens = [], []
def work(depth):
    with client.lock("deep", reentrant=True) as lock:
        inside.append(depth)
        assert inside == list(range(depth + 1)), inside
        tokens.append(lock.token)
        for thread in [child(lambda: work(depth + 1)) for _ in range(3 if depth < 3 else 0)]:
            thread.join()
        inside.pop()
work(0)
say(len(tokens), len(set(tokens)), held("deep"))
`, []string{"40 1 False"}},
		{"turns are given in order, and for all names together", `
with client.lock("x", "y"):
    first = Borrower("x").inside()
    both = Borrower("x", "y")
    waiting(1)
    say([attempt(lambda: token_of("y", reentrant=True, wait=wait)) for wait in (0, 0.05)])
    last = Borrower("y")
    waiting(2)
    grandchild = first.context.run(Borrower, "x").inside()
    first.end()
    say(attempt(lambda: first.context.run(token_of, "x", reentrant=True, wait=0)), both.entered.is_set())
    grandchild.end()
    both.inside()
    say(last.entered.is_set(), both.end(), last.inside().end())
`, []string{"['LockHeld', 'LockHeld']", "LockHeld False", "False None None"}},
		{"the last user releases with the holder's report", `
with client.lock("late", ttl=6) as outer:
    borrower = Borrower("late").inside()
    waiter = Borrower("late")
    waiting(1)
    outer.report(7)
outer.report(8)
borrower.lock.report(9)
queued("late")
end = outer._grant._valid_until
until(lambda: outer._grant._valid_until > end)
say(outer.wait_lost(), attempt(outer.check), attempt(outer.release), borrower.lock.lost)
say(borrower.end(), reports("late"), waiter.inside().lock.token > outer.token, waiter.end())
`, []string{"True LockLost None False", "None [(7, None)] True None"}},
		{"a release from elsewhere ends only its own use", `
with client.lock("elsewhere") as outer:
    bare = client.lock("elsewhere", reentrant=True)
    start(bare.release).join()
    say(bare.lost, outer.lost)
    with bare:
        start(outer.release).join()
        say(bare.token == outer.token, bare.lost, held("elsewhere"))
    say(held("elsewhere"))
`, []string{"True False", "True False True", "False"}},
		{"a child process borrows nothing, and releases nothing", `
with client.lock("fork"), client.lock("fork", reentrant=True) as inner:
    if os.fork() == 0:
        say(attempt(inner.release), attempt(lambda: token_of("fork", reentrant=True, wait=0)))
        os._exit(0)
    os.wait()
    say(inner.lost, held("fork"))
`, []string{"LockLost LockHeld", "False True"}},
		{"the exit releases a lock that only a borrower has", `
with client.lock("exit"):
    inner = client.lock("exit", reentrant=True)
say(held("exit"))
lockd._release_at_exit()
say(held("exit"), inner.lost)
`, []string{"True", "False True"}},
		{"close waits for a borrower's block, and ends a wait for a turn", `
with client.lock("close"), client.lock("close-bare"):
    borrower = Borrower("close").inside()
    waiter = Borrower("close")
    waiting(1)
    bare = client.lock("close-bare", reentrant=True)
closer = start(client.close)
borrower.lock.wait_lost()
until(lambda: not held("close-bare"))
say(waiter.end(), held("close"), closer.is_alive(), attempt(bare.release))
say(borrower.end(), closer.join(), held("close"))
`, []string{"ClientClosed True True LockLost", "LockLost None False"}},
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
		{"tasks take turns, and a cancelled one leaves the queue", `
async def main():
    async with lockd_asyncio.Client() as client, client.lock("tasks") as outer:
        events = []
        async def work(number):
            async with client.lock("tasks", reentrant=True) as lock:
                events.append(number)
                await asyncio.sleep(0.01)
                events.append(number if lock.token == outer.token else None)
        first = await client.acquire("tasks", reentrant=True)
        tasks = [asyncio.ensure_future(work(number)) for number in range(4)]
        await asyncio.sleep(0)
        tasks[1].cancel()
        await asyncio.wait([tasks[1]])
        await first.release()
        await asyncio.wait(tasks)
        say(events)
asyncio.run(main())
say(held("tasks"))
`, []string{"[0, 0, 2, 2, 3, 3]", "False"}},
	})
}

func TestGeneratorLendsOnlyToItsOwnCalls(t *testing.T) {
	t.Parallel()
	startAsyncioNode(t).runScripts(t, nestedPrelude+`
import contextlib

def borrows(name):
    def through_mutex():
        with client.mutex(name, reentrant=True, wait=0.05):
            pass
    return [attempt(call) or "yes" for call in (through_mutex, lambda: token_of(name, reentrant=True, wait=0) and None)]

def child_borrows(name):
    outcomes = []
    child(lambda: outcomes.append(borrows(name)[1])).join()
    return outcomes[0]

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
    say(*borrows("stream"), child_borrows("stream"), "wait for itself" in warnings.get(), *next(items))
    del items
    until(lambda: not held("stream"))
`, slices.Repeat([]string{"LockHeld LockHeld LockHeld True yes yes"}, 4)},
		{"other work is no upgrade of its shared lock", `
def stream():
    with client.lock("read", shared=True):
        yield
items = stream()
next(items)
say(*borrows("read"))
items.close()
`, []string{"LockHeld LockHeld"}},
		{"a block that cannot be suspended lends as usual", `
def work(enter):
    with enter("usual"):
        return *borrows("usual"), child_borrows("usual")
def results():
    for enter in client.lock, wrapped, stacked:
        yield work(enter)
say({outcome for outcomes in results() for outcome in outcomes})
with contextlib.ExitStack() as stack:
    list(stack.enter_context(client.lock(name)) for name in ["usual"])
    say(*borrows("usual"))
`, []string{"{'yes'}", "yes yes"}},
	})
}

func TestLossReachesBorrowers(t *testing.T) {
	t.Parallel()
	n := startAsyncioNode(t)
	p := n.start(t, nestedPrelude+`
told = queue.SimpleQueue()
with client.lock("lost/threads", ttl=6, on_lost=lambda lock: told.put("holder")):
    borrower = Borrower("lost/threads", on_lost=lambda lock: told.put("borrower")).inside()
say("lent")
say(told.get(), borrower.lock.wait_lost(), borrower.end(), told.empty())

async def main():
    async def work(depth):
        try:
            async with client.lock("lost/tasks", reentrant=True):
                if depth < 2:
                    tasks.append(asyncio.ensure_future(work(depth + 1)))
                else:
                    say("lent")
                await asyncio.Event().wait()
        except lockd.LockLost:
            return depth
    client, tasks = lockd_asyncio.Client(ttl=6), []
    say(await work(0), await asyncio.gather(*tasks))
asyncio.run(main())
`)
	p.want("lent")
	n.Expire("lost/threads")
	p.want("borrower True LockLost True", "lent")
	n.Expire("lost/tasks")
	p.want("0 [1, 2]")
	p.wantEnd()
}
