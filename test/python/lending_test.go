//go:build python

package python_test

import (
	"slices"
	"testing"
)

// lendingPrelude has helpers that end a lease behind its holder's back, and for blocks that name their lenders.
const lendingPrelude = nestedPrelude + `
import gc, sys, weakref
watching = lambda count: until(lambda: len(client._borrowers.lenders) == count)
try_token = lambda *names, **options: attempt(lambda: token_of(*names, wait=0, **options))

def grant_of(lock):
    return (getattr(lock, "_grant", None) or lock._lock)._grants()[0]

def take_away(lock):
    """Free the lock at the cluster, which the client has not noticed yet."""
    call(lock.name.partition("/")[2], "release", {"lease": grant_of(lock)._lease})

def lose(lock):
    """Have the effect of a pause beyond the TTL."""
    take_away(lock)
    grant_of(lock)._valid_until = 0

def elsewhere(function, context=None):
    """Return the outcome of a function in another thread, which by default inherits nothing."""
    outcomes = []
    start(lambda: outcomes.append((context or contextvars.Context()).copy().run(attempt, function))).join()
    return outcomes[0]

def logged():
    """Return the warnings so far."""
    client.state("any")  # the loop has started their threads
    is_logging = lambda t: isinstance(t, lockd._Thread) and t.daemon and not t.name.startswith("lockd")
    until(lambda: not any(map(is_logging, threading.enumerate())))
    return [warnings.get() for _ in range(warnings.qsize())]
`

func TestCallInsideLostLockFails(t *testing.T) {
	t.Parallel()
	startAsyncioNode(t).runScripts(t, lendingPrelude, []script{
		{"an inherited block protects until it ends, and a named one for good", `
with contextlib.suppress(lockd.LockLost), client.lock("a") as outer:
    lose(outer)
    context = contextvars.copy_context()
    say(try_token("a", reentrant=True), try_token("a", inside=outer), try_token("a", "b", reentrant=True))
    say(attempt(client.mutex("a", reentrant=True).__enter__), elsewhere(lambda: token_of("a", reentrant=True), context))
    with client.lock("a") as again:
        say(again.token > outer.token, try_token("a", reentrant=True) == try_token("a", inside=again) == again.token)
    with client.lock("b") as other:
        say(try_token("a", reentrant=True), type(try_token("a", reentrant=True, through=observer)))
say(context.run(try_token, "a", reentrant=True) > outer.token, try_token("a", inside=outer))
say(try_token("a", inside=other), held("a"))
`, []string{
			"LockLost LockLost LockLost", "LockLost LockLost", "True True", "LockLost <class 'int'>", "True LockLost",
			"LockLost False",
		}},
		{"a release inside the block does not end the protection", `
with client.lock("early") as outer:
    lose(outer)
    say(attempt(outer.release), try_token("early", reentrant=True))
say(try_token("early", reentrant=True) > outer.token)
async def main():
    async with lockd_asyncio.Client() as client:
        async with await client.acquire("early") as outer:
            lose(outer)
            await asyncio.gather(outer.release(), return_exceptions=True)
            with contextlib.suppress(lockd.LockLost):
                await client.acquire("early", reentrant=True)
                say("acquired")
        say((await client.acquire("early", reentrant=True)).token > outer.token)
asyncio.run(main())
`, []string{"LockLost LockLost", "True", "True"}},
		{"a loss that only the release has found counts", `
outer = client.lock("found")
take_away(outer)
say(attempt(outer.release), try_token("found", inside=outer))
with client.lock("found") as outer:
    inner = client.lock("found", inside=outer)
take_away(inner)
say(attempt(inner.release), try_token("found", inside=inner), try_token("found", inside=outer))
`, []string{"LockLost LockLost", "LockLost LockLost LockLost"}},
		{"a new grant proves the loss of one that is still lent", `
with client.lock("lent", ttl=3600) as outer:
    with client.lock("lent", inside=outer) as ended:
        child = client.lock("lent", inside=ended)
    between = client.lock("between", inside=ended)
    take_away(outer)
beyond = client.lock("beyond", inside=between)
say(child.lost, try_token("lent", inside=beyond), child.lost, try_token("lent", inside=outer), held("lent"))
`, []string{"False LockLost True LockLost False"}},
		{"a call awaits the release that may reveal a loss", `
for error in None, lockd.LockdError("unconfirmed"), lockd.LockLost("gone"):
    outer, reports, outcomes = client.lock("flight", shared=True), queue.SimpleQueue(), []
    outer._grant._send_release = lambda timeout, on_done, **_: reports.put(on_done)
    start(lambda: attempt(outer.release))
    report = reports.get()
    take_away(outer)
    thread = start(lambda: outcomes.append(try_token("flight", inside=outer)))
    watching(1)
    report(error)
    thread.join()
    say(outcomes[0] if isinstance(outcomes[0], str) else outcomes[0] > outer.token, held("flight"))
`, []string{"True False", "True False", "LockLost False"}},
		{"a call that waits for its turn fails, although the block has ended", `
with contextlib.suppress(lockd.LockLost), client.lock("turn") as outer:
    first, second = Borrower("turn").inside(), Borrower("turn")
    waiting(1)
    take_away(outer)
    with client._changed:
        outer._grant._valid_until = 0
        attempt(outer.release)
say(second.end(), first.end(), held("turn"))
`, []string{"LockLost LockLost False"}},
		{"a call that waits for its other names fails, and leaves the queue", `
with observer.lock("rest"), contextlib.suppress(lockd.LockLost), client.lock("part", shared=True) as outer:
    reader = Borrower("part", "rest", shared=True)
    queued("rest")
    lose(outer)
    say(outer.lost, reader.end())
    queued("rest", 0)
`, []string{"True LockLost"}},
		{"the lost block of a suspended generator concerns no other work", `
def stream():
    with client.lock("stream") as lock:
        yield lock
        yield try_token("stream", reentrant=True)
items = stream()
outer = next(items)
lose(outer)
say(try_token("stream", reentrant=True) > outer.token, next(items))
items.close()
`, []string{"True LockLost"}},
	})
}

func TestBlockLendsUntilItEnds(t *testing.T) {
	t.Parallel()
	startAsyncioNode(t).runScripts(t, lendingPrelude, []script{
		{"a borrower lends after the outermost block", `
for shared in False, True:
    with client.lock("a", shared=shared) as outer:
        borrower = Borrower("a", shared=shared).inside()
        writer = queue_writer("a")
    options = {"shared": True} if shared else {"reentrant": True}
    say(borrower.context.run(try_token, "a", **options) == outer.token, borrower.end(), writer.join())
`, slices.Repeat([]string{"True None None"}, 2)},
		{"a chain of blocks that outlive their lenders pauses ever longer", `
def pause_of(lock):
    return lock._grant._scope.claims["default", "chain"].pause()
def next_round(lock):
    successor = client.lock("chain", inside=lock)
    lock.release()
    return successor
lock, pauses = client.lock("chain"), []
first = lock.token
for _ in range(3):
    lock = next_round(lock)
    pauses.append(pause_of(lock))
say(pauses, lock.token == first)
lock.release()

lockd._FIRST_LENDING_PAUSE = 3600
root = client.lock("chain")
lock = next_round(next_round(client.lock("chain", inside=root)))
say(pause_of(lock), try_token("chain", inside=lock) == root.token)
root.release()
say(try_token("chain", inside=lock), attempt(lambda: token_of("chain", inside=lock, wait=0.01)))
with lock:
    say(pause_of(lock), try_token("chain", inside=lock) == lock.token)  # its own thread does not pause
    tokens = []
    waiter = start(lambda: tokens.append(token_of("chain", inside=lock)))
    watching(1)
    say(try_token("chain", reentrant=True) == lock.token)
waiter.join()
say(tokens[0] > lock.token)
`, []string{"[0, 0.01, 0.1] True", "0 True", "LockHeld LockHeld", "60 True", "True", "True"}},
		{"readers pause only while a writer waits", `
lockd._FIRST_LENDING_PAUSE = 3600
def next_round(lock):
    successor = client.lock("readers", shared=True, inside=lock, wait=0)
    lock.release()
    return successor
root = client.lock("readers", shared=True)
lock = next_round(next_round(root))
say(lock.token == root.token, try_token("readers", shared=True, inside=lock) > root.token)
writer = queue_writer("readers")
say(try_token("readers", shared=True, inside=lock), lock.release(), writer.join())
`, []string{"True True", "LockHeld None None"}},
		{"a loop that restarts itself lets a writer in", `
async def main(options):
    async def round(outer):
        async with client.lock("loop", **options(outer)) as lock:
            if lock.token > first.token:
                return done.set()
            async with client.lock("loop", **options(lock)):  # a helper must not use up the pause
                pass
            tasks.append(asyncio.ensure_future(round(lock)))
            await asyncio.sleep(0.03)
    async with lockd_asyncio.Client() as client:
        done, tasks = asyncio.Event(), []
        async with client.lock("loop", shared=options(None).get("shared", False)) as first:
            writer = queue_writer("loop")
            tasks.append(asyncio.ensure_future(round(first)))
            await asyncio.sleep(0.03)
        await done.wait()
        await asyncio.gather(*tasks)
        say(writer.join())
for options in lambda lock: {"inside": lock}, lambda _: {"reentrant": True}, lambda _: {"shared": True}:
    asyncio.run(main(options))
`, slices.Repeat([]string{"None"}, 3)},
	})
}

func TestInside(t *testing.T) {
	t.Parallel()
	startAsyncioNode(t).runScripts(t, lendingPrelude, []script{
		{"wrong arguments", `
async def enter(**options):
    async with lockd_asyncio.Client().lock("a", **options):
        pass
with client.lock("b") as outer:
    say(*[try_token("a", inside=inside) for inside in (True, "b", client.mutex("b"))])
    say(*[try_token("a", inside=inside, reentrant=True) for inside in (outer, None)])
    say(attempt(lambda: asyncio.run(enter(inside=outer))), outcome(asyncio.run, enter(inside=None, reentrant=True)))
    say(try_token("b", inside=outer, reentrant=False) == outer.token, held("a"))
`, []string{"TypeError TypeError TypeError", "ValueError ValueError", "TypeError ValueError", "True False"}},
		{"only the named block and those proven around it lend", `
def through(name, **options):
    with client.lock(name, **options) as middle:
        return elsewhere(lambda: try_token("a", inside=middle))
ended = client.lock("a")
ended.release()
with client.lock("a") as outer:
    context = contextvars.copy_context()
    say(elsewhere(lambda: try_token("a", inside=outer)) == outer.token)
    say(through("b") == elsewhere(lambda: through("b", inside=outer)) == outer.token)
    say(elsewhere(lambda: through("b"), context), try_token("a", inside=None), try_token("a", inside=ended))
    say(try_token("a", inside=outer, through=observer))
    with client.lock("b") as middle:
        pass
    bare = client.lock("c")
    say({elsewhere(lambda: try_token("a", inside=lock)) for lock in (middle, bare)} == {outer.token})
say(try_token("a", inside=outer) > outer.token, logged())
`, []string{"True", "True", "LockHeld LockHeld LockHeld", "LockHeld", "True", "True []"}},
		{"a borrower that names the outer lock borrows from its own block", `
def twice(entered, may_continue):
    with client.lock("own", inside=outer), client.lock("own", inside=outer):
        entered.set()
        may_continue.wait()
        say(try_token("own", inside=outer) == outer.token)
events = threading.Event(), threading.Event()
with client.lock("own") as outer:
    thread = start(lambda: twice(*events))
    events[0].wait()
    say(try_token("own", inside=outer))
events[1].set()
thread.join()
`, []string{"LockHeld", "True"}},
		{"a wait for the turn of an inherited block warns once", `
with client.lock("turn") as outer, client.lock("turn", inside=outer):
    context = contextvars.copy_context()
    say({elsewhere(lambda: token_of("turn", inside=outer, wait=0.01), context) for _ in range(2)})
say(["wait for itself" in text and "pass the lock to your helpers" in text for text in logged()])
`, []string{"{'LockHeld'}", "[True]"}},
		{"readers still lend through the context", `
with client.lock("read", shared=True) as outer, client.lock("other") as other:
    writer, context = queue_writer("read"), contextvars.copy_context()
    stranger = elsewhere(lambda: client.lock("stranger"))
    say(elsewhere(lambda: try_token("read", shared=True, inside=stranger), context) == outer.token, logged())
writer.join()
`, []string{"True []"}},
		{"a reader that has named an exclusive lock lets no stranger in", `
read = functools.partial(try_token, "mixed", shared=True)
with client.lock("mixed") as outer:
    with client.lock("mixed", shared=True, inside=outer) as reader, client.lock("mixed", shared=True):
        context = contextvars.copy_context()
        say(elsewhere(read, context), elsewhere(lambda: read(inside=outer), context))
        say(read() == elsewhere(lambda: read(inside=reader)) == outer.token)
    with client.lock("mixed", shared=True, reentrant=True):
        say(elsewhere(read, contextvars.copy_context()) == outer.token)
`, []string{"LockHeld LockHeld", "True", "True"}},
		{"a wait at the cluster says why inside has not helped", `
wait = lambda **options: token_of("advice", wait=0.01, **options)
with client.lock("advice") as outer:
    say(attempt(lambda: wait(inside=outer, through=observer)), "belongs to another client" in warnings.get())
with client.lock("advice"):
    say(attempt(lambda: wait(inside=outer)), "does not name that lock" in warnings.get())
`, slices.Repeat([]string{"LockHeld True"}, 2)},
		{"a reused Lock never names another thread's grant", `
reused, entered, may_end = client.lock("reused"), threading.Event(), threading.Event()
name_it = lambda: try_token("reused", inside=reused)
def block():
    with reused:
        say(name_it() == reused.token)
        entered.set()
        may_end.wait()
with reused:
    say(elsewhere(name_it) == reused.token)
thread = start(block)
entered.wait()
say(name_it(), elsewhere(name_it))
may_end.set()
thread.join()
with contextlib.suppress(lockd.LockLost), reused:
    lose(reused)
start(block).join()
say(name_it(), elsewhere(name_it))
`, []string{"True", "True", "RuntimeError RuntimeError", "True", "LockLost RuntimeError"}},
		{"a loop that passes each lock to its next round keeps no old ones", `
def count():
    gc.collect()
    return sum(isinstance(thing, (lockd._Holding, lockd._Scope, lockd._Claim)) for thing in gc.get_objects())
with client.lock("rounds") as root:
    lock, counts = root, []
    for number in range(200):
        previous, lock = lock, client.lock("rounds", inside=lock, on_lost=say)
        if previous is not root:
            previous.release()
        if number in (20, 199):
            counts.append(count())
    lock.release()
say(counts[1] < counts[0] + 10)
`, []string{"True"}},
		{"reentrant still lends across tasks, and warns once", `
import warnings as python_warnings
python_warnings.simplefilter("error")
async def add_rows(client, options, shared=False):
    async def add_row():
        async with client.lock("sales", shared=shared, **options(outer)) as lock:
            return lock.token
    async with client.lock("sales", shared=shared) as outer:
        async with client.lock("sales", shared=shared, **options(outer)):
            pass
        say(await asyncio.gather(add_row(), add_row()) == [outer.token] * 2)
tasks_client = lockd_asyncio.Client()
asyncio.run(add_rows(tasks_client, lambda outer: {"inside": outer}))
asyncio.run(add_rows(tasks_client, lambda _: {"reentrant": True}, shared=True))
with client.lock("sales"):
    token_of("sales", reentrant=True)
say(logged())
asyncio.run(add_rows(tasks_client, lambda _: {"reentrant": True}))
[text] = logged()
site = " at <string>:%d" % (add_rows.__code__.co_firstlineno + 2)
say("deprecated" in text, "pass the lock to your helpers" in text, "wait for itself" in text, text.endswith(site))
`, []string{"True", "True", "[]", "True", "True True False True"}},
	})
}

func TestMutexTakesTurnToEnterAgain(t *testing.T) {
	t.Parallel()
	startAsyncioNode(t).runScripts(t, lendingPrelude+`
m = client.mutex("again", reentrant=True, wait=0)
enter_again = lambda: attempt(m(lambda: "entered"))
`, []script{
		{"it runs beside no borrower", `
with m as outer:
    borrower, before = Borrower("again").inside(), contextvars.copy_context()
    say(enter_again(), borrower.end(), enter_again())
    with m as inner:
        say(inner == outer, elsewhere(lambda: try_token("again", reentrant=True), before), enter_again())
        context = contextvars.copy_context()
        tokens = {elsewhere(lambda: try_token("again", **o), context) for o in ({"reentrant": True}, {"inside": inner})}
        say(tokens == {outer.token}, elsewhere(lambda: token_of("again", inside=outer, wait=0.01)))
    say(elsewhere(lambda: try_token("again", inside=outer)) == outer.token)
say(held("again"), sum("wait for itself" in text for text in logged()))
`, []string{"LockHeld None entered", "True LockHeld entered", "True LockHeld", "True", "False 1"}},
		{"a long wait for a borrower warns once", `
patient = client.mutex("again", reentrant=True, wait=600)
def wait_for_borrower(until_then):
    borrower = Borrower("again").inside()
    thread = start(lambda: (waiting(1), until_then(), borrower.end()))
    with patient:
        thread.join()
def await_warning():
    while "entering the Mutex again waits" not in warnings.get():
        pass
with patient:
    lockd._LONG_BORROWER_WAIT = 600
    wait_for_borrower(lambda: None)
    say(sum("Mutex" in text for text in logged()))
    lockd._LONG_BORROWER_WAIT = 0
    wait_for_borrower(await_warning)
    wait_for_borrower(lambda: None)
    say(sum("Mutex" in text for text in logged()))
`, []string{"0", "0"}},
		{"its helpers borrow from it", `
with m as outer, m as inner:
    with m:
        say(elsewhere(lambda: try_token("again", inside=inner)))
        innermost = m.current
        say(elsewhere(lambda: try_token("again", inside=innermost)) == outer.token)
    say({elsewhere(lambda: try_token("again", inside=lock)) for lock in (inner, innermost)} == {outer.token})
`, []string{"LockHeld", "True", "True"}},
		{"its Lock acts for the outer one", `
with m as outer:
    with m as inner:
        inner.report(5)
    say(inner.lost, inner.token == outer.token, inner in {outer}, isinstance(inner, lockd.Lock))
say(inner.lost, reports("again")[0])
for index in 0, 1:
    with contextlib.suppress(lockd.LockLost), m as outer, m as inner:
        (outer, inner)[index].release()
        say(held("again"))
`, []string{"False True True True", "True (5, None)", "False", "False"}},
		{"a free turn needs no other thread", `
with m:
    client._run = None
    say(enter_again())
`, []string{"entered"}},
		{"one thread never waits for its own turn", `
other = client.mutex("again", reentrant=True, wait=0)
def rows(manager):
    with manager():
        yield
def borrow():
    return try_token("again", reentrant=True) == outer.token
with m as outer:
    for _ in rows(lambda: m):
        say(borrow(), attempt(other(lambda: "entered")))
    for _ in rows(lambda: client.lock("again", reentrant=True)):
        say(enter_again())
    before, bare = contextvars.copy_context(), client.lock("again", reentrant=True)
    with m, bare:
        say(borrow())
    with m:
        say(before.run(borrow))
`, []string{"True entered", "entered", "True", "True"}},
		{"its own borrowers and generators do not keep it out", `
def steps():
    with m:
        yield "entered"
with m:
    for shared in False, True:
        with client.lock("again", reentrant=True, shared=shared):
            say(enter_again())
generators = [steps() for _ in range(3)]
say(*map(next, generators))
for generator in generators:
    generator.close()
say(held("again"))
`, []string{"entered", "entered", "entered entered entered", "False"}},
	})
}

// The work is counted in calls of Python functions, in all threads.
func TestTurnsAreLinear(t *testing.T) {
	t.Parallel()
	startAsyncioNode(t).runScripts(t, lendingPrelude+`
import itertools
calls = itertools.count()
def count_call(frame, event, argument):
    next(calls)
threading.setprofile(count_call)
sys.setprofile(count_call)

async def work_for(children, names_of, is_cancelled=False, has_further_lock=False):
    async def child(number):
        async with contextlib.AsyncExitStack() as stack:
            if has_further_lock:
                await stack.enter_async_context(client.lock("further", shared=True, inside=further))
            await stack.enter_async_context(client.lock(*names_of(number), inside=outer))
    async with lockd_asyncio.Client(ttl=3600) as client, client.lock("x", "y") as outer:
        further = await client.acquire("further", shared=True)
        first, began = await client.acquire("x", "y", inside=outer), next(calls)
        tasks = [asyncio.ensure_future(child(number)) for number in range(children)]
        while len(client._blocking._borrowers.turns) < children:
            await asyncio.sleep(0.01)
        if is_cancelled:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
        await first.release()
        await asyncio.gather(*[task for task in tasks if not is_cancelled])
        return next(calls) - began

def check(*args, **options):
    few, many = [asyncio.run(work_for(children, *args, **options)) for children in (60, 300)]
    assert many < 8 * few, (few, many)
mixed = lambda number: [["x"], ["x", "y"], ["y"]][number % 3]
`, []script{
		{"one name", `check(lambda _: ["x"])`, nil},
		{"cancelled", `check(lambda _: ["x"], is_cancelled=True)`, nil},
		{"several names", `check(mixed)`, nil},
		{"several names and a further lock", `check(mixed, has_further_lock=True)`, nil},
	})
}
