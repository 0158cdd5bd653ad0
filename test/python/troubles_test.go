//go:build python

package python_test

import "testing"

// failingPrelude has a lack of memory strike at a chosen call of a function, in any thread but the main one.
const failingPrelude = lendingPrelude + `
import sys
failing_threads, seen, target = (), {}, None
def trace(frame, event, argument):
    global target
    is_watched = threading.current_thread().name.startswith(failing_threads) and frame.f_globals is vars(lockd)
    if is_watched and not frame.f_code.co_name.startswith("<"):
        call = frame.f_back.f_code, frame.f_back.f_lineno, frame.f_code
        seen[call] = None
        if call == target:
            target = None
            raise MemoryError
threading.settrace(trace)
threading.setprofile(lambda *_: sys.gettrace() or sys.settrace(trace))  # an exception removes the trace function
threading.excepthook = lambda _: None

def at_each_call(threads, scenario):
    """Run a scenario once for each place at which it calls a function. It calls fail to have that place fail."""
    def fail_at(call):
        global failing_threads, target
        failing_threads, target = threads, call
    global failing_threads
    scenario(lambda: fail_at(None))
    failures = 0
    for call in list(seen):
        failing_threads = ()
        scenario(lambda: fail_at(call))
        failures += target is None
    return failures > 20
lockd._TICK, lockd._RECOVERY_PAUSE = 0.02, 0.001
`

func TestLackOfMemory(t *testing.T) {
	t.Parallel()
	startAsyncioNode(t).runScripts(t, failingPrelude, []script{
		{"on_lost is called wherever it strikes", `
def scenario(fail):
    told = threading.Event()
    lock = client.lock("told", on_lost=lambda _: told.set())
    take_away(lock)
    with client._changed:
        fail()
        lock._grant._valid_until = 0
    told.wait()
    assert lock.lost
say(at_each_call(("lockd listeners", "lockd renewals", "Thread"), scenario))
`, []string{"True"}},
		{"a lock is renewed wherever it strikes", `
grant = client.lock("kept", ttl=3600)._grant
def scenario(fail):
    with client._changed:
        fail()
        grant._valid_until -= 60  # or a late response to an earlier keepalive would reset _renew_at, and extend nothing
        end, grant._renew_at = grant._valid_until, 0
        for lane in client._current_engine().renewer.lanes.values():
            lane.retry_at = 0
    until(lambda: grant._valid_until > end)
lockd._random.uniform = lambda low, high: low  # the pause before a retry
say(at_each_call("lockd renewals", scenario), grant.lost)
`, []string{"True False"}},
		{"on_lost is called again", `
calls = queue.SimpleQueue()
def on_lost(lock):
    calls.put(lock.lost)
    if calls.qsize() < 3:
        raise MemoryError
lose(client.lock("again", on_lost=on_lost))
until(lambda: calls.qsize() >= 3 and not client._untold)
say(calls.qsize())
`, []string{"3"}},
		{"a thread dies before it runs", `
told = threading.Event()
lock = client.lock("stillborn", on_lost=lambda _: told.set())
take_away(lock)
threading.Thread._bootstrap = lambda thread: None
lock._grant._valid_until = 0
say(told.wait())
`, []string{"True"}},
		{"a task is cancelled although its loop drops callbacks", `
async def main():
    loop = asyncio.get_running_loop()
    submit, failures = loop.call_soon_threadsafe, [MemoryError, None]
    def submit_or_fail(callback):
        if not failures:
            submit(callback)
        elif failures.pop():
            raise MemoryError
    async with lockd_asyncio.Client().lock("task") as lock:
        loop.call_soon_threadsafe = submit_or_fail
        lose(lock)
        await asyncio.Event().wait()
say(attempt(lambda: asyncio.run(main())))
`, []string{"LockLost"}},
	})
}

func TestListenerWithoutThreadDelaysNoCancellation(t *testing.T) {
	t.Parallel()
	startAsyncioNode(t).runScripts(t, lendingPrelude, []script{{"blocked", `
def refuse(thread):
    raise RuntimeError("can't start new thread")
is_blocked, may_return = threading.Event(), threading.Event()
other = client.lock("listener", on_lost=lambda _: is_blocked.set() or may_return.wait())
async def main():
    async with lockd_asyncio.Client().lock("task") as lock:
        threading.Thread.start = refuse
        lose(other)
        is_blocked.wait()
        lose(lock)
        await asyncio.Event().wait()
say(attempt(lambda: asyncio.run(main())))
may_return.set()
`, []string{"LockLost"}}})
}

// A jump of the clock has the effect of a call that holds the GIL.
func TestJobWarnsOfStandstill(t *testing.T) {
	t.Parallel()
	startAsyncioNode(t).runScripts(t, lendingPrelude+`
import re
def stand_still(seconds):
    clock = lockd._clock
    lockd._clock = lambda: clock() + seconds
def advice():
    return [200 <= int(re.search(r"reported the job as dead; ttl=(\d+)", text)[1]) < 300 for text in logged()]
`, []script{
		{"only after a silence beyond the TTL", `
say(client.run_job("brief", lambda _: stand_still(50), hold=3600, ttl=90), advice())
say(client.run_job("long", lambda _: stand_still(100), hold=3600, ttl=90), advice())
`, []string{"True []", "True [True]"}},
		{"also if the lock was renewed since, or lost", `
def renewed(lock):
    stand_still(100)
    until(lambda: lock._grant._renewed_at > lockd._clock() - 50)
say(client.run_job("renewed", renewed, hold=3600, ttl=90), advice())
say(attempt(lambda: client.run_job("lost", lambda _: stand_still(100), hold=1, ttl=90)), advice())
`, []string{"True [True]", "LockLost [True]"}},
		{"in asyncio", `
async def job(lock):
    stand_still(100)
say(asyncio.run(lockd_asyncio.Client().run_job("task", job, hold=3600, ttl=90)), advice())
`, []string{"True [True]"}},
	})
}
