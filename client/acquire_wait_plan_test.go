package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"lockd/api"
)

var waiterTTLs = []time.Duration{
	time.Second, 3 * time.Second, 5 * time.Second, 20 * time.Second, 30 * time.Second, time.Hour,
}

// heldQueue is the queue of a lock that stays held. It records when each waiting request was in it.
type heldQueue struct {
	// intercept, if set, may return a response instead of queueing the request.
	intercept func(r *fakeRequest) any

	mu    sync.Mutex
	stays []*stay
}

type stay struct{ from, until, wait time.Duration }

// startHeldQueue gives the client a TTL, and lets its calls wait with or without spares.
func startHeldQueue(t *testing.T, c *Client, f *fakeCluster, ttl time.Duration, hasSpare bool) *heldQueue {
	c.TTL, c.ObserveWarning = ttl, func(string) {}
	for !hasSpare && len(c.crowd.spares) < maxSpares {
		c.crowd.spares <- struct{}{}
	}
	q := new(heldQueue)
	f.answer = func(r *fakeRequest) any {
		if r.isWithdrawal() {
			return noContent{}
		}
		_, wait := acquireBody(t, r)
		if wait == 0 {
			return refusedHeld
		}
		if q.intercept != nil {
			if response := q.intercept(r); response != nil {
				return response
			}
		}
		s := &stay{from: f.elapsed(), until: f.elapsed() + wait, wait: wait}
		q.mu.Lock()
		q.stays = append(q.stays, s)
		q.mu.Unlock()
		sleep(r.Context(), wait)
		q.mu.Lock()
		defer q.mu.Unlock()
		s.until = f.elapsed()
		return refusedHeld
	}
	return q
}

func (q *heldQueue) all() (stays []stay) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, s := range q.stays {
		stays = append(stays, *s)
	}
	return stays
}

// checkPlaceKept fails unless some request was in the queue at every moment up to a time.
func (q *heldQueue) checkPlaceKept(t *testing.T, end time.Duration) {
	t.Helper()
	var keptUntil time.Duration
	for i, s := range q.all() {
		if i > 0 && s.from >= keptUntil {
			t.Errorf("no request was in the queue from %v to %v", keptUntil, s.from)
			return
		}
		keptUntil = max(keptUntil, s.until)
	}
	if keptUntil < end {
		t.Errorf("no request was in the queue after %v", keptUntil)
	}
}

func forEachWaiter(t *testing.T, test func(t *testing.T, ttl time.Duration, hasSpare bool)) {
	for _, ttl := range waiterTTLs {
		for _, hasSpare := range []bool{false, true} {
			t.Run(fmt.Sprintf("ttl=%v,spare=%v", ttl, hasSpare), func(t *testing.T) { test(t, ttl, hasSpare) })
		}
	}
}

// A dead caller's last request can be granted until it ends, and the grant then lasts a TTL.
func TestEveryKindOfWaitBoundsItsRequests(t *testing.T) {
	lock := func(o Options, wants ...Want) func(*Client) error {
		return func(c *Client) error {
			_, err := c.LockWith(context.Background(), o, wants...)
			return err
		}
	}
	calls := map[string]func(*Client) error{
		"plain":     lock(Options{}, Exclusive("held/x")),
		"bounded":   lock(Options{MaxWait: time.Hour}, Exclusive("held/x")),
		"hold":      lock(Options{Hold: 2 * time.Hour}, Exclusive("held/x")),
		"OnWait":    lock(Options{OnWait: func(*Error) {}}, Exclusive("held/x")),
		"multi":     lock(Options{}, Exclusive("held/x"), Shared("held/y")),
		"any":       lock(Options{}, AnyOf("held/x", "held/y")),
		"supersede": lock(Options{}, Want{Name: "held/x", Supersede: true}),
		"rank":      lock(Options{}, Want{Name: "held/x", Rank: new(uint64(1))}),
		"lead":      func(c *Client) error { return c.Lead(context.Background(), "held/x", nil) },
	}
	forEachWaiter(t, func(t *testing.T, ttl time.Duration, hasSpare bool) {
		for name, call := range calls {
			inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
				q := startHeldQueue(t, c, f, ttl, hasSpare)
				go func() {
					if err := call(c); !errors.Is(err, ErrClosed) {
						t.Errorf("%s: %v", name, err)
					}
				}()
				time.Sleep(3 * time.Minute)
				q.checkPlaceKept(t, f.elapsed())
				stays := q.all()
				for i, s := range stays {
					if s.wait+ttl > 2*ttl+5*time.Second || s.wait > time.Minute {
						t.Errorf("%s: a request waits for %v", name, s.wait)
						return
					}
					if i > 1 && s.from-stays[i-1].from < 2*time.Second { // the second one is a hedge
						t.Errorf("%s: requests at %v and %v", name, stays[i-1].from, s.from)
						return
					}
					if i > 2 && stays[i-3].until > s.from {
						t.Errorf("%s: four requests are open at %v", name, s.from)
						return
					}
				}
			})
		}
	})
}

// An interruption of half the TTL, up to ten seconds, costs no place, whenever it begins.
func TestInterruptionDoesNotCostThePlace(t *testing.T) {
	effects := map[string]func(r *fakeRequest, end time.Duration) any{
		"swallowed": func(*fakeRequest, time.Duration) any { return hang() },
		"failed":    func(*fakeRequest, time.Duration) any { return errConnection },
		"retransmitted": func(r *fakeRequest, end time.Duration) any {
			delay := 200 * time.Millisecond
			for at := r.sentAt; at < end; at, delay = at+delay, 2*delay {
				time.Sleep(delay)
			}
			return nil
		},
	}
	forEachWaiter(t, func(t *testing.T, ttl time.Duration, hasSpare bool) {
		for name, effect := range effects {
			t.Run(name, func(t *testing.T) {
				length, span := min(ttl/2, 10*time.Second), longestRequestWait(ttl)
				for begin := time.Second; begin < 2*span; begin += span / 7 {
					inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
						q := startHeldQueue(t, c, f, ttl, hasSpare)
						q.intercept = func(r *fakeRequest) any {
							if r.sentAt < begin || r.sentAt >= begin+length {
								return nil
							}
							return effect(r, begin+length)
						}
						waitInCrowd(t, c, 1, func(int) Want { return Exclusive("held/x") })
						time.Sleep(6 * span)
						q.checkPlaceKept(t, f.elapsed())
					})
				}
			})
		}
	})
}

// A node that keeps its open requests, but takes no new ones, does not get all the retries.
func TestSuccessorLeavesDrainingNode(t *testing.T) {
	forEachWaiter(t, func(t *testing.T, ttl time.Duration, hasSpare bool) {
		inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
			q := startHeldQueue(t, c, f, ttl, hasSpare)
			q.intercept = func(r *fakeRequest) any {
				if r.node == "a" && r.sentAt > time.Second {
					return problem(http.StatusServiceUnavailable, api.Unavailable)
				}
				return nil
			}
			waitInCrowd(t, c, 1, func(int) Want { return Exclusive("held/x") })
			time.Sleep(3 * time.Minute)
			q.checkPlaceKept(t, f.elapsed())
		})
	})
}

func TestEarlyRefusalsDoNotSpeedUpALongWait(t *testing.T) {
	forEachWaiter(t, func(t *testing.T, ttl time.Duration, hasSpare bool) {
		inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
			startHeldQueue(t, c, f, ttl, hasSpare).intercept = func(*fakeRequest) any { return refusedHeld }
			waitInCrowd(t, c, 1, func(int) Want { return Exclusive("held/x") })
			time.Sleep(time.Minute)
			isTry := func(r *fakeRequest) bool { return strings.Contains(r.body, `"wait":"0s"`) }
			if n := len(slices.DeleteFunc(f.sent("acquire"), isTry)); n > 31 {
				t.Errorf("%d requests in a minute", n)
			}
		})
	})
}

func TestLongWaitEndsWithItsLastRequest(t *testing.T) {
	forEachWaiter(t, func(t *testing.T, ttl time.Duration, hasSpare bool) {
		for _, extra := range []time.Duration{time.Millisecond, 1500 * time.Millisecond, 7 * time.Second, time.Minute} {
			inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
				q := startHeldQueue(t, c, f, ttl, hasSpare)
				c.MaxWait = longestRequestWait(ttl) + extra
				_, err := c.Lock(t.Context(), Exclusive("held/x"))
				if !errors.Is(err, ErrHeld) || f.elapsed() != c.MaxWait {
					t.Errorf("a wait of %v ends after %v with %v", c.MaxWait, f.elapsed(), err)
				}
				q.checkPlaceKept(t, c.MaxWait)
				if c.cleanups.Wait(); slices.ContainsFunc(f.all(), (*fakeRequest).isWithdrawal) {
					t.Errorf("a wait of %v needs a withdrawal", c.MaxWait)
				}
			})
		}
	})
}
