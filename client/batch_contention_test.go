package client

import (
	"errors"
	"fmt"
	"path"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"lockd/api"
)

// queueBehindRival has a rival hold a lock until an ordinary acquire arrives, whose grant reports the given wait.
func (f *batchCluster) queueBehindRival(lock string, waitedMillis int64) {
	f.give(lock, "rival")
	f.answer = func(r *fakeRequest) any {
		if !r.isFor("acquire") {
			return f.respond(r)
		}
		f.give(lock, "")
		grant := f.respond(r).(*api.Grant)
		grant.WaitedMillis = waitedMillis
		return grant
	}
}

// cycleInSharedBatch is cycle for "a/x", whose first try shares its batch with two other locks. It returns the routes
// of the requests that name the lock.
func cycleInSharedBatch(t *testing.T, c *Client, f *batchCluster) string {
	f.forgetRequests()
	f.delayBatches(time.Millisecond)
	var running sync.WaitGroup
	for _, lock := range []string{"a/sent1", "a/sent2", "a/queued1", "a/queued2", "a/x"} {
		running.Go(func() { cycle(t, c, lock) })
		synctest.Wait()
	}
	running.Wait()
	synctest.Wait()
	var routes []string
	for _, r := range f.all() {
		if strings.Contains(r.body, `"lock":"x"`) || strings.Contains(r.URL.Path, "/x/") {
			routes = append(routes, path.Base(r.URL.Path))
		}
	}
	// The next call finds the queue as a new client does.
	cycle(t, c, "a/sent1")
	synctest.Wait()
	return strings.Join(routes, " ")
}

func TestCollisionsInSharedBatches(t *testing.T) {
	withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
		cycle(t, c, "a/x")
		synctest.Wait()
		collide := func(times int, want string) {
			t.Helper()
			for i := range times {
				f.queueBehindRival("a/x", 5)
				if got := cycleInSharedBatch(t, c, f); got != want {
					t.Fatalf("collision %d: got the requests %q, want %q", i, got, want)
				}
			}
		}
		collide(maxRefusalsInARow-1, "batch acquire batch")
		if got := cycleInSharedBatch(t, c, f); got != "batch batch" {
			t.Fatalf("got the requests %q for a free lock, want two batches", got)
		}
		collide(maxRefusalsInARow-1, "batch acquire batch")
		collide(1, "batch acquire release")
		collide(1, "acquire release")
		f.wantAllFree()
	})
}

func TestCollisionOfALoneCallKeepsItsLockOutOfBatches(t *testing.T) {
	withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
		f.queueBehindRival("a/x", 5)
		cycle(t, c, "a/x")
		f.wantRequests("batch@a acquire@a release@a")
		for range 2 * backoffGrants { // grants after a wait do not count
			f.queueBehindRival("a/x", 5)
			cycle(t, c, "a/x")
			f.wantRequests("acquire@a release@a")
		}
		cycle(t, c, "a/other")
		f.wantRequests("batch@a batch@a")

		f.answer = f.respond
		for range backoffGrants + 1 {
			cycle(t, c, "a/x")
		}
		f.wantRequests(strings.Repeat("acquire@a release@a ", backoffGrants) + "batch@a batch@a")
	})
}

func TestLockThatStaysHeldIsNotTriedInBatches(t *testing.T) {
	withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
		f.give("a/x", "rival")
		for range 3 {
			_, err := c.TryLock(t.Context(), Exclusive("a/x"))
			if !errors.Is(err, ErrHeld) || !strings.Contains(err.Error(), "alice") {
				t.Fatalf("got %v, want the holder", err)
			}
		}
		f.wantRequests("batch@a acquire@a acquire@a acquire@a")
	})
}

func TestContentionForgetsBeyondItsBound(t *testing.T) {
	var c contention
	for i := range 2 * maxBackoffs {
		c.noteRefusalInBatch(api.LockName{Lock: fmt.Sprint(i)}, 1)
	}
	if len(c.backoffs) > maxBackoffs {
		t.Errorf("%d locks", len(c.backoffs))
	}
}
