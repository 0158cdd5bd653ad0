//go:build python

package python_test

import (
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"sync/atomic"
	"testing"
)

func TestCrowd(t *testing.T) {
	t.Parallel()
	startNode(t).runScripts(t, statePrelude+`
def count_files():
    return len(os.listdir("/proc/self/fd"))
`, []script{
		{"a thousand threads at a semaphore need few files", `
files = []
def work():
    with client.lock("crowd/semaphore", limit=10):
        files.append(count_files())
with observer.lock("crowd/semaphore", limit=10, permits=10):
    threads = [start(work) for _ in range(1000)]
    queued("crowd/semaphore", 32)
for thread in threads:
    thread.join()
say(len(files), max(files) < 100)
`, []string{"1000 True"}},
		{"many waiting threads wake rarely, and the main thread each second", `
import ctypes, queue
timeouts, ended = {}, []
def spy_on(wait):
    def spy(self, timeout=None):
        timeouts[threading.current_thread()] = timeout
        return wait(self, timeout=timeout)
    return spy
queue.SimpleQueue = type("SimpleQueue", (queue.SimpleQueue,), {"get": spy_on(queue.SimpleQueue.get)})
lockd._Condition.wait = spy_on(lockd._Condition.wait)
entered = client.lock("crowd/asleep").__enter__()

def wait_alone():
    try:
        client.lock("crowd/asleep")
    except TimeoutError:
        ended.append(True)
alone = start(wait_alone)
queued("crowd/asleep")
ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(alone.ident), ctypes.py_object(TimeoutError))
alone.join()
say(timeouts[alone], ended)

all_started = threading.Event()
waits = [lambda: client.lock("crowd/asleep"), entered.__enter__] * 100
threads = [start(lambda wait=wait: all_started.wait() and wait()) for wait in waits]
all_started.set()
until(lambda: all(thread in timeouts for thread in threads))
held("crowd/asleep")
say(sum(1 / timeouts[thread] for thread in threads) <= 32, timeouts[threading.main_thread()])
os._exit(0)
`, []string{"1 [True]", "True 1"}},
		{"a client for each call leaves few files and threads", `
for _ in range(300):
    lockd.Client().lock("crowd/brief").release()
say(count_files() < 100, threading.active_count() < 10)
`, []string{"True True"}},
		{"waiters that use up the files do not cost a lock", `
import logging, resource
logging.disable()
names = ["crowd/busy-%d" % i for i in range(60)]
for name in names:
    observer.lock(name)
with client.lock("crowd/kept", ttl=6) as l:
    resource.setrlimit(resource.RLIMIT_NOFILE, (count_files() + 30,) * 2)
    threads = [start(lambda name=name: attempt(lambda: client.lock(name))) for name in names]
    say(l.wait_lost(7))
os._exit(0)
`, []string{"False"}},
		{"a release wakes no thread that waits for the loss of another lock", `
leader = client.lock("crowd/leader")
waiter = start(leader.wait_lost)
wakes, notify_all = [], client._changed.notify_all
client._changed.notify_all = lambda: (wakes.append(1), notify_all())
for _ in range(20):
    with client.lock("crowd/pair"):
        pass
say(len(wakes))
leader.release()
waiter.join()
say(len(wakes) > 0)
`, []string{"0", "True"}},
		{"close releases many locks, each with its remaining hold", `
for i in range(500):
    client.lock("crowd/held/%d" % i, hold=3600)
client.close()
states = map(observer.state, ["crowd/held/0", "crowd/held/499"])
say({(state["held"], 3000_000 < state["closed_for_ms"] <= 3600_001) for state in states})
`, []string{"{(False, True)}"}},
		{"clients spread over a list only if it is shuffled", `
for shuffle in False, True:
    say(len({lockd.Client("a:1,b:1,c:1", shuffle=shuffle)._nodes[0] for _ in range(100)}))
import socket
socket.getaddrinfo = lambda host, port, *_: [(socket.AF_INET, 0, 0, "", ("127.0.0.%d" % i, port)) for i in (1, 2, 3)]
def first_of_name():
    c = lockd.Client("name")
    c._resolve(lockd._Lookup(c._nodes[0].address))
    return c._nodes[0]
say(len({first_of_name() for _ in range(100)}))
`, []string{"1", "3", "3"}},
	})
}

// The proxy sends each response in chunks.
func TestConnectionsAreReused(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.Addr()})
	proxy.FlushInterval = -1
	proxy.ModifyResponse = func(r *http.Response) error {
		r.Header.Del("Content-Length")
		return nil
	}
	var connections atomic.Int64
	server := httptest.NewUnstartedServer(proxy)
	server.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		if state == http.StateNew {
			connections.Add(1)
		}
	}
	server.Start()
	defer server.Close()
	p := n.startWithAddrs(t, server.URL, `
lockd._HEDGE_DELAY = lockd._CALL_TIMEOUT = 60
client = lockd.Client(ttl=3600)
def pairs():
    for _ in range(20):
        client.lock("reused/a").release()
pairs()
if os.fork() == 0:
    pairs()
    os._exit(0)
os.wait()
pairs()
say("done")
input()
pairs()
`)
	p.want("done")
	server.CloseClientConnections()
	p.proceed()
	p.wantEnd()
	if got := connections.Load(); got != 3 {
		t.Errorf("%d connections, want one for the parent, one for the child, and one after they were closed", got)
	}
}
