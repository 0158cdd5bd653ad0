//go:build python

package python_test

import "testing"

// The nodes are fakes, so that they can also give verdicts that no current node gives.
func TestJobVerdict(t *testing.T) {
	t.Parallel()
	startAsyncioNode(t).runScripts(t, jobPrelude+`
import http.server
requests = []
pending = lambda recheck, pause=1: {"harmless": True, "recheck": recheck, "retry_after_ms": pause}
refusal = lambda job: (409, {"code": "lock_held", "holders": [{"owner": "other"}], "job": job})
state = lambda job, lock="b": (200, {"namespace": "a", "lock": lock, "job": job})

def fake(*responses):
    """Start a node that gives the responses in turn, and then repeats the last one."""
    responses = list(responses)
    class Node(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            status, body = responses.pop(0) if responses[1:] else responses[0]
            self.send_response_only(status)
            self.send_header("Content-Length", len(json.dumps(body)))
            self.end_headers()
            requests.append("%s %s %s" % (self.command, self.path, self.headers["Lockd-Job"]))
            self.wfile.write(json.dumps(body).encode())
        do_POST = do_GET
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Node)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return "127.0.0.1:%d" % server.server_port

def job_at(addrs, name="a/b", hold=3600, **options):
    try:
        return lockd.Client(addrs).run_job(name, say, hold=hold, **options)
    except lockd.JobBlocked as e:
        return e
`, []script{
		{"only harmless decides", `
say(job_at(fake(refusal({"verdict": "new", "harmless": True}))), "no verdict" in str(job_at(fake(refusal(None)))))
say({str(job_at(fake(refusal({"verdict": "busy", "harmless": h, "detail": "why"})))) for h in (False, None, "true", 1)})
`, []string{"False True", "{'job a/b did not run: why'}"}},
		{"only a job requests a verdict", `
say(outcome(lockd.Client(fake(refusal(None))).lock, "a/b", hold=3600, wait=0), *requests)
`, []string{"LockHeld POST /v1/namespaces/a/locks/b/acquire None"}},
		{"rechecks read the lock, and outlast failures", `
failures = (503, {"code": "unavailable"}), (429, {"code": "quota_exceeded"}), (501, {}), state(None)
last = state({"detail": "it has died"}, "b/c")
say(job_at(fake(refusal(pending("one")), state(pending("two"), "b/c"), *failures, last), "a/b/c"))
for request in dict.fromkeys(requests):
    say(request)
`, []string{
			"job a/b/c did not run: it has died",
			"POST /v1/multilock/acquire hold=3600000ms",
			"GET /v1/namespaces/a/locks/-?lock=b%2Fc one",
			"GET /v1/namespaces/a/locks/-?lock=b%2Fc two",
		}},
		{"a recheck leaves an address that gives no verdict", `
say(job_at([fake(refusal(pending("one")), state(None)), fake(state({"harmless": True}))]))
`, []string{"False"}},
		{"a definite refusal or another lock's state blocks the job", `
after = lambda response: str(job_at(fake(refusal(pending("one")), response, state({"harmless": True}))))
say(*{after((status, {"code": "refused"})) for status in (400, 401, 403, 404)})
say("names another lock" in after(state({"harmless": True}, "-")))
`, []string{"job a/b did not run: cannot tell whether the other run is alive: refused", "True"}},
		{"rechecks without a verdict end at the capped outage limit", `
lockd._NO_ANSWER_TIMEOUT = 2
text = str(job_at(fake(refusal(pending("one")), state(None)), hold=1, max_outage=3600))
say("cannot tell whether the other run is alive" in text, "has no verdict" in text)
`, []string{"True True"}},
		{"a cancellation and close end the rechecks", `
node = lambda: fake(refusal(pending("one")), state(pending("two", 3600000)))
async def interrupted(run_job, interrupt):
    requests.clear()
    task = asyncio.ensure_future(run_job())
    while len(requests) < 2:
        await asyncio.sleep(0.01)
    await interrupt(task)
    await task
async def cancel(task): task.cancel()
in_thread = lambda call: asyncio.get_running_loop().run_in_executor(None, call)
a, b, c = lockd_asyncio.Client(node()), lockd_asyncio.Client(node()), lockd.Client(node())
for run_job, interrupt in [
    (lambda: a.run_job("a/b", say, hold=3600), cancel),
    (lambda: b.run_job("a/b", say, hold=3600), lambda _: b.close()),
    (lambda: in_thread(lambda: c.run_job("a/b", say, hold=3600)), lambda _: in_thread(c.close)),
]:
    say(outcome(asyncio.run, interrupted(run_job, interrupt)))
`, []string{"CancelledError", "ClientClosed", "ClientClosed"}},
	})
}
