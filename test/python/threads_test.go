//go:build python

package python_test

import "testing"

func TestNoMoreThreads(t *testing.T) {
	t.Parallel()
	startNode(t).runScripts(t, statePrelude+`
def refuse_threads(after=0):
    start, allowed = threading.Thread.start, iter(range(after))
    def start_or_fail(thread):
        if next(allowed, None) is None:
            raise RuntimeError("can't start new thread")
        start(thread)
    threading.Thread.start = start_or_fail
    return start
`, []script{
		{"a held lock is renewed, and each loss is reported", `
told = threading.Semaphore(0)
def on_lost(lock):
    told.release()
    raise SystemExit
grants = [client.lock(name, on_lost=on_lost)._grant for name in ("threads/a", "threads/b")]
refuse_threads()
for grant in grants:
    grant._valid_until -= 2  # a renewal's promise is rounded down by up to a second
ends = {grant: grant._valid_until for grant in grants}
grants[0]._renew_at = 0
until(lambda: all(grant._valid_until > end for grant, end in ends.items()))
clock = lockd._clock
lockd._clock = lambda: clock() + 60
say(told.acquire(), told.acquire())
`, []string{"True True"}},
		{"no lock is returned without all its threads", `
for count in range(3):
    until(lambda: threading.active_count() == 1)
    original = refuse_threads(after=count)
    outcome = attempt(lambda: lockd.Client().lock("threads/c", on_lost=say))
    threading.Thread.start = original
    say(outcome, held("threads/c"))
`, []string{"RuntimeError False", "RuntimeError False", "RuntimeError False"}},
	})
}
