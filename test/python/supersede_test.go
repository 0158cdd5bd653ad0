//go:build python

package python_test

import "testing"

func TestSupersede(t *testing.T) {
	t.Parallel()
	startNode(t).runScripts(t, `
from concurrent.futures import ThreadPoolExecutor
client, start = lockd.Client(ttl=3600), ThreadPoolExecutor().submit
def await_queue(name):
    while not client.state(name)["queue_length"]:
        time.sleep(0.01)
`, []script{
		{"the error names the successor, whatever the name of the lock", `
name = "deploys/a//../b?&="
holder = client.lock(name)
older = start(client.lock, name, supersede=True)
await_queue(name)
newer = start(lockd.Client(owner="newer", ttl=3600).mutex(name, supersede=True)(lambda: "deployed"))
e = older.exception()
say(type(e).__name__, e.code, e.superseded_by["lease_id"] == client.state(name)["queue"][0]["lease_id"], e)
holder.release()
say(newer.result(), client.state(name)["held"])
`, []string{`Superseded superseded True lock deploys/a//../b?&=: superseded by "newer"`, "deployed False"}},
		{"a cancelled wait is withdrawn", `
lockd._Connection.shut_down = lambda self: None  # as behind a proxy that keeps its connections open
name, other = "deploys/a/b", lockd.Client()
client.lock(name)
waiting = start(other.lock, name, supersede=True)
await_queue(name)
other.close()
say(type(waiting.exception()).__name__, client.state(name)["queue_length"])
`, []string{"ClientClosed 0"}},
		{"the greatest rank wins, in any order of one client's calls", `
holder = client.lock("deploys/ranked")
calls = {rank: start(client.lock, "deploys/ranked", rank=rank) for rank in [7, 2**53 - 1, *range(20, 30)]}
newest = calls.pop(2**53 - 1)
say({type(call.exception()).__name__ for call in calls.values()})
holder.release()
newest.result().release()
e = start(client.mutex("deploys/ranked", rank=8)(lambda: "deployed")).exception()
say(e.superseded_by["rank"], client.state("deploys/ranked")["rank"], "by rank 9007199254740991" in str(e))
for rank in 0, 2**53, "7", True:
    say(type(start(client.lock, "a", rank=rank).exception()).__name__)
`, []string{
			"{'Superseded'}", "9007199254740991 9007199254740991 True",
			"ValueError", "ValueError", "TypeError", "TypeError",
		}},
		{"several locks are refused", `
try:
    client.lock("a", "b", supersede=True)
except ValueError as e:
    say(e)
`, []string{"supersede needs a single lock"}},
	})
}

// Each acquire takes ten seconds on the client's clock, and gets the response that the script chooses.
func TestSupersedeSendsOnlyRememberedKey(t *testing.T) {
	t.Parallel()
	startNode(t).runScripts(t, `
keys = []
lockd._clock = lambda: 10 * len(keys) + time.monotonic()
lockd._MAX_TURN, lockd._pause_after = float("inf"), lambda failures: 0
def run(respond):
    def exchange(request):
        if request.message.path.endswith("cancel=true"):
            raise lockd._error_of(400, {"code": "invalid_request"})
        request.has_connected = True
        keys.append(request.message.key)
        raise lockd._error_of(*respond(len(keys) >= 12))
        yield
    lockd._Request.exchange = exchange
    with lockd.Client() as client:
        try:
            client.lock("a", supersede=True)
        except lockd.LockdError as e:
            say(e.code)
    say(len(set(keys)), len(keys) <= 9)
`, []script{
		{"without a confirmation, it gives up", `
run(lambda is_last: (400 if is_last else 504, {}))
`, []string{"outcome_unknown", "1 True"}},
		{"a confirmed wait lasts", `
run(lambda is_last: (409, {"code": "superseded" if is_last else "lock_held"}))
`, []string{"superseded", "1 False"}},
		{"so does one that has never reached the queue", `
run(lambda is_last: (409, {"code": "superseded"}) if is_last else (503, {"code": "unavailable"}))
`, []string{"superseded", "1 False"}},
	})
}
