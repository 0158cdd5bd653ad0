//go:build python

package python_test

import "testing"

// fakeNodePrelude has a node that grants all locks. respond returns the status for a connection, or None for silence.
const fakeNodePrelude = lendingPrelude + `
import http.server, json, sys
class FakeNode(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    def do_POST(self):
        leases = json.loads(self.rfile.read(int(self.headers["Content-Length"]))).get("leases", [])
        status = respond(self)
        grant = {"namespace": "default", "lock": "x", "token": 1}
        validity = {"expires_in_ms": 600000}
        answer = dict(grant, lease="x", grants=[grant], results=[validity] * len(leases), **validity)
        body = json.dumps(answer if status == 200 else {"code": "unavailable"} if status == 503 else {}).encode()
        if status:
            self.wfile.write(b"HTTP/1.1 %d X\r\nContent-Length: %d\r\n\r\n%s" % (status, len(body), body))
server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), FakeNode)
server.handle_error = lambda *_: None  # the client closes connections
threading.Thread(target=server.serve_forever, daemon=True).start()
client = lockd.Client("127.0.0.1:%d" % server.server_port, ttl=600)

# Three locks leave three idle connections.
old, locks, barrier = [], [], threading.Barrier(3)
def respond(connection):
    old.append(connection)
    barrier.wait()
    return 200
lockd._HEDGE_DELAY = 60
threads = [threading.Thread(target=lambda i=i: locks.append(client.lock("x%d" % i, wait=0))) for i in range(3)]
[thread.start() for thread in threads]
[thread.join() for thread in threads]
lockd._HEDGE_DELAY = 0.5

def renew():
    grant = locks[0]._grant
    with client._changed:
        grant._valid_until -= 2  # a renewal's promise is rounded down by up to a second
        end, grant._renew_at = grant._valid_until, 0
    until(lambda: grant._valid_until > end)
lockd._random.uniform = lambda low, high: low  # the pause before a retry
lockd._TICK, seen = 0.02, []
def leave():
    sys.stdout.flush()
    os._exit(0)
`

func TestRenewalFindsTheConnectionThatWorks(t *testing.T) {
	t.Parallel()
	startAsyncioNode(t).runScripts(t, fakeNodePrelude, []script{
		{"one is dead, and the proxy is full", `
lockd._CALL_TIMEOUT = 1
def respond(connection):
    seen.append(connection)
    return 200 if connection in old and connection is not seen[0] else None
renew()
say([c in old for c in seen], sum(not c.rfile.closed for c in old))
leave()
`, []string{"[True, False, False, True] 3"}},
		{"one keeps failing, and the proxy is full", `
lockd._CALL_TIMEOUT = 1
def respond(connection):
    seen.append(connection)
    return None if connection not in old else 503 if connection is seen[0] else 200
renew()
say(seen.count(seen[0]))
leave()
`, []string{"1"}},
		{"all lead to a gateway that refuses", `
lockd._HEDGE_DELAY = lockd._CALL_TIMEOUT = 60
def respond(connection):
    seen.append(connection)
    return 200 if connection not in old else (404, 403, 429)[len(seen) % 3]
renew()
say([c in old for c in seen])
leave()
`, []string{"[True, True, True, False]"}},
		{"all are dead, so the copy replaces one", `
def respond(connection):
    seen.append(connection)
    return None if connection in old else 200
renew()
until(lambda: any(c.rfile.closed for c in old))
say([c in old for c in seen])
leave()
`, []string{"[True, False]"}},
		{"all are dead, and only closing one frees a file", `
def respond(connection):
    seen.append(connection)
    return None if connection in old else 200
init = lockd._Connection.__init__
def init_within_limit(self, connections, *rest):
    if len(connections.all) >= 3:
        raise OSError(lockd.errno.EMFILE, "too many open files")
    init(self, connections, *rest)
lockd._Connection.__init__ = init_within_limit
lockd._Request.time_out = lambda request: None  # so only the copy can succeed
renew()
say([c in old for c in seen])
leave()
`, []string{"[True, False]"}},
	})
}
