//go:build python

package python_test

import (
	"io"
	"net/http"
	"testing"

	"lockd/internal/testing/proc"
)

// hintsPrelude has a client with two addresses, "first" and "leader". It records where each request goes.
const hintsPrelude = `
first, leader = os.environ["LOCKD_ADDR"].split(",")
sent, send = [], lockd._Request.send
def record(request):
    sent.append(request.message.path.split("/")[-1] + ("@first" if first in repr(request.node) else "@leader"))
    send(request)
lockd._Request.send = record
client = lockd.Client(ttl=300)

def report():
    say(*sent)
    sent.clear()

def cycle(client=client, name="a/lock", **terms):
    client.lock(name, **terms).release()
    report()
`

func TestLeaderHints(t *testing.T) {
	t.Parallel()
	const (
		ignored  = "acquire@first release@first"
		learned  = "acquire@first release@leader"
		followed = "acquire@leader release@leader"
		replaced = "acquire@first release@leader release@first"
	)
	healthy := func(http.ResponseWriter, *http.Request) bool { return true }
	frozen := func(_ http.ResponseWriter, r *http.Request) bool {
		_, _ = io.Copy(io.Discard, r.Body) // only then does the server notice that the client has left
		<-r.Context().Done()
		return false
	}
	for _, c := range []struct {
		name   string
		leader func(http.ResponseWriter, *http.Request) bool // nil refuses connections
		source string
		want   []string
	}{
		{"each namespace has its own", healthy, `
cycle()
cycle()
cycle(name="b/lock")
cycle()
`, []string{learned, followed, learned, followed}},
		{"the number of namespaces is bounded", healthy, `
lockd._MAX_HINTS = 2
for namespace in "abca":
    cycle(name=namespace + "/lock")
`, []string{learned, learned, learned, learned}},
		{"the leadership moves to an unknown address", func(w http.ResponseWriter, _ *http.Request) bool {
			w.Header().Set("Lockd-Leader", "127.0.0.1:0")
			return true
		}, "cycle()\ncycle()", []string{learned, learned}},
		{"keepalives do not follow them", healthy, `
with client.lock("a/lock") as l:
    l._grant._valid_until -= 2  # a renewal's promise is rounded down by up to a second
    end, l._grant._renew_at = l._grant._valid_until, 0
    client._current_engine().renewer.step_by(0)
    while l._grant._valid_until == end:
        time.sleep(0.01)
report()
`, []string{"acquire@first keepalive@first release@leader"}},
		{"a short lease does not follow them", healthy, `
cycle()
lockd._CALL_TIMEOUT = 100
cycle(ttl=100)
`, []string{learned, ignored}},
		{"the variable turns them off", healthy, `
os.environ["LOCKD_IGNORE_LEADER_HINTS"] = "1"
cycle(lockd.Client())
`, []string{ignored}},
		{"the leader is not configured", healthy, `cycle(lockd.Client(first, token="secret"))`, []string{ignored}},
		{"the leader is reached in another way", healthy, `
for address in "https://%s", "%s/path", "user:password@%s":
    cycle(lockd.Client([first, address % leader]))
`, []string{ignored, ignored, ignored}},
		{"the leader is an IP address of a name", healthy, `
import socket
resolve = socket.getaddrinfo
socket.getaddrinfo = lambda host, *args: resolve("127.0.0.1", *args)
client = lockd.Client([first, leader.replace("127.0.0.1", "localhost")])
client._resolve(lockd._Lookup(client._nodes[1].address))
cycle(client)
`, []string{learned}},
		{"the leader is dead", nil, `
cycle()
cycle()
now = lockd._clock
lockd._clock = lambda: now() + lockd._FAILED_HINT_PAUSE
cycle()
`, []string{replaced, ignored, replaced}},
		{"the leader is frozen during a release", frozen, `
lockd._HEDGE_DELAY = 1
cycle()
cycle()
`, []string{replaced, ignored}},
		{"the leader is frozen during an acquire", frozen, `
lockd._HEDGE_DELAY = 1
client.state("a/lock")
cycle()
`, []string{"lock@first acquire@leader acquire@first release@first"}},
		{"a try is refused before the leader accepts a connection", healthy, `
held = client.lock("a/lock")
lockd._HEDGE_DELAY = 1
connect = lockd._Connection.connect
lockd._Connection.connect = lambda c, end: iter([(0, float("inf"))]) if leader in repr(c.node) else connect(c, end)
sent.clear()
for _ in range(2):
    try:
        client.lock("a/lock", wait=0)
    except lockd.LockHeld:
        say(sent[0])
    sent.clear()
`, []string{"acquire@leader", "acquire@first"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			n := startNode(t)
			leader := proc.RefusingAddress(t)
			if c.leader != nil {
				leader = n.startProxy(t, c.leader)
			}
			first := n.startProxy(t, func(w http.ResponseWriter, _ *http.Request) bool {
				w.Header().Set("Lockd-Leader", leader)
				return true
			})
			p := n.startWithAddrs(t, first+","+leader, hintsPrelude+"lockd._HEDGE_DELAY = 30\n"+c.source)
			p.want(c.want...)
			p.wantEnd()
		})
	}
}

func TestHintNeedsAnAddressThatMayGetTheToken(t *testing.T) {
	t.Parallel()
	p := startNode(t).start(t, `
for scheme in "http://", "https://":
    nodes = lockd.Client([scheme + "localhost:8080", scheme + "[2001:db8::1]:8080"])._nodes
    hints = lockd._Hints()
    hints.learn(nodes, "a", nodes[0], "[2001:db8::1]:8080")
    say(hints.order(nodes, "a", 300, 3)[0])
`)
	p.want("http://localhost:8080", "https://[2001:db8::1]:8080")
	p.wantEnd()
}
