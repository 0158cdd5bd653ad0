//go:build python

package python_test

import (
	"testing"
)

// lendingPrelude has helpers that end a lease behind its holder's back.
const lendingPrelude = nestedPrelude + `
import gc, sys, weakref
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
		{"a lost block fails a Mutex until it ends, also after an early release", `
with client.lock("a") as outer:
    lose(outer)
    say(attempt(lambda: entered("a")), attempt(lambda: entered("a", "b")))
    say(attempt(outer.release), attempt(lambda: entered("a")))
    with client.lock("a") as again:
        say(entered("a") == again.token > outer.token)
say(entered("a") > outer.token)
`, []string{"LockLost LockLost", "LockLost LockLost", "True", "True"}},
		{"the lost block of a suspended generator concerns no other work", `
def stream():
    with client.lock("stream") as lock:
        yield lock
        yield attempt(lambda: entered("stream"))
items = stream()
outer = next(items)
lose(outer)
say(entered("stream") > outer.token, next(items))
items.close()
`, []string{"True LockLost"}},
		{"a borrower is lost with a lender that has ended", `
with client.lock("lost", shared=True) as outer:
    writer = queue_writer("lost")
    told = queue.SimpleQueue()
    borrower = Borrower("lost", on_lost=told.put).inside()
lose(outer)
say(borrower.lock.wait_lost(), told.get() is borrower.lock, borrower.end(), writer.join())
`, []string{"True True LockLost None"}},
	})
}

func TestBlockLendsUntilItEnds(t *testing.T) {
	t.Parallel()
	startAsyncioNode(t).runScripts(t, lendingPrelude, []script{
		{"a borrower lends after the outermost block", `
with client.lock("a", shared=True) as outer:
    writer = queue_writer("a")
    borrower = Borrower("a").inside()
say(borrower.context.run(try_token, "a", shared=True) == outer.token, borrower.end(), writer.join())
`, []string{"True None None"}},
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
asyncio.run(main(lambda _: {"shared": True}))
`, []string{"None"}},
	})
}
