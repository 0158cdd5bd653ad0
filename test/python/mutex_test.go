//go:build python

package python_test

import "testing"

// statePrelude adds helpers that read the cluster through a client of their own.
const statePrelude = reusePrelude + `
observer = lockd.Client()
held = lambda name: observer.state(name)["held"]
queued = lambda name, length=1: until(lambda: observer.state(name)["queue_length"] == length)

def attempt(call):
    try:
        return call()
    except Exception as e:
        return type(e).__name__
`

func TestMutex(t *testing.T) {
	t.Parallel()
	startNode(t).runScripts(t, statePrelude, []script{
		{"each entry acquires", `
m = client.mutex("mutex/entry", wait=0)
say(held("mutex/entry"))
with m as first:
    say(held("mutex/entry"), m.current is first, attempt(m.__enter__), held("mutex/entry"))
with observer.lock("mutex/entry"):
    say(attempt(m.__enter__))
with m as second:
    say(second.token > first.token, first.lost)
say(held("mutex/entry"), attempt(lambda: m.current), attempt(client.mutex), attempt(lambda: client.mutex("a/")))
`, []string{
			"False", "True True RuntimeError True", "LockHeld", "True True", "False RuntimeError ValueError ValueError",
		}},
		{"threads exclude each other, even if it is reentrant", `
m, events = client.mutex("mutex/threads", reentrant=True), []
@m
def work():
    events.append(m.current.token)
    time.sleep(0.002)
    events.append(m.current.token)
for thread in [start(lambda: [work() for _ in range(3)]) for _ in range(4)]:
    thread.join()
say(len(set(events)), events == sorted(events))
`, []string{"12 True"}},
		{"threads hold a shared one together", `
m, barrier = client.mutex("mutex/shared", shared=True), threading.Barrier(2)
thread = start(m(barrier.wait))
m(barrier.wait)()
thread.join()
say(held("mutex/shared"))
`, []string{"False"}},
		{"the outermost block releases", `
m = client.mutex("mutex/nested", reentrant=True)
with m as outer:
    with m as inner:
        say(inner == outer and m.current is inner)
    say(attempt(m(lambda: 1 / 0)), held("mutex/nested"))
say(held("mutex/nested"))
with m as l:
    l.release()
    say(attempt(m(lambda: "entered")))
`, []string{"True", "ZeroDivisionError True", "False", "LockLost"}},
		{"a reentrant one borrows by name, but only from the same caller", `
import asyncio, contextvars
new = lambda: client.mutex("mutex/names", reentrant=True, wait=0)
enter = lambda: attempt(new()(lambda: "entered"))
async def other():
    return enter()
async def main():
    with new() as outer:
        with new() as inner, new() as innermost:
            say(outer.token == inner.token == innermost.token, enter())
        start(functools.partial(contextvars.copy_context().run, lambda: say(enter()))).join()
        say(await asyncio.create_task(other()), contextvars.Context().run(enter), held("mutex/names"))
        say(attempt(client.mutex("mutex/names", wait=0).__enter__))
asyncio.run(main())
with client.lock("mutex/names"):
    say(enter())
say(held("mutex/names"))
`, []string{"True entered", "LockHeld", "LockHeld LockHeld True", "LockHeld", "entered", "False"}},
		{"neither another task nor a child process re-enters", `
import asyncio
m = client.mutex("mutex/others", reentrant=True, wait=0)
enter = lambda: attempt(m(lambda: "entered"))
async def other():
    return enter()
async def main():
    with m:
        say(enter(), await asyncio.create_task(other()))
asyncio.run(main())
with m:
    if os.fork() == 0:
        say(enter())
        raise SystemExit
    os.wait()
    say(held("mutex/others"))
`, []string{"entered RuntimeError", "LockHeld", "True"}},
		// A server's pool runs the generators of many requests in one thread, each in the context of its request.
		{"another context of the thread is another caller", `
import contextvars
for reentrant in True, False:
    m = client.mutex("mutex/contexts", reentrant=reentrant, wait=0)
    def request():
        with m:
            yield "entered"
    first, context = request(), contextvars.copy_context()
    say(context.run(next, first), attempt(lambda: next(request())), attempt(lambda: m.current))
    say(context.run(lambda: m.current.lost))
    first.close()
`, []string{"entered LockHeld RuntimeError", "False", "entered LockHeld RuntimeError", "False"}},
		{"an older task is refused, because its wait would block the holder", `
import asyncio
m = client.mutex("mutex/older", reentrant=True, wait=0)
async def other():
    return attempt(m(lambda: "entered"))
async def main():
    task = asyncio.create_task(other())
    with m:
        say(await task)
asyncio.run(main())
`, []string{"RuntimeError"}},
		{"the context remembers its block below any number of others", `
import contextlib
m = client.mutex("mutex/deep", reentrant=True, wait=0)
with m as outer, contextlib.ExitStack() as stack:
    for i in range(20):
        stack.enter_context(client.mutex("mutex/deep-%d" % i))
    say(m(lambda: m.current == outer)())
    outer.release()
    with client.mutex("mutex/deep-last"):
        say(attempt(m(lambda: "entered")))
`, []string{"True", "LockLost"}},
		{"a generator leaves its block in another thread", `
def steps():
    with client.mutex("mutex/steps"):
        yield
generator = steps()
next(generator)
start(lambda: next(generator, None)).join()
say(held("mutex/steps"))
`, []string{"False"}},
		{"a block that ends in another block's thread releases its own slot", `
import contextlib
m = client.mutex("mutex/own", limit=2)
class Wrapper:
    def __enter__(self):
        return m.__enter__()
    def __exit__(self, *error):
        m.__exit__(*error)
def plain(manager):
    with manager as lock:
        yield lock
def stacked(manager):
    with contextlib.ExitStack() as stack:
        yield stack.enter_context(manager)
def moved(manager):
    with contextlib.ExitStack() as stack:
        lock, rest = stack.enter_context(manager), stack.pop_all()
    with rest:
        yield lock
for block, manager in (plain, m), (stacked, m), (moved, m), (plain, Wrapper()), (stacked, Wrapper()):
    first, second, locks = block(manager), block(manager), []
    start(lambda: locks.append(next(first))).join()
    locks.append(next(second))
    next(first, None)
    assert [lock.lost for lock in locks] == [True, False], (block, manager)
    start(lambda: next(second, None)).join()
say(held("mutex/own"))
`, []string{"False"}},
		{"an ambiguous exit keeps all slots that it could mean", `
m, locks = client.mutex("mutex/ambiguous", limit=21), []
begin, end = lambda: locks.append(m.__enter__()), lambda: m.__exit__(None, None, None)
begin()
for _ in range(19):
    start(begin).join()
for _ in range(19):
    end()
with m as later:
    pass
say(any(lock.lost for lock in locks), later.lost)
end()
say(held("mutex/ambiguous"), attempt(end))
`, []string{"False True", "False RuntimeError"}},
		{"a decorator keeps the function, and refuses one that would run later", `
import contextlib
m = client.mutex("mutex/decorator")
@m
def add(a, b):
    "Adds."
    return a + b, held("mutex/decorator")
say(add(1, b=2), add.__name__, add.__doc__)
def generator():
    yield
async def coroutine():
    pass
async def async_generator():
    yield
lazy = [generator, coroutine, async_generator]
say({attempt(lambda: m(f)) for f in lazy + [contextlib.contextmanager(generator), functools.partial(coroutine), 7]})
say({attempt(m(lambda: f())) for f in lazy}, held("mutex/decorator"))
`, []string{"(3, True) add Adds.", "{'TypeError'}", "{'TypeError'} False"}},
	})
}

func TestLead(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	n.runScripts(t, statePrelude, []script{
		{"returning hands over, and an exception ends the call", `
terms = []
def first(lock):
    terms.append("first")
    if len(terms) > 1:
        raise KeyError
    start(lambda: attempt(lambda: observer.lead("lead/turns", second)))
    queued("lead/turns")
def second(lock):
    terms.append("second")
    raise KeyError
say(attempt(lambda: client.lead("lead/turns", first)), terms, held("lead/turns"))
`, []string{"KeyError ['first', 'second', 'first'] False"}},
		{"a coroutine function is refused", `
async def fn(lock):
    pass
say(attempt(lambda: client.lead("lead/async", fn)))
`, []string{"TypeError"}},
	})
	t.Run("a deposed leader is a candidate again", func(t *testing.T) {
		p := n.start(t, statePrelude+`
client, tokens = lockd.Client(ttl=6), []
def fn(lock):
    tokens.append(lock.token)
    say("leads", lock.wait_lost(0.01))
    if len(tokens) == 2:
        return client.close()
    say("lost", lock.wait_lost())
    lock.check()
client.lead("lead/lost", fn)
say(tokens[1] > tokens[0], held("lead/lost"))
`)
		p.want("leads False")
		n.Expire("lead/lost")
		p.want("lost True", "leads False", "True False")
		p.wantEnd()
	})
}
