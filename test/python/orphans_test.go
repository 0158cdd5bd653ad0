//go:build python

package python_test

import "testing"

// Python runs signal handlers when a function begins, after a call, and when a loop repeats. Each script raises at each
// of those points in turn, and keeps the exceptions with their frames, as a task queue may.
func TestInterruptedBlockIsReleased(t *testing.T) {
	t.Parallel()
	const prelude = statePrelude + jobPrelude + `
import gc, itertools, math, sys
lockd._TICK = 0.05

class TimeLimit(Exception):
    pass

def interrupt_at(position, block):
    points, offsets = itertools.count(), {}
    def point(frame):
        # A finalizer or a generator's exit cannot pass the exception on.
        if frame.f_code.co_name not in ("<genexpr>", "_remove", "cb") and next(points) == position:
            raise TimeLimit
    def at_call(frame, event, argument):
        if event in ("call", "c_return"):
            point(frame)
    def at_loop(frame, event, argument):
        if event == "line" and frame.f_lasti < offsets.get(id(frame), 0):
            point(frame)
        offsets[id(frame)] = frame.f_lasti
        return at_loop
    try:
        sys.settrace(at_loop)
        sys.setprofile(at_call)
        block()
        sys.setprofile(None)
    except TimeLimit as e:
        return e
    finally:
        sys.setprofile(None)
        sys.settrace(None)
    assert next(points) <= position, "the exception was swallowed"

def interrupt_everywhere(prefix, block, prepare=lambda name: name, unguarded=0):
    anchor = client.lock(prefix, on_lost=say)  # keeps the client's threads running, so that all rounds are alike
    errors, names = [], []
    while all(errors):
        names.append("%s%d" % (prefix, len(names)))
        errors.append(interrupt_at(len(errors), functools.partial(block, prepare(names[-1]))))
    anchor.release()
    until(lambda: not client._waits and len(client._held) <= unguarded)
    until(lambda: all(grant._enter_by < math.inf for grant in list(client._held)))
    assert not any(grant._needs_keepalive(lockd._clock() + 3600) for grant in list(client._held))
    errors.clear()
    gc.collect()
    for name in names:
        until(lambda: not held(name))
    say(len(names) > 100)
    return names

def enter(manager):
    with manager:
        pass
`
	startAsyncioNode(t).runScripts(t, prelude, []script{
		{"a new lock", `
def block(name):
    with client.lock(name, on_lost=say):
        pass
# No handler covers the step from lock() to __enter__. There, the release follows the end of the traceback.
interrupt_everywhere("new", block, unguarded=20)
`, []string{"True"}},
		{"a Lock that is used again", `
def used(name):
    with client.lock(name) as lock:
        return lock
interrupt_everywhere("reused", enter, used)
`, []string{"True"}},
		{"a mutex", `
interrupt_everywhere("mutex", enter, client.mutex)
`, []string{"True"}},
		{"a borrower", `
def block(name):
    with client.mutex(name, reentrant=True):
        pass
gc.freeze()  # so that each collection is quick
with client.lock("borrower"):
    for position in itertools.count():
        if not interrupt_at(position, functools.partial(block, "borrower")):
            break
        gc.collect()
        block("borrower")
until(lambda: not held("borrower"))
say(position > 100)
`, []string{"True"}},
		{"a job", `
finished = {}
def job(name):
    def work(lock):
        finished[name] = True
    client.run_job(name, work, hold=7200)
for name in interrupt_everywhere("job", job):
    # A hold stays after the work, and otherwise only with a failure, which the other hosts report.
    statuses = [status for status, _ in reports(name)]
    if observer.state(name).get("closed_for_ms"):
        assert statuses == [1] or statuses == [0] and name in finished, (name, statuses)
    else:
        assert name not in finished and 0 not in statuses, (name, statuses)
`, []string{"True"}},
		{"locks that are dropped on purpose stay", `
client.lock("orphans/a")
client.lock("orphans/b").__enter__()
client.mutex("orphans/c").__enter__()
contextlib.ExitStack().enter_context(client.lock("orphans/d"))
l = client.lock("orphans/e")
exit_method = l.__exit__
l.__enter__()
del l, exit_method
gc.collect()
say(sum(grant._needs_keepalive(lockd._clock() + 3600) for grant in client._held))
`, []string{"5"}},
	})
}

func TestOrphansExpire(t *testing.T) {
	t.Parallel()
	p := startAsyncioNode(t).start(t, statePrelude+`
import asyncio, lockd_asyncio
async def hold(entered):
    async with lockd_asyncio.Client(ttl=3).lock("orphans/loop"):
        entered.set_result(None)
        await asyncio.Event().wait()
loop = asyncio.new_event_loop()
entered = loop.create_future()
task = loop.create_task(hold(entered))
loop.run_until_complete(entered)
loop.close()

client.lock("orphans/bare", ttl=3)
begin_release, lockd._Grant.begin_release = lockd._Grant.begin_release, None
try:
    with client.lock("orphans/block", ttl=3, on_lost=say):
        pass
except TypeError:
    lockd._Grant.begin_release = begin_release
until(lambda: not held("orphans/loop") and not held("orphans/block"))
say(held("orphans/bare"))
os._exit(0)
`)
	p.want("True")
	p.wantEnd()
}

// A finalizer can run in any thread, also in the one that a release needs, and after all other threads have stopped.
func TestFinalizers(t *testing.T) {
	t.Parallel()
	startNode(t).runScripts(t, statePrelude+`
def rows(name):
    with client.lock(name):
        yield
`, []script{
		{"a release in the client's own thread", `
generator = rows("orphans/generator")
next(generator)
client._current_engine().loop.submit(generator.close)
until(lambda: not held("orphans/generator"))
`, nil},
		{"close in the client's own thread", `
client.lock("orphans/closed")
client._current_engine().loop.submit(client.close)
until(lambda: not held("orphans/closed"))
`, nil},
		{"both at exit", `
class Owner:
    def __del__(self, close=observer.close):
        close()
owner, generator = Owner(), rows("orphans/exit")
held("orphans/exit")
next(generator)
threading.Thread(target=time.sleep, args=(3600,), daemon=True).start()
`, nil},
		{"at exit, beside a thread that was stopped with the client's mutex", `
import os, sys
class Owner:
    def __init__(self):
        self.lock, self.mutex = client.lock("orphans/stopped"), client.mutex("orphans/mutex")
        self.mutex.__enter__()
    def __del__(self, write=os.write):
        self.lock.check()
        self.lock.release()
        self.mutex.__exit__(None, None, None)
        write(1, b"finalized\n")
sys.modules["owner"] = Owner()
stopped = threading.Thread(target=client._changed.acquire)
stopped.start()
stopped.join()
threading.Thread(target=time.sleep, args=(3600,), daemon=True).start()
`, []string{"finalized"}},
	})
}
