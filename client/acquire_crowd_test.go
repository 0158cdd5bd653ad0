package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"lockd/api"
)

// busyCluster has all locks held, except those of the namespace "free". It counts the requests that are open.
type busyCluster struct {
	mu         sync.Mutex
	open, most int
}

func acquireBody(t *testing.T, r *fakeRequest) (body api.AcquireRequest, wait time.Duration) {
	err := json.Unmarshal([]byte(r.body), &body)
	wait, waitErr := time.ParseDuration(body.Wait)
	if err != nil || waitErr != nil {
		t.Errorf("%s is no acquire", r.body)
	}
	return body, wait
}

func startBusyCluster(t *testing.T, f *fakeCluster) *busyCluster {
	b := new(busyCluster)
	f.answer = func(r *fakeRequest) any {
		defer b.count()()
		time.Sleep(time.Millisecond)
		switch {
		case r.isWithdrawal():
			return noContent{}
		case r.isFor("keepalive"):
			return renewAll(r, DefaultTTL)
		case r.isFor("release"):
			return struct{}{}
		case strings.Contains(r.URL.Path, "/free/"):
			return grantFor(DefaultTTL)
		}
		_, wait := acquireBody(t, r)
		sleep(r.Context(), wait)
		return refusedHeld
	}
	return b
}

func (b *busyCluster) count() (done func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.open++
	b.most = max(b.most, b.open)
	return func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.open--
	}
}

func (b *busyCluster) counts() (open, most int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.open, b.most
}

// waitInCrowd starts calls that wait until the client is closed.
func waitInCrowd(t *testing.T, c *Client, calls int, want func(i int) Want) {
	for i := range calls {
		go func() {
			if _, err := c.Lock(context.Background(), want(i)); !errors.Is(err, ErrClosed) {
				t.Errorf("call %d: %v", i, err)
			}
		}()
	}
}

func TestCrowdAtOneLockHasFewRequests(t *testing.T) {
	for isOff, waits := range map[bool]int{false: maxWaitsPerLock, true: 1000} {
		inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
			c.NoLocalQueue = isOff
			b := startBusyCluster(t, f)
			waitInCrowd(t, c, 1000, func(int) Want { return Permit("held/x", 10) })
			for range 2 {
				time.Sleep(time.Minute)
				// With a spare, the fourth request is sent just as the first one ends.
				if open, most := b.counts(); open != 2*waits || most > 3*waits+maxSpares {
					t.Errorf("after %v, %d waits have %d requests, and had up to %d", f.elapsed(), waits, open, most)
				}
			}
			before := f.elapsed()
			_, tryErr := c.TryLock(t.Context(), Permit("held/x", 10))
			_, err := c.Lock(t.Context(), Exclusive("free/x"))
			if !errors.Is(tryErr, ErrHeld) || err != nil || f.elapsed()-before > 10*time.Millisecond {
				t.Errorf("other calls got %v and %v after %v", tryErr, err, f.elapsed()-before)
			}
		})
	}
}

func TestLocalQueueKeepsOrderAndTimeLimits(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		startBusyCluster(t, f)
		const calls, impatient = 3 * maxWaitsPerLock, 2 * maxWaitsPerLock
		var running sync.WaitGroup
		var want []string
		for i := range calls {
			o := Options{Owner: fmt.Sprint(i), MaxWait: time.Duration(100+i) * time.Second}
			if i == impatient {
				o.MaxWait = 5 * time.Second
			} else {
				want = append(want, o.Owner)
			}
			running.Go(func() {
				began := f.elapsed()
				_, err := c.LockWith(t.Context(), o, Exclusive("held/x"))
				if late := f.elapsed() - began - o.MaxWait; !errors.Is(err, ErrHeld) || late.Abs() > endTolerance {
					t.Errorf("call %d ends %v after its wait with %v", i, late, err)
				}
			})
			time.Sleep(10 * time.Millisecond)
		}
		running.Wait()
		var got []string
		for _, r := range f.sent("acquire") {
			if body, wait := acquireBody(t, r); wait > 0 && !slices.Contains(got, body.Owner) {
				got = append(got, body.Owner)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("the calls reached the cluster's queue in the order %v", got)
		}
		if synctest.Wait(); len(c.crowd.seats.byKey) > 0 || len(c.crowd.spares) > 0 || c.crowd.waits.Load() != 0 {
			t.Error("a call has left its place taken")
		}
	})
}

// If waits for different locks shared a bound, the one that all others depend on might never be sent.
func TestWaitsForDifferentLocksAllReachTheCluster(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		b := startBusyCluster(t, f)
		if _, err := c.Lock(t.Context(), Exclusive("free/x")); err != nil {
			t.Fatal(err)
		}
		waitInCrowd(t, c, 300, func(i int) Want { return Exclusive(fmt.Sprint("held/", i)) })
		time.Sleep(5 * time.Second)
		if open, _ := b.counts(); open != 300+maxSpares {
			t.Errorf("%d requests are open", open)
		}
		if n := len(f.sent("keepalive")); n != 1 {
			t.Errorf("%d keepalives, want one that opens its connection early", n)
		}
	})
}

func TestManyFreeLocksShareConnections(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		b := startBusyCluster(t, f)
		var running sync.WaitGroup
		for i := range 2000 {
			running.Go(func() {
				if _, err := c.LockWith(t.Context(), Options{Hold: time.Hour}, Exclusive(fmt.Sprint("free/", i))); err != nil {
					t.Error(err)
				}
			})
		}
		running.Wait()
		took := f.elapsed()
		if err := c.Close(); err != nil || f.elapsed()-took > 3*took {
			t.Errorf("Close returns %v after %v; taking the locks took %v", err, f.elapsed()-took, took)
		}
		if _, most := b.counts(); most > manyWaits+maxShortRequests {
			t.Errorf("%d requests were open", most)
		}
		for _, r := range f.sent("release") {
			hasHold := strings.Contains(r.body, `"lock_delay":"59m59.`) || strings.Contains(r.body, `"lock_delay":"1h0m0s"`)
			if !hasHold || !strings.Contains(r.body, `"token":7`) || r.key == "" {
				t.Fatalf("the release %s has no token, key or remaining hold", r.body)
			}
		}
	})
}

func TestLeaderlessNamespaceLeavesRoomForOthers(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		f.answer = func(r *fakeRequest) any {
			if strings.Contains(r.URL.Path, "/free/") {
				return grantFor(DefaultTTL)
			}
			time.Sleep(1500 * time.Millisecond)
			return problem(http.StatusServiceUnavailable, api.Unavailable)
		}
		c.ObserveWarning = func(string) {}
		waitInCrowd(t, c, 500, func(i int) Want { return Exclusive(fmt.Sprint("down/", i)) })
		time.Sleep(time.Second)
		if _, err := c.TryLock(t.Context(), Exclusive("free/x")); err != nil || f.elapsed() != time.Second {
			t.Errorf("got %v after %v", err, f.elapsed())
		}
	})
}

// freezeNodeA has node a hang from now on. Node b holds the locks of the namespace "held", and grants all others.
func freezeNodeA(t *testing.T, c *Client, f *fakeCluster) {
	c.ObserveWarning = func(string) {}
	f.answer = func(r *fakeRequest) any {
		switch {
		case r.node == "a":
			return hang()
		case r.isWithdrawal():
			return noContent{}
		case r.isFor("release"):
			return struct{}{}
		case !strings.Contains(r.URL.Path, "/held/"):
			return grantFor(DefaultTTL)
		}
		_, wait := acquireBody(t, r)
		sleep(r.Context(), wait)
		return refusedHeld
	}
}

func TestWaitWithoutSpareLeavesFrozenNode(t *testing.T) {
	for _, tt := range []struct {
		name         string
		after, limit time.Duration
	}{
		{"the spares are taken after it has begun", hedgeDelay / 2, maxRequestWait + callTimeout + time.Second},
		{"the spares are taken before", 2 * hedgeDelay, hedgeDelay},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
				freezeNodeA(t, c, f)
				waitInCrowd(t, c, maxSpares, func(i int) Want { return Exclusive(fmt.Sprint("held/", i)) })
				time.Sleep(tt.after)
				_, err := c.LockWith(t.Context(), Options{MaxWait: time.Hour}, Exclusive("free/x"))
				if took := f.elapsed() - tt.after; err != nil || took > tt.limit {
					t.Errorf("got %v after %v, want the lock within %v", err, took, tt.limit)
				}
			})
		})
	}
}

// Behind a balancer, the successor of a request that times out may be at a healthy node, and keep the place.
func TestTimeoutAtOnlyAddressEndsNoOtherRequest(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		c.nodes = newNodeList([]string{"a"})
		freezeNodeA(t, c, f)
		waitInCrowd(t, c, 1, func(int) Want { return Exclusive("held/x") })
		time.Sleep(longestRequestWait(DefaultTTL) + callTimeout + hedgeDelay/2)
		if sent := f.sent("acquire"); sent[0].Context().Err() == nil || sent[1].Context().Err() != nil {
			t.Errorf("the requests have ended with %v and %v", sent[0].Context().Err(), sent[1].Context().Err())
		}
	})
}
