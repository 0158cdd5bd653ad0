//go:build python

package python_test

import "testing"

func TestStateHasAllHolders(t *testing.T) {
	t.Parallel()
	startAsyncioNode(t).runScripts(t, nestedPrelude+`
def share(name, count):
    return [client.lock(name, shared=True).lease_id for _ in range(count)]
def summary(state):
    return len(state["holders"]), state["holders_count"], "holders_next" in state
async def read_async(name):
    async with lockd_asyncio.Client() as client:
        async for state in client.watch(name):
            return summary(state), summary(await client.state(name))
paths, send = [], lockd._Request.send
lockd._Request.send = lambda request: (paths.append(request.message.path), send(request))
lockd._HEDGE_DELAY = 3600
`, []script{
		{"up to the limit", `
name = "state/a b"
ids, watch = share(name, 100), client.watch(name)
paths.clear()
say(summary(next(watch)), len(paths))
ids += share(name, 130)
say([holder["lease_id"] for holder in client.state(name)["holders"]] == ids, summary(next(watch)))
say(*asyncio.run(read_async(name)))
lockd._MAX_LISTED_HOLDERS = 230
say(summary(client.state(name)), warnings.empty())
for lockd._MAX_LISTED_HOLDERS in 200, 210:
    share(name, 1)
    state = next(watch)
    say(summary(state), state["holders_next"] == state["holders"][-1]["token"])
say(warnings.get(), warnings.empty())
say(*asyncio.run(read_async(name)), warnings.qsize())
`, []string{
			"(100, 100, False) 1", "True (230, 230, False)", "(230, 230, False) (230, 230, False)",
			"(230, 230, False) True", "(200, 231, True) True", "(210, 232, True) True",
			"state of state/a b: only 200 of its 231 holders are listed True", "(210, 232, True) (210, 232, True) 2",
		}},
		{"a page that fails gives no short list", `
share("state/pages", 101)
interpret, statuses = lockd._Request.interpret, []
def fail_pages(request, *response):
    is_failing = statuses and "holders_after" in request.message.path
    return lockd._error_of(statuses.pop(), {}) if is_failing else interpret(request, *response)
lockd._Request.interpret = fail_pages
reads = [lambda: summary(client.state("state/pages")), lambda: summary(next(client.watch("state/pages")))]
for status in 503, 403:
    say([statuses.append(status) or attempt(read) for read in reads])
lockd._with_query = lambda path, query: path  # as a proxy that drops the query
say([attempt(read) for read in reads])
`, []string{"[(101, 101, False), (101, 101, False)]", "['LockdError', 'LockdError']", "['LockdError', 'LockdError']"}},
	})
}
