//go:build python

package python_test

import "testing"

// test/conformance has releases in parts, retries, and proxies that refuse a report.
func TestReport(t *testing.T) {
	t.Parallel()
	startAsyncioNode(t).runScripts(t, `
import asyncio, contextlib, json, urllib.request, lockd_asyncio
client = lockd.Client(ttl=3600)
def reports(name):
    url = "http://%s/v1/namespaces/default/locks/%s/history" % (os.environ["LOCKD_ADDR"], name)
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url) as response:
        holds = json.load(response)["holds"]
    return [(h.get("exit_status"), h.get("reason")) for h in holds[::-1] if "exit_status" in h or "reason" in h]
`, []script{
		{"every kind of release sends the last report", `
with client.lock("kinds") as l:
    l.report(1, "unfinished")
    l.report(0)
l = client.lock("kinds")
l.report(reason="bare")
l.release()
l.report(9, "too late")
l.release()
mutex = client.mutex("kinds")
mutex(lambda: mutex.current.report(2))()
client.lock("kinds").report(3, "closed")
client.close()
say(reports("kinds"))
`, []string{"[(0, None), (None, 'bare'), (2, None), (3, 'closed')]"}},
		{"a block reports only what it was told", `
l = client.lock("told")
with contextlib.suppress(KeyError), l:
    l.report(1, OSError("disk full"))
    raise KeyError
with contextlib.suppress(KeyError), l:
    raise KeyError
with l:
    pass
say(reports("told"))
`, []string{"[(1, 'disk full')]"}},
		{"a thread cannot report for the next holder", `
l = client.lock("turns")
with l:
    pass
entered, reported = threading.Event(), threading.Event()
def hold():
    with l:
        entered.set()
        reported.wait()
thread = threading.Thread(target=hold)
thread.start()
entered.wait()
l.report(1)
reported.set()
thread.join()
say(reports("turns"))
`, []string{"[]"}},
		{"a bad status is a failure", `
for status in 254, -9, 256, 2 ** 70, 0.5, "0", False:
    with client.lock("status") as l:
        l.report(status)
say([status for status, _ in reports("status")])
`, []string{"[254, 255, 255, 255, 255, 255, 255]"}},
		{"a bad reason is repaired", `
for reason in "a\udcffb\ud83d", b"a\xffb\n", " " * 5000 + "late", "", "\U0001f600" * 10 ** 6:
    with client.lock("reason") as l:
        l.report(1, reason)
*short, long = [reason for _, reason in reports("reason")]
say(ascii(short), long == "\U0001f600" * 63 + "\u2026")
`, []string{`['a\ufffdb\ufffd', 'a\ufffdb', 'late', None] True`}},
		{"no success after a known loss", `
with contextlib.suppress(lockd.LockLost), client.lock("taken", "kept") as l:
    with client._changed:
        l._grant._apply_renewal(0, 0, {"lost": [{"reason": "forced"}]})
    l.report(0)
say(reports("kept"))
`, []string{"[(124, 'a lock was lost')]"}},
		{"asyncio", `
async def main():
    async with lockd_asyncio.Client(ttl=3600) as client:
        with contextlib.suppress(asyncio.CancelledError):
            async with client.lock("tasks") as lock:
                lock.report(-15, "cancelled")
                asyncio.current_task().cancel()
                await asyncio.Event().wait()
        async with client.lock("tasks"):
            pass
        lock = await client.acquire("tasks")
        lock.report(0)
        await lock.release()
asyncio.run(main())
say(reports("tasks"))
`, []string{"[(255, 'cancelled'), (0, None)]"}},
	})
}
