//go:build python

package python_test

import "testing"

// Python counts True as 1, so a flag that other libraries have would silently mean one second.
func TestBooleanIsNoTime(t *testing.T) {
	t.Parallel()
	startNode(t).runScripts(t, statePrelude, []script{
		{"the blocking client", `
job = lambda **options: client.run_job("flags/a", print, **{"hold": 60, **options})
lock, mutex = functools.partial(client.lock, "flags/a"), functools.partial(client.mutex, "flags/a")
with client.lock("flags/b") as b:
    for flag in True, False:
        say({attempt(lambda: call(**{option: flag})) for call, options in [
            (lockd.Client, ["ttl"]),
            (lock, ["ttl", "hold", "max_outage"]),
            (mutex, ["ttl", "hold", "max_outage"]),
            (job, ["ttl", "hold", "max_outage", "overdue_after"]),
            (functools.partial(client.lead, "flags/a", lambda lock: client.close()), ["ttl"]),
            (b.wait_lost, ["timeout"]),
        ] for option in options})
say(attempt(lambda: lock(wait=True)), attempt(lambda: mutex(wait=True)))
with observer.lock("flags/a"):
    say(attempt(lambda: lock(wait=False)))
with lock(wait=False):
    say(held("flags/a"))
`, []string{"{'TypeError'}", "{'TypeError'}", "TypeError TypeError", "LockHeld", "True"}},
	})
	startAsyncioNode(t).runScripts(t, "import asyncio, lockd_asyncio\n", []script{
		{"asyncio", `
async def main():
    async with lockd_asyncio.Client() as client, client.lock("flags/a"):
        for options in {"wait": True}, {"wait": False}, {"wait": 0, "ttl": True}:
            try:
                await client.acquire("flags/a", **options)
            except Exception as e:
                say(type(e).__name__)
asyncio.run(main())
`, []string{"TypeError", "LockHeld", "TypeError"}},
	})
}
