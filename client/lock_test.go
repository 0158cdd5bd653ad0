package client

import (
	"testing"
	"testing/synctest"
	"time"

	"lockd/api"
)

// A program that still has a released Lock must not be told that it may continue its work.
func TestReleasedLockPromisesNothing(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		f.answer = func(*fakeRequest) any { return grantFor(c.ttl()) }
		l, err := c.Lock(t.Context(), Exclusive("jobs/nightly"))
		if err != nil {
			t.Fatal(err)
		}
		if l.Remaining() <= 0 {
			t.Errorf("%v remain of a held lock", l.Remaining())
		}
		if err := l.Unlock(); err != nil {
			t.Fatal(err)
		}
		if l.Remaining() != 0 || l.Context().Err() == nil {
			t.Errorf("after Unlock, %v remain and the context has the error %v", l.Remaining(), l.Context().Err())
		}
	})
}

// lockd run lets its command work for as long as Remaining says, so the lease must outlast that (S1). The node may
// have started the TTL when the request was sent.
func TestRemainingEndsBeforeTheLease(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		f.answer = func(r *fakeRequest) any {
			if !r.isFor("acquire") {
				return hang()
			}
			time.Sleep(c.ttl() / 10)
			return grantFor(c.ttl())
		}
		l, err := c.Lock(t.Context(), Exclusive("jobs/nightly"))
		if err != nil {
			t.Fatal(err)
		}
		expiresAt := f.sent("acquire")[0].sentAt + c.ttl()
		for l.Context().Err() == nil {
			if remaining := l.Remaining(); remaining <= 0 || f.elapsed()+remaining >= expiresAt {
				t.Errorf("%v remain after %v of a lease that expires after %v", remaining, f.elapsed(), expiresAt)
				return
			}
			synctest.Sleep(c.ttl() / 10)
		}
	})
}

// After a forced release, lockd run lets its command work for as long as ClosedFor says (S1).
func TestClosedForEndsBeforeOthersCanGetTheLock(t *testing.T) {
	const ttl, latency = time.Minute, 500 * time.Millisecond
	closed := func(token uint64, d time.Duration) *State {
		return &State{LastToken: token, ClosedForMillis: d.Milliseconds()}
	}
	token := grantFor(ttl).Token
	held := &State{LastToken: token, Held: true, Holders: []api.Holder{{ExpiresInMillis: 5000}}}
	exclusive := Exclusive("jobs/nightly")
	for name, tt := range map[string]struct {
		want     Want
		response any
		safeFor  time.Duration // from the moment at which the read is sent
	}{
		"a lock-delay":                {exclusive, closed(token, 5*time.Second), 5 * time.Second},
		"a lock-delay beyond the TTL": {exclusive, closed(token, time.Hour), ttl},
		"still held":                  {exclusive, held, 5 * time.Second},
		"no lock-delay":               {exclusive, closed(token, 0), 0},
		"a later holder's lock-delay": {exclusive, closed(token+1, 5*time.Second), 0},
		"a lock with several holders": {Permit("jobs/nightly", 2), closed(token, 5*time.Second), 0},
		"no response":                 {exclusive, errConnection, 0},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
				c.TTL = ttl
				f.answer = func(r *fakeRequest) any {
					if r.isFor("acquire") {
						return grantFor(ttl)
					}
					time.Sleep(latency)
					return tt.response
				}
				l, err := c.Lock(t.Context(), tt.want)
				if err != nil {
					t.Fatal(err)
				}
				got := l.ClosedFor(t.Context())
				if (got > 0) != (tt.safeFor > 0) || got > 0 && f.elapsed()+got >= tt.safeFor {
					t.Errorf("closed for %v after %v, but others can get it after %v", got, f.elapsed(), tt.safeFor)
				}
			})
		})
	}
}
