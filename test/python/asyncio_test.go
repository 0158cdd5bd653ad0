//go:build python

package python_test

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"lockd/client"
	"lockd/client/python"
	"lockd/internal/testing/manual"
)

// startAsyncioNode is startNode with lockd_asyncio.py beside lockd.py.
func startAsyncioNode(t *testing.T) *testNode {
	t.Helper()
	n := startNode(t)
	if err := os.WriteFile(filepath.Join(n.moduleDir, "lockd_asyncio.py"), python.AsyncioClient, 0o600); err != nil {
		t.Fatal(err)
	}
	return n
}

// Each class of testdata/asyncio_test.py runs in a process of its own, because they mostly wait.
func TestAsyncio(t *testing.T) {
	t.Parallel()
	n := startAsyncioNode(t)
	source := manual.Read(t, "test/python/testdata/asyncio_test.py")
	classes := regexp.MustCompile(`(?m)^class (\w+)\(Case\):`).FindAllStringSubmatch(source, -1)
	if len(classes) == 0 {
		t.Fatal("found no tests")
	}
	for _, class := range classes {
		t.Run(class[1], func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithTimeout(t.Context(), 3*testTimeout)
			defer cancel()
			cmd := exec.CommandContext(ctx, "python3", "-S", "testdata/asyncio_test.py", "-v", "--failfast", class[1])
			cmd.Env = append(os.Environ(), "LOCKD_ADDR="+n.Addr(), "PYTHONPATH="+n.moduleDir)
			// Exceptions in threads and callbacks are only printed.
			if output, err := cmd.CombinedOutput(); err != nil || strings.Contains(string(output), "Traceback") {
				t.Errorf("%v\n%s", err, output)
			}
		})
	}
}

// A program exits while one task holds a lock and another waits for it.
func TestAsyncioExit(t *testing.T) {
	t.Parallel()
	n := startAsyncioNode(t)
	for name, ending := range map[string]string{
		"return": `asyncio.run(main())`,
		"interrupt": `
import signal
signal.signal(signal.SIGINT, signal.default_int_handler)  # a test in the background of a script ignores it
async def interrupted():
    await main()
    asyncio.get_running_loop().call_soon(signal.raise_signal, signal.SIGINT)
    await asyncio.Event().wait()
try:
    asyncio.run(interrupted())
except KeyboardInterrupt:
    pass`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := n.startWithAddrs(t, n.Addr(), `
import asyncio, lockd_asyncio
client, name, tasks = lockd_asyncio.Client(ttl=3600), os.environ["NAME"], []
async def hold():
    async with client.lock(name):
        await asyncio.Event().wait()
async def main():
    tasks.extend(asyncio.create_task(hold()) for _ in range(2))
    while not (await client.state(name))["queue_length"]:
        await asyncio.sleep(0.01)
`+ending, "NAME="+name)
			p.wantEnd()
			if _, err := n.Client().TryLock(t.Context(), client.Exclusive(name)); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestAsyncioRefusesOldModule(t *testing.T) {
	t.Parallel()
	p := startAsyncioNode(t).start(t, `
del lockd._new_wait
lockd.__file__ = "lib/lockd.py"
try:
    import lockd_asyncio
except ImportError as e:
    say(e)
`)
	p.want("lib/lockd.py is missing or too old for lockd_asyncio: " +
		"download /clients/lockd.py from the node that served lockd_asyncio.py")
	p.wantEnd()
}

// Each of the page's examples for asyncio runs.
func TestAsyncioPage(t *testing.T) {
	t.Parallel()
	n := startPageNode(t)
	source := `
async def create_report(): return "report"
async def save(report, fence): say("saved", fence > 0)
async def save_row(row, fence): say(row)
async def copy_rows(fence):
    say("copying")
    await asyncio.Event().wait()
async def schedule_jobs(fence):
    say("leading", fence > 0)
    await client.close()
`
	for _, b := range pageExamples(t, true) {
		source += b.Text()
	}
	p := n.start(t, source+`
client = lockd_asyncio.Client(ttl=3)
asyncio.run(migrate(client))
asyncio.run(add_rows(client))
asyncio.run(run_scheduler(client))
`)
	p.want("saved True", "copying")
	n.Expire("jobs/migration")
	p.want("stopped, because another client may have the lock", "north", "south", "leading True")
	p.wantEnd()
}
