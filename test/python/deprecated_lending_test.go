//go:build python

package python_test

import (
	"strconv"
	"testing"

	"lockd/internal/testing/manual"
)

// The options are deprecated, but their intended uses keep working, without a warning.
func TestDeprecatedOptionsStillLend(t *testing.T) {
	t.Parallel()
	startAsyncioNode(t).runScripts(t, lendingPrelude, []script{
		{"reentrant in one thread", `
def add_row(row):
    with client.lock("reports/sales", reentrant=True) as lock:
        say(row, lock.token == outer.token)

with client.lock("reports/sales") as outer:
    add_row("north")
say(logged())
`, []string{"north True", "[]"}},
		{"inside in parallel tasks", `
async def add_rows(client):
    async def add_row(row, outer=None):
        async with client.lock("reports/sales", inside=outer) as lock:
            say(row, lock.token == outer.token)

    async with client.lock("reports/sales") as outer:
        await asyncio.gather(add_row("north", outer), add_row("south", outer))
asyncio.run(add_rows(lockd_asyncio.Client()))
say(logged())
`, []string{"north True", "south True", "[]"}},
	})
}

// mutexHangProgram runs the Python sources hang and remedy. Their tasks begin only when finish has entered the Mutex.
const mutexHangProgram = `
import concurrent.futures
class LatePool(concurrent.futures.ThreadPoolExecutor):
    def submit(self, function, *args):
        def late():
            until(lambda: len(sales._entries) == 2)
            function(*args)
        return super().submit(late)
pool, saved = LatePool(2), []
save_row = lambda row, fence: saved.append(row)

exec(hang)
exec(remedy)
export()
say(sorted(saved), logged())
saved.clear()

exec(hang)
exporter = start(export)
waiting(2)
say(exporter.is_alive(), len(saved), client.state("reports/sales")["held"], "pass the lock" in warnings.get())
os._exit(0)
`

// The documentation shows how a Mutex hangs, and then the remedy.
func TestDocumentedMutexHangAndRemedy(t *testing.T) {
	t.Parallel()
	page := manual.Blocks(t, "docs/upgrade-steps.md", "A Python mutex that waits for its tasks")
	if len(page) != 2 {
		t.Fatalf("the page has %d examples, want the hang and the remedy", len(page))
	}
	for name, examples := range map[string]string{
		"page": "hang, remedy = " + strconv.Quote(page[0].Text()) + ", " + strconv.Quote(page[1].Text()),
		"docstring": `
import inspect, re, textwrap
hang, remedy = map(textwrap.dedent, re.findall(r"(?m)^    .*\n(?:    .*\n|\n)*", inspect.getdoc(lockd.Mutex)))
`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := startAsyncioNode(t).start(t, lendingPrelude+examples+mutexHangProgram)
			p.want("['north', 'south'] []", "True 0 True True")
			p.wantEnd()
		})
	}
}
