//go:build python

package python_test

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestErrorsExplainMistakes(t *testing.T) {
	t.Parallel()
	secured := httptest.NewTLSServer(http.NotFoundHandler())
	t.Cleanup(secured.Close)
	startAsyncioNode(t).runScripts(t, `
import lockd_asyncio
client, secured = lockd.Client(), "`+secured.Listener.Addr().String()+`"
def explain(call):
    try:
        call()
    except Exception as e:
        return "%s: %s" % (type(e).__name__, e)
`, []script{
		{"arguments", `
say(explain(lambda: client.mutex(["a", "b"])))
say(*{explain(lambda: call("a", wait="5s")) for call in (client.lock, client.mutex)})
say(explain(lambda: lockd.Client(ttl="30s")))
def block():
    with lockd_asyncio.Client().lock("a"):
        pass
say(explain(block))
`, []string{
			"TypeError: the name of a lock must be a str, not list: pass several names as separate arguments",
			"TypeError: wait must be a number of seconds, not str",
			"TypeError: ttl must be a number of seconds, not str",
			`TypeError: use "async with" for a lock of lockd_asyncio`,
		}},
		{"a wrong form leaves no lock held", `
import asyncio
async def async_with():
    async with client.lock("forms/a"):
        pass
async def awaited():
    await client.lock("forms/a")
async def decorator():
    @client.lock("forms/a")
    def work():
        pass
async def plain_with():
    with await lockd_asyncio.Client().acquire("forms/a"):
        pass
for form in async_with, awaited, decorator, plain_with:
    say(explain(lambda: asyncio.run(form())), client.state("forms/a")["held"])
with client.lock("forms/a") as lock:
    say(explain(lambda: lock(print)), lock.lost)
`, []string{
			`TypeError: use "with" for a lock of lockd, or lockd_asyncio for "async with" False`,
			`TypeError: use "with" for a lock of lockd, or lockd_asyncio for "async with" False`,
			`TypeError: use client.mutex() as a decorator, not client.lock() False`,
			`TypeError: use "async with" for a lock of lockd_asyncio False`,
			`TypeError: use client.mutex() as a decorator, not client.lock() False`,
		}},
		{"a namespace and a lock as two names", `
import asyncio, io, itertools, logging, sys
logging.getLogger("lockd").addFilter(lambda record: say(record.getMessage()))
class Terminal(io.StringIO):
    def isatty(self):
        return True
closed = io.StringIO()
closed.close()
for sys.stderr in io.StringIO(), None, closed, object():
    client.lock("orders", "41").release()
sys.stderr = Terminal()
for names in ["a"], ["a", "b", "c"], ["default/a", "b"], ["a", "default/b"]:
    client.lock(*names).release()
client.lock("a", "b", any=True).release()
for number in "42", "43":
    with client.lock("orders", number):
        say(client.state("default/" + number)["held"])
async def main():
    async with lockd_asyncio.Client().lock("orders", "44"):
        pass
lockd._split_name_warnings = itertools.count()
asyncio.run(main())
sys.stderr = sys.__stderr__
`, []string{splitNameWarning("42"), "True", "True", splitNameWarning("44")}},
		{"pickle", `
import asyncio, copy, pickle
advises = lambda thing: "create a Client in each process" in explain(lambda: pickle.dumps(thing))
mutex = client.mutex("pickle/a", reentrant=True)
with mutex as lock, mutex as inner:
    say(*map(advises, (client, mutex, lock, inner)), copy.copy(lock).token == lock.token, bool(copy.copy(client)))
async def main():
    async with lockd_asyncio.Client() as other, other.lock("pickle/b") as lock:
        say(*map(advises, (other, other.lock("pickle/c"), lock, await other.acquire("pickle/d"))))
asyncio.run(main())
`, []string{"True True True True True True", "True True True True"}},
		{"overdue_after", `
for limit in 0, "26h":
    say(explain(lambda: client.run_job("a", print, hold=60, overdue_after=limit)))
`, []string{
			"ValueError: overdue_after must be more than 0 seconds",
			"TypeError: overdue_after must be a number of seconds, not str",
		}},
		{"a token in place of a file", `
for variable in "LOCKD_TOKEN_FILE", "LOCKD_CACERT", "LOCKD_CLIENT_CERT":
    os.environ[variable] = "lockd_secret"
    text = explain(lambda: lockd.Client().lock("a"))
    say(variable in text, "secret" in text)
    del os.environ[variable]
`, []string{"True False", "True False", "True False"}},
		{"TLS", `
lockd._NO_ANSWER_TIMEOUT = 0  # the first failure ends the call
say("use an https:// address" in explain(lambda: lockd.Client(secured).state("a")))
say("LOCKD_CACERT" in explain(lambda: lockd.Client("https://" + secured).state("a")))
`, []string{"True", "True"}},
	})
}

func splitNameWarning(lock string) string {
	return "this acquires two locks, default/orders and default/" + lock + `: write "orders/` + lock +
		`" for one lock, or put "default/" before each name if you mean two`
}
