//go:build python

package python_test

import "testing"

// The usual limits are an hour here, so a call that ignores max_outage hangs.
func TestMaxOutage(t *testing.T) {
	t.Parallel()
	startAsyncioNode(t).runScripts(t, statePrelude+jobPrelude+`
import http.client, http.server, socket
lockd._NO_ANSWER_TIMEOUT = lockd._RELEASE_TIMEOUT = lockd._CALL_TIMEOUT = lockd._HEDGE_DELAY = 3600
is_up, stuck = threading.Event(), []

class Proxy(http.server.BaseHTTPRequestHandler):
    """In an outage, acquires still reach the node, but nothing else does, and nothing comes back."""
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if not self.path.endswith("/acquire") and not is_up.is_set():
            stuck.append(self.path)
            is_up.wait()
        node = http.client.HTTPConnection(os.environ["LOCKD_ADDR"])
        node.request("POST", self.path, body, dict(self.headers))
        response = node.getresponse()
        text = response.read()
        is_up.wait()
        with contextlib.suppress(ConnectionError):
            self.send_response_only(response.status)
            self.send_header("Content-Length", len(text))
            self.end_headers()
            self.wfile.write(text)

proxy = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Proxy)
threading.Thread(target=proxy.serve_forever, daemon=True).start()
address = "127.0.0.1:%d" % proxy.server_port
client, async_client = lockd.Client(address, ttl=7200), lockd_asyncio.Client(address, ttl=7200)
`, []script{
		{"late grants are withdrawn, a few at a time", `
async def block(name, **options):
    async with async_client.lock(name, **options):
        pass
names = ["late%d" % i for i in range(8)]
options = {"wait": 0, "max_outage": 0.1}
results = {outcome(client.lock, name, **options) for name in names}
until(lambda: any(map(held, names)) and len(stuck) >= lockd._MAX_LONG_WITHDRAWALS)
say(results, len(stuck))
say(outcome(client.mutex("late0", **options).__enter__), outcome(client.lock, "late1", wait=0.1, max_outage=0.1))
say(outcome(asyncio.run, block("late2", **options)), outcome(asyncio.run, async_client.acquire("late3", **options)))
is_up.set()
until(lambda: not any(map(held, names)))
`, []string{"{'LockdError'} 4", "LockdError LockdError", "LockdError LockdError"}},
		{"the release continues in the background", `
is_up.set()
with client.lock("slow", max_outage=0.1) as lock:
    lock.report(0)
    is_up.clear()
say(held("slow"))
is_up.set()
client.close()
say(held("slow"), reports("slow"))
`, []string{"True", "False [(0, None)]"}},
		{"a node that hangs is left", `
silent = socket.create_server(("127.0.0.1", 0))
client = lockd.Client(["127.0.0.1:%d" % silent.getsockname()[1], os.environ["LOCKD_ADDR"]])
outcome(client.lock, "hangs", wait=0.2, max_outage=0.1)
client.lock("next").release()
`, nil},
		{"a cancellation ends a job's wait at the release", `
lockd._RELEASE_TIMEOUT = 0.2
async def job(lock):
    is_up.clear()
async def main():
    is_up.set()
    task = asyncio.ensure_future(async_client.run_job("patient", job, hold=3600))
    while not stuck:
        await asyncio.sleep(0.01)
    lockd._CALL_TIMEOUT = 0.2
    task.cancel()
    await task
say(outcome(asyncio.run, main()), stuck[0])
`, []string{"CancelledError /v1/multilock/keepalive"}},
	})
}

// A new client does not know which node hangs. The usual delays are an hour here, so that a call which relies on them
// fails, and the calls of a slow machine do not.
func TestMaxOutageOutlastsOneHungNode(t *testing.T) {
	t.Parallel()
	n := startAsyncioNode(t)
	for _, hung := range []struct{ name, addrs string }{
		{"first", `["127.0.0.1:%d" % port, healthy]`},
		{"second", `[healthy, "127.0.0.1:%d" % port]`},
		{"handshake", `["https://127.0.0.1:%d" % port, healthy]`},
	} {
		t.Run(hung.name, func(t *testing.T) {
			t.Parallel()
			p := n.start(t, statePrelude+jobPrelude+`
import concurrent.futures, socket
lockd._CALL_TIMEOUT = lockd._HEDGE_DELAY = 3600
silent = socket.create_server(("127.0.0.1", 0))
port, healthy = silent.getsockname()[1], os.environ["LOCKD_ADDR"]
addrs, prefix, options = `+hung.addrs+`, "`+hung.name+`", {"max_outage": 6}

def cycle(name, wait, client=None):
    return outcome(lambda: (client or lockd.Client(addrs)).lock(prefix + name, wait=wait, **options).release())
async def async_cycle(wait):
    await (await lockd_asyncio.Client(addrs).acquire(prefix + "-async%d" % wait, wait=wait, **options)).release()
def release():
    client = lockd.Client(addrs)
    nodes, client._nodes = client._nodes, observer._nodes
    lock = client.lock(prefix + "-release", **options)
    client._nodes = nodes
    return outcome(lock.release)
def refused():
    client = lockd.Client(addrs)
    return cycle("-held", 1, client), repr(client._nodes[0]).endswith(healthy)

observer.lock(prefix + "-held")
crowded = lockd.Client(addrs)
calls = [lambda w=w: cycle("-free%d" % w, w) for w in (0, 1)]
calls += [lambda w=w: outcome(asyncio.run, async_cycle(w)) for w in (0, 1)]
calls += [release, lambda: cycle("-held", 0), refused]
crowd = [lambda i=i: cycle("-crowd%d" % i, 1, crowded) for i in range(3 * lockd._MAX_SPARES)]
with concurrent.futures.ThreadPoolExecutor(100) as pool:
    results = list(pool.map(lambda call: call(), calls + crowd))
say(results[:len(calls)], set(results[len(calls):]))
os._exit(0)  # the withdrawals wait for the hung node
`)
			p.want("[None, None, None, None, None, 'LockHeld', ('LockHeld', True)] {None}")
			p.wantEnd()
		})
	}
}
