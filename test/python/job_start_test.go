//go:build python

package python_test

import "testing"

func TestJobStart(t *testing.T) {
	t.Parallel()
	startAsyncioNode(t).runScripts(t, jobPrelude+`
import signal
lockd._MAX_JOB_START_DELAY = 3600
def instead_of_shortening(action):
    """Call action with the _Call that would lower a TTL, which is then never sent."""
    lockd._Call.send = lambda call: action(call) if "ttl" in (call.message.body or {}) else send(call)
send = lockd._Call.send
`, []script{
		{"the lease has its real TTL", `
def job(lock): say(client.state(lock.name)["holders"][0]["ttl_ms"])
say(run("real", job, ttl=600), run_async("real2", job, ttl=600), run("real"), run("real2"))
`, []string{"600000", "600000", "True True False False"}},
		{"an outage only delays the job, which keeps its hold", `
instead_of_shortening(id)
say(run("outage", ttl=3), run_async("outage2", id, ttl=3), run("outage"), run("outage2"))
`, []string{"True True False False"}},
		{"a loss prevents the job", `
instead_of_shortening(lambda call: call.finish(lockd.LockLost("gone", {"code": "lease_not_found"}, 404)))
say(run("lost", say, ttl=600), run_async("lost2", say, ttl=600))
`, []string{"LockLost LockLost"}},
		{"a cancelled job has failed, and gives up its hold", `
signal.signal(signal.SIGINT, signal.default_int_handler)
observer = lockd.Client()
in_loop = lambda call: caller.get_loop().call_soon_threadsafe(call)
for name, runner, cancel in [
    ("signal", run, lambda: os.kill(os.getpid(), signal.SIGINT)),
    ("close", run, client.close),
    ("cancel", run_async, lambda: in_loop(caller.cancel)),
    ("aclose", run_async, lambda: in_loop(lambda: asyncio.ensure_future(async_client.close()))),
]:
    instead_of_shortening(lambda _: threading.Thread(target=cancel).start())
    result = runner(name, say, ttl=600)
    observer.lock(name).release()  # a hold would block this for an hour
    say(result, reports(name)[0][0])
`, []string{"KeyboardInterrupt 1", "ClientClosed 1", "CancelledError 1", "ClientClosed 1"}},
		{"the wait for the cluster is capped for an exclusive try with a hold", `
def limit(**options):
    return lockd._Want(client, ["a"], **{"wait": 0, "hold": 60, "max_outage": 120, **options}).outage_limit
say("%d %d %d %g" % (limit(), limit(hold=1), limit(hold=3600), limit(max_outage=0.5)))
say(limit(hold=0), limit(wait=1), limit(shared=True), limit(limit=2))
`, []string{"30 10 120 0.5", "120 120 120 120"}},
	})
}
