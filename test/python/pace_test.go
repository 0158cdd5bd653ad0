//go:build python

package python_test

import "testing"

func TestPace(t *testing.T) {
	t.Parallel()
	startNode(t).runScripts(t, `
def limits(now, *requests, time_left=10):
    """Each request has the time at which it was sent, its duration, and a status, "silent" or "broken"."""
    pace, lockd._clock = lockd._Pace(), lambda: now
    for sent_at, took, end in requests:
        pace.note(sent_at, sent_at + took, end if isinstance(end, int) else 0, end == "silent")
    return "%g %g" % pace.limits_within(time_left)
`, []script{
		{"follows the responses", `
say("prompt:", limits(2, (1, 0.25, 200)))
say("somewhat slow:", limits(2, (1, 0.3, 409)))
say("very slow:", limits(3, (1, 2, 200)))
say("slow long ago:", limits(18, (1, 2, 200)))
say("one prompt response:", limits(4, (1, 2, 200), (4, 0, 200)))
say("prompt again:", limits(6, (1, 2, 200), (6, 0, 200)))
say("all nodes are silent:", limits(4, (1, 3, "silent")))
say("one node is silent:", limits(4, (2, 0, 200), (1, 3, "silent")))
say("an election:", limits(3, (1, 2, 503)))
say("a connection has broken:", limits(3, (1, 2, "broken")))
`, []string{
			"prompt: 1 3", "somewhat slow: 1.2 3.6", "very slow: 3 6", "slow long ago: 1 3", "one prompt response: 3 6",
			"prompt again: 1 3", "all nodes are silent: 3 6", "one node is silent: 1 3", "an election: 1 3",
			"a connection has broken: 1 3",
		}},
		{"fits in the time of the caller", `
say(*[limits(3, (1, 2, 200), time_left=left) for left in (2, 4, 7)])
`, []string{"1 3 1 3 2 5"}},
		{"is not set by waits, watches or keepalives", `
noted = []
lockd._Pace.note = lambda pace, *_: noted.append(None)
def count(call):
    noted.clear()
    result = call()
    say(len(noted))
    return result
client = lockd.Client()
count(count(lambda: client.lock("pace/x", wait=60)).release)
lock = count(lambda: client.lock("pace/x", wait=0))
count(lambda: client.state("pace/x"))
say(lockd._Message("/x?index=1&wait=10s").is_paced, lockd._Message("/v1/leases/keepalive", {"leases": []}).is_paced)
`, []string{"0", "1", "1", "1", "False False"}},
	})
}

func TestOvertakenRequestCondemnsNoConnectionOfSlowCluster(t *testing.T) {
	t.Parallel()
	startAsyncioNode(t).runScripts(t, fakeNodePrelude+`
def respond(connection):
    seen.append(connection)
    return None if connection is seen[0] else 200
def count_trusted():
    connections = client._current_engine().renewer.loop.connections
    with connections.mutex:
        return len(connections.sort_out(client, client._nodes[0])[1])
`, []script{
		{"prompt", "lockd._Pace.is_slow = False\nrenew()\nsay(count_trusted())\nleave()", []string{"1"}},
		{"slow", "lockd._Pace.is_slow = True\nrenew()\nsay(count_trusted())\nleave()", []string{"2"}},
	})
}
