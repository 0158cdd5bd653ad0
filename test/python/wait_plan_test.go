//go:build python

package python_test

import "testing"

// The scripts run a wait on a simulated clock, against nodes that refuse each request at the end of its wait.
func TestLongWait(t *testing.T) {
	t.Parallel()
	startNode(t).runScripts(t, `
import itertools, logging, math
logging.disable()
now = 0
lockd._clock = lambda: now
lockd._Loop.submit = lambda loop, callback: loop.callbacks.append(callback)

def simulate(ttl, nodes, has_spare, fate=lambda number: "held", **options):
    """Return the first requests of a wait."""
    global now
    now, sent = 0, []
    def send(request):
        request.fate, request.has_connected, request.ended_at = fate(len(sent)), True, math.inf
        request.wait = int(request.message.body["wait"][:-2]) / 1000
        sent.append(request)
        delay = {"held": request.wait + 0.01, "early": 0.01, "lost": request.timeout, "reset": 3.5}[request.fate]
        request.timer = request.loop.call_at(now + delay, lambda: end(request))
    def end(request):
        request.ended_at = now
        if request.fate == "lost":
            request.time_out()
        elif request.fate == "reset":
            request.handle_failure(ConnectionResetError())
        else:
            request.end(lockd._error_of(409, {"code": "lock_held"}))
    lockd._Request.send, lockd._MAX_SPARES = send, int(has_spare)
    client = lockd.Client(["127.0.0.1:%d" % (i + 1) for i in range(nodes)], ttl=ttl, local_queue=False)
    wait = lockd._Wait(client, lockd._Want(client, ["a"], **options), math.inf, None, say)
    wait.start()
    while len(sent) < 24:
        while wait.loop.callbacks:
            wait.loop.callbacks.popleft()()
        now = min(timer.at for timer in wait.loop.timers if timer.callback)
        wait.loop.run_timers()
    wait.acquisition.cancel()
    return sent

def gaps(requests):
    return [b.sent_at - a.sent_at for a, b in zip(requests, requests[1:])]

cases = list(itertools.product([1, 2, 4, 10, 20, 30, 3600], [1, 2, 3], [False, True]))
`, []script{
		{"a request waits little more than a TTL", `
for ttl in 1, 4, 30, 3600:
    say({r.wait for r in simulate(ttl, 3, True)}, {r.wait for r in simulate(ttl, 3, True, supersede=True)})
say({r.wait for r in simulate(4, 3, True, hold=3600)})
`, []string{"{5.0} {5.0}", "{7.0} {7.0}", "{33.0} {10.0}", "{50.0} {10.0}", "{7.0}"}},
		{"requests overlap, and polling has a floor", `
for case in cases:
    sent = simulate(*case)
    assert max(gaps(sent)) <= sent[0].wait - min(sent[0].wait / 2 + 0.5, 16) + lockd._MIN_PAUSE, case
    assert min(gaps(sent)[1:]) >= 1.999, case  # the second request gets past a node that hangs
    assert max(sum(r.sent_at <= s.sent_at < r.ended_at for r in sent) for s in sent[4:]) <= 3, case
    assert min(gaps(simulate(*case, lambda number: "early"))) >= 1.999, case
`, nil},
		{"a lost or failed request costs neither the place nor the other requests", `
for case, fate, bad in itertools.product(cases, ["lost", "reset"], [4, 5]):
    if fate == "lost" and case[0] > 20:  # TCP delivers it before the previous one ends
        continue
    good = [r for r in simulate(*case, lambda number: fate if number == bad else "held") if r.fate == "held"]
    assert max(gaps(good)) < good[0].wait, (case, fate, bad)
    assert all(r.ended_at < math.inf for r in good[:-4]), (case, fate, bad)
`, nil},
	})
}
