//go:build python

package python_test

import "testing"

func TestCancelledWait(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	p := n.start(t, reusePrelude+`
holder, cancellation = client.lock("cancel/a"), lockd._Cancellation()
def wait() -> None:
    try:
        lockd.Client(ttl=3600)._lock(["cancel/a"], None, False, None, None, None, cancellation)
    except lockd._Cancelled as e:
        say(e)
thread = start(wait)
input()
cancellation.cancel()
thread.join()
holder.release()  # the waiter still has its place, and gets the lock
cancellation.join()
say(is_free(holder))
wait()
`)
	waitForQueue(t, n, "cancel/a", 1)
	p.proceed()
	p.want("lock cancel/a: the wait was cancelled", "True", "lock cancel/a: the wait was cancelled")
	p.wantEnd()
}
