//go:build python

package python_test

import "testing"

const jobPrelude = `
import asyncio, contextlib, json, pickle, urllib.request, lockd_asyncio
client = lockd.Client(ttl=3600)
def call(name, action, body=None):
    url = "http://%s/v1/namespaces/default/locks/%s/%s" % (os.environ["LOCKD_ADDR"], name, action)
    request = urllib.request.Request(url, body and json.dumps(body).encode(), {"Content-Type": "application/json"})
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as response:
        return json.load(response)
def reports(name):
    return [(h.get("exit_status"), h.get("reason")) for h in call(name, "history")["holds"][::-1]]
def outcome(function, *args, **options):
    try:
        return function(*args, **options)
    except BaseException as e:
        return type(e).__name__
def run(name, function=id, **options):
    return outcome(client.run_job, name, function, **{"hold": 3600, **options})
def run_async(name, function, **options):
    async def main():
        global caller, async_client
        caller, async_client = asyncio.current_task(), lockd_asyncio.Client(ttl=3600)
        return await async_client.run_job(name, function, hold=3600, **options)
    return outcome(asyncio.run, main())
def throw(error):
    raise error
`

// test/conformance has the rules that all clients share.
func TestRunJob(t *testing.T) {
	t.Parallel()
	startAsyncioNode(t).runScripts(t, jobPrelude, []script{
		{"only an Exception can be retried", `
for error in KeyError("secret"), KeyboardInterrupt(), SystemExit(0):
    name = type(error).__name__
    say(run(name, lambda lock: throw(error), retryable=True), run(name), run(name), reports(name))
`, []string{
			"KeyError True False [(1, 'KeyError'), (0, None)]",
			"KeyboardInterrupt JobBlocked JobBlocked [(1, 'KeyboardInterrupt')]",
			"SystemExit JobBlocked JobBlocked [(1, 'SystemExit')]",
		}},
		{"code that nobody runs", `
async def coroutine(lock): pass
def generator(lock): yield
async def async_generator(lock): yield
for lazy in coroutine, generator, async_generator:
    async def forgets(lock):
        return lazy(lock)
    name = lazy.__name__
    assert run(name, lazy) == "TypeError" and not reports(name)
    assert run(name, lambda lock: lazy(lock)) == run_async(name + "2", forgets) == "TypeError"
    assert reports(name) == reports(name + "2") == [(1, "TypeError")]
say(run_async("lazy", generator), run_async("lazy", async_generator), reports("lazy"))
say(run_async("lazy", coroutine), run_async("lazy", coroutine), run_async("generator", coroutine))
`, []string{"TypeError TypeError []", "True False JobBlocked"}},
		{"a refusal inside the function is its failure", `
client.lock("inner")
nested = lambda lock: client.lock("inner", wait=0)
say(run("outer", nested), run_async("outer2", nested), reports("outer"))
`, []string{"LockHeld LockHeld [(1, 'LockHeld')]"}},
		{"the function's own report and release", `
say(run("own", lambda lock: lock.report(3, "partly")), reports("own"))
say(run("note", lambda lock: lock.report(reason="7 mails")), reports("note"))
say(run("early", lambda lock: (lock.report(0), lock.release())), reports("early"))
`, []string{
			"LockdError [(3, 'partly')]", "True [(0, '7 mails')]", "LockLost [(1, 'released before the job had ended')]",
		}},
		{"returned awaitables and futures", `
from concurrent.futures import Future
class Query:
    def __await__(self): yield
pending, failed, done = Future(), Future(), Future()
failed.set_exception(KeyError())
done.set_result(None)
for i, result in enumerate([Query(), pending, failed, done]):
    say(run("future%d" % i, lambda lock: result), reports("future%d" % i)[0][0])
async def work(): say("ran without the lock")
async def spawns(lock): return asyncio.ensure_future(work())
async def main(): return run("task", lambda lock: asyncio.ensure_future(work()))
say(asyncio.run(main()), run_async("task2", spawns))
`, []string{"TypeError 1", "TypeError 1", "KeyError 1", "True 0", "TypeError TypeError"}},
		{"a cancellation that arrives with a refusal", `
client.lock("taken")
original = lockd_asyncio._run_job
async def cancel_at_end(*args):
    try:
        await original(*args)
    finally:
        caller.cancel()
lockd_asyncio._run_job = cancel_at_end
say(run_async("taken", id))
`, []string{"CancelledError"}},
		{"a swallowed cancellation is a failure", `
async def cancelled(lock):
    caller.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await asyncio.Event().wait()
async def converted(lock):
    await cancelled(lock)
    raise OSError
async def closed(lock):
    await async_client.close()
    with contextlib.suppress(asyncio.CancelledError):
        await asyncio.Event().wait()
for f in cancelled, converted, closed:
    say(run_async(f.__name__, f, retryable=True), run(f.__name__))
`, []string{"CancelledError JobBlocked", "OSError JobBlocked", "LockLost JobBlocked"}},
		{"a task queue can pickle JobBlocked", `
run("a b", lambda lock: 1 / 0)
try:
    client.run_job("a b", id, hold=1)
except lockd.JobBlocked as e:
    say("failed with status 1: ZeroDivisionError" in str(pickle.loads(pickle.dumps(e))))
`, []string{"True"}},
		{"a traceback has no raw response", `
import traceback
with client.lock("busy"):
    try:
        lockd.Client().lock("busy", wait=0)
    except lockd.LockHeld:
        say("StopIteration" in traceback.format_exc())
`, []string{"False"}},
		{"bad arguments", `
say(run("bad", hold=0), run("bad", max_outage=0), run("bad", hold="1h"), run("bad", wait=1), run("bad", None))
say(reports("bad"))
`, []string{"ValueError ValueError TypeError TypeError TypeError", "[]"}},
	})
}
