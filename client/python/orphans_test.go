//go:build python

package python_test

import "testing"

// Python runs signal handlers when a function begins. Each script raises there, at every position in turn.
func TestInterruptedBlockIsNotRenewed(t *testing.T) {
	t.Parallel()
	const prelude = statePrelude + `
import gc, itertools, sys
def renewed():
    gc.collect()
    return sum(grant._is_in_use() for grant in list(client._held))

def interrupt_everywhere(block):
    for position in itertools.count():
        calls = itertools.count()
        def interrupt(frame, event, argument):
            # A finalizer or a generator's exit cannot pass the exception on.
            if event == "call" and frame.f_code.co_name not in ("<genexpr>", "_remove") and next(calls) == position:
                raise KeyboardInterrupt
        try:
            sys.setprofile(interrupt)
            block()
            sys.setprofile(None)
            say(position > 20, renewed())
            return
        except KeyboardInterrupt:
            pass
        until(lambda: not renewed())
`
	startNode(t).runScripts(t, prelude, []script{
		{"a new lock", `
def block():
    with client.lock("orphans/new", shared=True):
        pass
interrupt_everywhere(block)
`, []string{"True 0"}},
		{"a Lock that is used again", `
l = client.lock("orphans/reused", shared=True)
l.release()
def block():
    with l:
        pass
interrupt_everywhere(block)
`, []string{"True 0"}},
		{"a mutex", `
mutex = client.mutex("orphans/mutex", shared=True)
def block():
    with mutex:
        pass
interrupt_everywhere(block)
`, []string{"True 0"}},
		{"locks that are dropped on purpose stay", `
import contextlib
client.lock("orphans/a")
client.lock("orphans/b").__enter__()
client.mutex("orphans/c").__enter__()
contextlib.ExitStack().enter_context(client.lock("orphans/d"))
l = client.lock("orphans/e")
exit_method = l.__exit__
l.__enter__()
del l, exit_method
say(renewed())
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
