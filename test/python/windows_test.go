//go:build python

package python_test

import "testing"

// windowsPrelude imitates what Python lacks on Windows. Its clients follow, so they get the selector.
const windowsPrelude = `
import importlib, logging, selectors, sys

class WindowsSelector(selectors.SelectSelector):
    def select(self, timeout=None):
        if len(self.get_map()) > 512:
            raise ValueError("too many file descriptors in select()")
        return super().select(timeout)

selectors.DefaultSelector = WindowsSelector
for name in "fork", "register_at_fork", "getuid", "geteuid", "uname":
    delattr(os, name)
for name in "clock_gettime", "CLOCK_BOOTTIME", "CLOCK_MONOTONIC":
    vars(time).pop(name, None)
sys.modules.update(fcntl=None, pwd=None, resource=None)
del sys.modules["lockd"]
lockd = importlib.import_module("lockd")
logging.disable()
` + statePrelude + `
def hold_many(namespace):
    names = ["%s/%d" % (namespace, i) for i in range(600)]
    holder = lockd.Client(ttl=3600)
    for name in names:
        holder.lock(name)
    return holder, names

def until_sockets_are_used_up():
    until(lambda: len(lockd._current_runtime().requests.selector.get_map()) >= 448)
`

func TestLimitsOfWindows(t *testing.T) {
	t.Parallel()
	startAsyncioNode(t).runScripts(t, windowsPrelude, []script{
		{"more threads than sockets get their locks, and other calls work meanwhile", `
holder, names = hold_many("threads")
kept, granted = client.lock("threads/kept", ttl=6), []
threads = [start(lambda name=name: granted.append(client.lock(name, ttl=3600))) for name in names]
until_sockets_are_used_up()
say(kept.wait_lost(7))
kept.release()
say(held("threads/kept"), client.lock("threads/free", wait=30).token > 0)
holder.close()
for thread in threads:
    thread.join()
say(len(granted))
os._exit(0)
`, []string{"False", "False True", "600"}},
		{"a wait that never gets a socket says so", `
holder, names = hold_many("refused")
observer.lock("refused/last", ttl=3600)
for name in names:
    start(lambda name=name: client.lock(name))
until_sockets_are_used_up()
while True:
    try:
        client.lock("refused/last", wait=1)
    except lockd.LockHeld:
        pass  # the first try, which needs no socket of a wait, has taken the whole second
    except lockd.LockdError as e:
        say("512 sockets" in str(e) or e)
        os._exit(0)
`, []string{"True"}},
		{"a failure to connect has Winsock's name", `
import errno, socket
errno.errorcode[10061] = "WSAECONNREFUSED"
socket.socket.getsockopt = lambda *_: 10061
lockd._NO_ANSWER_TIMEOUT = 0.5
try:
    client.lock("winsock/a", wait=0)
except lockd.LockdError as e:
    say("WSAECONNREFUSED" in str(e) or e)
`, []string{"True"}},
		{"more tasks than sockets get their locks", `
import asyncio, lockd_asyncio
holder, names = hold_many("tasks")
async def main():
    tasks_client = lockd_asyncio.Client()
    async def work(name):
        async with tasks_client.lock(name):
            return name
    tasks = [asyncio.ensure_future(work(name)) for name in names]
    await asyncio.get_running_loop().run_in_executor(None, lambda: (until_sockets_are_used_up(), holder.close()))
    say(await asyncio.gather(*tasks) == names)
asyncio.run(main())
`, []string{"True"}},
	})
}
