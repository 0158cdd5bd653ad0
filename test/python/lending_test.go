//go:build python

package python_test

import "testing"

// lendingPrelude has helpers that end a lease behind its holder's back.
const lendingPrelude = nestedPrelude + `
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
		{"a multi-lock that waits for its other names fails, and leaves the queue", `
def lose_once_queued(lock):
    queued("rest")
    lose(lock)
other = observer.lock("rest")
with contextlib.suppress(lockd.LockLost), client.lock("part", shared=True) as outer:
    reader = Borrower("part", "rest")
    lose_once_queued(outer)
say(reader.end())
queued("rest", 0)
with contextlib.suppress(lockd.LockLost), client.lock("part", shared=True) as outer:
    start(lambda: lose_once_queued(outer))
    say(attempt(lambda: entered("part", "rest", shared=True)))
queued("rest", 0)
`, []string{"LockLost", "LockLost"}},
		{"the loss outranks the grant or the refusal of those names", `
for name, wait in ("granted", None), ("refused", 1):
    other = observer.lock(name)
    with contextlib.suppress(lockd.LockLost), client.lock("outranks", shared=True) as outer:
        lockd._NestedWait.watch_lenders = lambda self: None  # the cluster responds before the call's next check
        reader = Borrower("outranks", name, wait=wait)
        queued(name)
        lose(outer)
    if wait is None:
        other.release()
    say(reader.end(), held(name), held("outranks"))
`, []string{"LockLost False False", "LockLost True False"}},
		{"a loss cancels the task of every borrower", `
async def work(depth):
    try:
        async with tasks_client.lock("tasks", shared=True) as lock:
            locks.append(lock)
            if depth == 0:
                writers.append(queue_writer("tasks"))
            if depth < 2:
                tasks.append(asyncio.ensure_future(work(depth + 1)))
            else:
                take_away(lock)
            await asyncio.Event().wait()
    except lockd.LockLost:
        return depth
async def main():
    say(await work(0), await asyncio.gather(*tasks), len({lock.token for lock in locks}))
tasks_client, tasks, locks, writers = lockd_asyncio.Client(ttl=6), [], [], []
asyncio.run(main())
writers[0].join()
`, []string{"0 [1, 2] 1"}},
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
async def main():
    async def round():
        async with client.lock("loop", shared=True) as lock:
            if lock.token > first.token:
                return done.set()
            async with client.lock("loop", shared=True):  # a helper must not use up the pause
                pass
            tasks.append(asyncio.ensure_future(round()))
            await asyncio.sleep(0.03)
    async with lockd_asyncio.Client() as client:
        done, tasks = asyncio.Event(), []
        async with client.lock("loop", shared=True) as first:
            writer = queue_writer("loop")
            tasks.append(asyncio.ensure_future(round()))
            await asyncio.sleep(0.03)
        await done.wait()
        await asyncio.gather(*tasks)
        say(writer.join())
asyncio.run(main())
`, []string{"None"}},
		{"the exit releases a lock that only a borrower has", `
with client.lock("exit"):
    inner = client.mutex("exit", reentrant=True).__enter__()
say(held("exit"))
lockd._release_at_exit()
say(held("exit"), inner.lost)
`, []string{"True", "False True"}},
	})
}
