//go:build python

package python_test

import "testing"

func TestClose(t *testing.T) {
	t.Parallel()
	startNode(t).runScripts(t, statePrelude, []script{
		{"it releases, and later calls fail", `
told = threading.Event()
with lockd.Client() as c:
    l, unheld = c.lock("close/a", "other/b", on_lost=lambda l: told.set()), c.lock("close/c")
    unheld.release()
c.close()
say(held("close/a"), held("other/b"), l.lost, told.wait(), attempt(l.release))
calls = [lambda: c.lock("a"), lambda: c.state("a"), lambda: c.lead("a", say), c.mutex("a").__enter__, unheld.__enter__]
say({attempt(call) for call in calls})
`, []string{"False False True True LockLost", "{'ClientClosed'}"}},
		{"it cancels waits and candidates, and leaves nothing behind", `
holder, results = observer.lock("close/wait"), []
calls = [lambda: client.lock("close/wait"), lambda: client.lead("close/wait", say)]
threads = [start(lambda call=call: results.append(str(attempt(call)))) for call in calls]
queued("close/wait", 2)
closer = start(client.close)
for thread in threads:
    thread.join()
holder.release()  # the waiters still have their places
closer.join()
say(sorted(results), held("close/wait"))
`, []string{"['ClientClosed', 'None'] False"}},
		{"a leader keeps the lock until its work has stopped", `
leads = threading.Event()
def fn(lock):
    leads.set()
    lock.wait_lost()
    closer.join(0.2)
    say("stopping", held("close/lead"), closer.is_alive())
closer = threading.Thread(target=client.close)
leader = start(lambda: client.lead("close/lead", fn))
leads.wait()
closer.start()
closer.join()
say("closed", held("close/lead"))
`, []string{"stopping True True", "closed False"}},
		{"a lock outside a block is kept until on_lost has stopped its work", `
def stop(lock):
    closer.join(0.2)
    say("stopping", held("close/told"), closer.is_alive())
client.lock("close/told", on_lost=stop)
closer = threading.Thread(target=client.close)
closer.start()
closer.join()
say("closed", held("close/told"))
`, []string{"stopping True True", "closed False"}},
		{"a child that leaves the block does not release the parent's lock", `
try:
    with client.lock("close/fork"):
        client.close()
        if os.fork() == 0:
            raise SystemExit
        os.wait()
        say(held("close/fork"))
except lockd.LockLost:
    say(held("close/fork"))
`, []string{"True", "False"}},
		{"a signal handler ends the wait that it interrupts", `
import signal
signal.signal(signal.SIGUSR1, lambda *args: client.close())
with observer.lock("close/signal"):
    main = threading.get_ident()
    start(lambda: (queued("close/signal"), signal.pthread_kill(main, signal.SIGUSR1)))
    say(attempt(lambda: client.lock("close/signal")))
`, []string{"ClientClosed"}},
	})
}

func TestExit(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	for _, tt := range []struct {
		name, source string
		wantHeld     bool
	}{
		{"normal", ``, false},
		{"after-thread", `
def work():
    threading.main_thread().join()
    if l.lost or not client.state(name)["held"]:
        os._exit(1)
threading.Thread(target=work).start()
`, false},
		{"daemon-thread", `threading.Thread(target=threading.Event().wait, daemon=True).start()`, true},
		{"multiprocessing-child", `
import atexit, multiprocessing
context = multiprocessing.get_context("fork")
done = context.Event()
context.Process(target=done.wait).start()
# This is the order at exit if the program has imported multiprocessing.pool before lockd.
atexit.unregister(lockd._release_at_exit)
atexit.register(done.set)
atexit.register(lockd._release_at_exit)
`, true},
		{"open-file", `
import io
class Output(io.RawIOBase):
    def writable(self):
        return True
    def write(self, data, lock=l, exit=os._exit):
        return exit(1) if lock._grant._is_released else len(data)
output = io.TextIOWrapper(io.BufferedWriter(Output()))
output.write("the last line")
`, false},
		{"unwritable-file", `
reader, writer = os.pipe()
os.close(reader)
output = open(writer, "w")
output.write("the last line")
`, true},
		{"child", `
if os.fork() == 0:
    raise SystemExit
os.wait()
os._exit(0)
`, true},
		{"child-without-hooks", `os.getpid = lambda: 0`, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			setup := "client, name = lockd.Client(ttl=3600), 'exit/" + tt.name + "'\n"
			n.start(t, setup+"l = client.lock(name)\n"+tt.source).wantEnd()
			for state, err := range n.Client().Watch(t.Context(), "exit/"+tt.name) {
				if err != nil || state.Held != tt.wantHeld {
					t.Errorf("held is %t, want %t; error: %v", state.Held, tt.wantHeld, err)
				}
				break
			}
		})
	}
}

// If an interrupt left the client's mutex locked, renewals would stop, and on_lost would never be called.
func TestInterruptedCheckDoesNotBlockOtherThreads(t *testing.T) {
	t.Parallel()
	p := startNode(t).start(t, reusePrelude+`
import itertools, sys
l, blocked = lockd.Client(ttl=3600).lock("interrupt/check"), 0
for position in itertools.count():
    calls = itertools.count()
    def interrupt(frame, event, argument):  # Python runs signal handlers when a function begins
        if event == "call" and next(calls) == position:
            raise KeyboardInterrupt
    try:
        sys.setprofile(interrupt)
        l.check()
        sys.setprofile(None)
        break
    except KeyboardInterrupt:
        if l._client._changed._is_owned():
            l._client._changed.release()
            blocked += 1
say(position > 0, blocked)
`)
	p.want("True 0")
	p.wantEnd()
}

// The client learns of the loss only from the release, because no keepalive is due.
func TestReleaseReportsThatOneOfSeveralLocksWasTaken(t *testing.T) {
	t.Parallel()
	p := startNode(t).start(t, statePrelude+`
client = lockd.Client(ttl=3600)
say(attempt(client.lock("part/a", "part/b", "other/c").release))
l = client.lock("part/a", "part/b", "other/c")
import urllib.request
url = "http://%s/v1/namespaces/part/locks/b/force-release" % os.environ["LOCKD_ADDR"]
urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, b'{"reason": "test", "lock_delay": "0s"}')
say(attempt(l.release), held("part/a"), held("other/c"))
`)
	p.want("None", "LockLost False False")
	p.wantEnd()
}

// Python runs a signal handler when a function begins, and after a call. The script closes the client at every third such
// point of a term in turn. The TTL is an hour, so only a release frees the lock.
func TestCloseInSignalHandlerEndsLead(t *testing.T) {
	t.Parallel()
	startNode(t).runScripts(t, statePrelude+`
import itertools, signal, sys
client = lockd.Client(ttl=3600)
signal.signal(signal.SIGTERM, lambda *args: client.close())
terminate = functools.partial(signal.pthread_kill, threading.get_ident(), signal.SIGTERM)
`, []script{
		{"while it leads", `
def fn(lock):
    start(terminate)
    say(lock.wait_lost(), held("signal/leads"))
say(client.lead("signal/leads", fn), held("signal/leads"))
`, []string{"True True", "None False"}},
		{"while it waits", `
with observer.lock("signal/waits"):
    start(lambda: (queued("signal/waits"), terminate()))
    say(client.lead("signal/waits", say))
say(held("signal/waits"))
`, []string{"None", "False"}},
		{"at any point", `
class Done(Exception):
    pass
def fn(lock):
    terms.append(lock.wait_lost(0.001))
    if len(terms) == 2 and not client._is_closed:
        sys.setprofile(None)
        raise Done
def at_call(frame, event, argument):
    if event in ("call", "c_return") and next(points) == position:
        client.close()
for position in itertools.count(step=3):
    client, points, terms = lockd.Client(ttl=3600), itertools.count(), []
    try:
        sys.setprofile(at_call)
        client.lead("signal/any", fn)
    except Done:
        break
    except lockd.ClientClosed:  # as for any call after close
        assert not client._engines, "lead had begun"
    sys.setprofile(None)
    until(lambda: not held("signal/any"))
say(position > 100)
`, []string{"True"}},
	})
}
