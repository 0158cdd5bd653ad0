package client

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptrace"
	"strings"
	"sync"
	"testing"
	"time"

	"lockd/api"
)

// fakeQueue is the queue of one lock, as the request of one client sees it: a request
// under the same key keeps the place, which is lost when no request is open for longer
// than an election.
type fakeQueue struct {
	t       *testing.T
	cluster *fakeCluster
	freeAt  time.Duration // when the lock is granted to this client; 0: never
	cutAt   time.Duration // a proxy ends each request after this time; 0: never
	// failAt is when a node next breaks its connections, 0 for never. Without a leader,
	// a request to another node comes too late then: one must be open there.
	failAt func(node string, now time.Duration) time.Duration

	mu         sync.Mutex
	key, body  string
	open       int
	emptySince time.Duration
}

const electionTimeout = 500 * time.Millisecond

func (q *fakeQueue) acquire(r *fakeRequest) any {
	q.enter(r)
	defer q.leave()
	_, after, _ := strings.Cut(r.body, `"wait":"`)
	text, _, _ := strings.Cut(after, `"`)
	wait, err := time.ParseDuration(text)
	if err != nil || wait > time.Minute {
		q.t.Errorf("wait %q", text)
		return err
	}
	waited := time.NewTimer(wait)
	cut, free := make(<-chan time.Time), make(<-chan time.Time)
	if q.cutAt != 0 {
		cut = time.After(q.cutAt)
	}
	if q.failAt != nil {
		cut = time.After(q.failAt(r.node, r.sentAt) - r.sentAt)
	}
	if q.freeAt != 0 {
		free = time.After(q.freeAt - r.sentAt)
	}
	select {
	case <-free:
		g := grantFor(DefaultTTL)
		g.WaitedMillis = (q.cluster.elapsed() - r.sentAt).Milliseconds()
		return g
	case <-cut:
		return problem(http.StatusGatewayTimeout, "")
	case <-waited.C:
		return refusedHeld
	case <-r.Context().Done():
		return errConnection
	}
}

func (q *fakeQueue) enter(r *fakeRequest) {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := q.cluster.elapsed()
	switch {
	case q.key == "":
		q.key, q.body = r.key, r.body
	case r.key != q.key || r.body != q.body:
		q.t.Errorf("after %v: key %q with %s, want %q with %s", now, r.key, r.body, q.key, q.body)
	case q.open == 0 && (now-q.emptySince > electionTimeout || q.failAt != nil):
		q.t.Errorf("the place was lost after %v", q.emptySince)
	}
	q.open++
}

func (q *fakeQueue) leave() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.open--; q.open == 0 {
		q.emptySince = q.cluster.elapsed()
	}
}

func TestLongWaitKeepsItsPlace(t *testing.T) { testWaitKeepsItsPlace(t, time.Hour) }

// A request keeps its place until the lock is free, with few requests, also behind a proxy that ends each of them.
func testWaitKeepsItsPlace(t *testing.T, free time.Duration) {
	for _, cutAt := range []time.Duration{0, 10 * time.Second, 30 * time.Second, 45 * time.Second} {
		t.Run(fmt.Sprint("cut after ", cutAt), func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
				q := &fakeQueue{t: t, cluster: f, freeAt: free, cutAt: cutAt}
				f.answer = func(r *fakeRequest) any {
					if r.isFor("acquire") {
						return q.acquire(r)
					}
					return errConnection
				}
				l, err := c.Lock(t.Context(), Exclusive("jobs/nightly"))
				if err != nil {
					t.Fatal(err)
				}
				if f.elapsed() != free {
					t.Errorf("granted after %v", f.elapsed())
				}
				every := longestRequestWait(DefaultTTL)/2 - time.Second/2
				if cutAt != 0 {
					every = min(cutAt/2, every) // two are open at any time
				}
				if n, most := len(f.sent("acquire")), int(free/every)+2; n > most {
					t.Errorf("%d requests, want at most %d", n, most)
				}
				// All open requests were answered with the grant, and one lock came of it.
				time.Sleep(20 * time.Second)
				if n := len(c.renewer.heldLocks()); n != 1 {
					t.Errorf("%d locks", n)
				}
				<-l.Context().Done()
			})
		})
	}
}

// A waiting request keeps its place although one node after the other fails.
func TestFailingNodesDoNotCostThePlace(t *testing.T) {
	const free, interval = time.Hour, 20 * time.Second
	tests := map[string]func(node string, now time.Duration) time.Duration{
		"again and again": func(node string, now time.Duration) time.Duration {
			if node == "a" {
				return now.Truncate(interval) + interval
			}
			return (now + interval/2).Truncate(interval) + interval/2
		},
		"soon after each other": func(node string, now time.Duration) time.Duration {
			first := map[string]time.Duration{"a": 3500 * time.Millisecond, "b": 7 * time.Second}[node]
			if now < first {
				return first
			}
			return 2 * free
		},
	}
	for name, failAt := range tests {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
				q := &fakeQueue{t: t, cluster: f, freeAt: free, failAt: failAt}
				f.answer = func(r *fakeRequest) any {
					if r.isFor("acquire") {
						return q.acquire(r)
					}
					return struct{}{}
				}
				l, err := c.Lock(t.Context(), Exclusive("jobs/nightly"))
				if err != nil {
					t.Fatal(err)
				}
				if err := l.Unlock(); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// A bounded wait ends with a certain refusal, which names the holders, when the time is
// over. So no search for a late grant follows.
func TestBoundedWaitEndsWithRefusal(t *testing.T) {
	for _, total := range []time.Duration{
		time.Millisecond, time.Second, 5 * time.Second, 7 * time.Second, 10 * time.Second, 24 * time.Second, 30 * time.Second,
		45 * time.Second, 70 * time.Second, 75 * time.Second, 90 * time.Second, 95 * time.Second, 3 * time.Minute, time.Hour,
	} {
		for _, byDeadline := range []bool{false, true} {
			t.Run(fmt.Sprint(total, byDeadline), func(t *testing.T) {
				inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
					q := &fakeQueue{t: t, cluster: f}
					f.answer = func(r *fakeRequest) any { return q.acquire(r) }
					ctx, least := t.Context(), total
					if byDeadline {
						var cancel context.CancelFunc
						ctx, cancel = context.WithTimeout(ctx, total)
						defer cancel()
						least -= min(total/5, deadlineMargin)
					} else {
						c.MaxWait = total
					}
					_, err := c.Lock(ctx, Exclusive("jobs/nightly"))
					refusal, ok := errors.AsType[*Error](err)
					if !errors.Is(err, ErrHeld) || !ok || len(refusal.Holders) != 1 {
						t.Fatal(err)
					}
					if took := f.elapsed(); took < least-2*time.Millisecond || took > total {
						t.Errorf("took %v", took)
					}
					c.cleanups.Wait()
					if q.body != f.all()[len(f.all())-1].body {
						t.Error("a request followed the refusal")
					}
				})
			})
		}
	}
}

// The node that is asked first hangs. The lock is free, and another node grants it.
func TestHangingNode(t *testing.T) {
	for name, lock := range map[string]func(*Client, context.Context, ...Want) (*Lock, error){"Lock": (*Client).Lock, "TryLock": (*Client).TryLock} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
				f.answer = func(r *fakeRequest) any {
					if r.node == "a" {
						return hang()
					}
					return grantFor(DefaultTTL)
				}
				if _, err := lock(c, t.Context(), Exclusive("jobs/nightly")); err != nil {
					t.Fatal(err)
				}
				if f.elapsed() > 4*time.Second {
					t.Errorf("took %v", f.elapsed())
				}
			})
		})
	}
}

// Without any node, TryLock gives up soon, and Lock when its context ends.
func TestNoNodeAnswers(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		f.answer = func(*fakeRequest) any { return errConnection }
		if _, err := c.TryLock(t.Context(), Exclusive("jobs/nightly")); !errors.Is(err, errConnection) || f.elapsed() != noAnswerTimeout {
			t.Errorf("after %v: %v", f.elapsed(), err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		if _, err := c.Lock(ctx, Exclusive("jobs/nightly")); !errors.Is(err, errConnection) || !errors.Is(err, context.DeadlineExceeded) {
			t.Error(err)
		}
		if n := len(f.sent("acquire")); n > 5000 {
			t.Errorf("%d requests in an hour", n)
		}
	})
}

// Close waits only for locks that a node may have granted.
func TestCloseAfterNoNodeWasReached(t *testing.T) {
	refused := &net.OpError{Op: "dial", Err: errConnection}
	for name, tt := range map[string]struct {
		firstAnswer func(r *fakeRequest) any
		cleanup     time.Duration
	}{
		"never connected":            {func(*fakeRequest) any { return refused }, 0},
		"the first connection broke": {func(*fakeRequest) any { return errConnection }, cleanupTimeout},
		"the HTTP client repeated a request after its connection broke": {func(r *fakeRequest) any {
			httptrace.ContextClientTrace(r.Context()).GotConn(httptrace.GotConnInfo{Reused: true})
			return refused
		}, cleanupTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
				f.answer = func(r *fakeRequest) any {
					if r == f.sent("acquire")[0] {
						return tt.firstAnswer(r)
					}
					return refused
				}
				if _, err := c.TryLock(t.Context(), Exclusive("jobs/nightly")); !errors.Is(err, errConnection) {
					t.Error(err)
				}
				gaveUpAt := f.elapsed()
				if err := c.Close(); err != nil || f.elapsed()-gaveUpAt != tt.cleanup {
					t.Errorf("%v after %v, want %v", err, f.elapsed()-gaveUpAt, tt.cleanup)
				}
			})
		})
	}
}

func TestWarningNamesLateGrants(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		var warnings []string
		c.ObserveWarning = func(text string) { warnings = append(warnings, text) }
		f.answer = func(r *fakeRequest) any {
			if r.isFor("acquire") && c.clock() < 2*outageDelay {
				return grantFor(0)
			}
			return grantFor(DefaultTTL)
		}
		if _, err := c.Lock(t.Context(), Exclusive("jobs/nightly")); err != nil {
			t.Fatal(err)
		}
		if len(warnings) == 0 || !strings.HasSuffix(warnings[0], errTooLate.Error()) {
			t.Errorf("warned %q", warnings)
		}
	})
}

// The lease of a late grant keeps running, so the retry must not wait for the backoff of earlier failures.
func TestLateGrantIsRetriedImmediately(t *testing.T) {
	for took, wantsPause := range map[time.Duration]bool{200 * time.Millisecond: false, time.Millisecond: true} {
		inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
			f.answer = func(r *fakeRequest) any {
				if r != f.sent("acquire")[0] {
					return grantFor(DefaultTTL)
				}
				time.Sleep(took)
				return grantFor(time.Millisecond)
			}
			if _, err := c.Lock(t.Context(), Exclusive("jobs/nightly")); err != nil {
				t.Fatal(err)
			}
			if pause := f.sent("acquire")[1].sentAt - took; (pause > 0) != wantsPause {
				t.Errorf("paused for %v after a request of %v", pause, took)
			}
		})
	}
}

// A grant whose answer comes after the lease has expired does not count. The client asks
// again, and then under a new key, as the old one stands for the lost grant.
func TestLateGrantAnswer(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		f.ignoresContext = true
		f.answer = func(r *fakeRequest) any {
			switch first := f.sent("acquire")[0]; {
			case !r.isFor("acquire"):
				return errConnection
			case r == first:
				time.Sleep(40 * time.Second)
				return grantFor(DefaultTTL)
			case r.key == first.key:
				time.Sleep(38 * time.Second) // until after the first one
				return problem(http.StatusNotFound, api.LeaseNotFound)
			}
			return grantFor(DefaultTTL)
		}
		l, err := c.Lock(t.Context(), Exclusive("jobs/nightly"))
		if err != nil {
			t.Fatal(err)
		}
		if sent := f.sent("acquire"); l.validUntil != sent[len(sent)-1].sentAt+29300*time.Millisecond {
			t.Errorf("valid until %v", l.validUntil)
		}
	})
}

// Refusals that no repetition can change are returned at once.
func TestRefusals(t *testing.T) {
	for _, refusal := range []*api.Problem{
		problem(http.StatusBadRequest, "invalid_request"), problem(http.StatusConflict, "mode_conflict"),
		problem(http.StatusTooManyRequests, "quota_exceeded"), problem(http.StatusNotFound, ""), problem(http.StatusNotImplemented, "not_implemented"),
	} {
		t.Run(fmt.Sprint(refusal.Status, refusal.Code), func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
				f.answer = func(*fakeRequest) any { return refusal }
				_, err := c.Lock(t.Context(), Exclusive("jobs/nightly"))
				if e, ok := errors.AsType[*Error](err); !ok || e.Code != refusal.Code || e.Status != refusal.Status || len(f.all()) != 1 {
					t.Errorf("%d requests: %v", len(f.all()), err)
				}
			})
		})
	}
}

// A node that gets too many requests has not looked whether the key has a grant: the client
// asks again, as late as the node says.
func TestTooManyRequests(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		tooMany := problem(http.StatusTooManyRequests, api.QuotaExceeded)
		tooMany.Quota, tooMany.RetryAfterMillis = api.CallerRate, 400
		f.answer = func(*fakeRequest) any {
			if len(f.all()) < 3 {
				return tooMany
			}
			return grantFor(DefaultTTL)
		}
		if _, err := c.Lock(t.Context(), Exclusive("jobs/nightly")); err != nil || len(f.all()) != 3 || f.elapsed() < 400*time.Millisecond {
			t.Errorf("%d requests in %v: %v", len(f.all()), f.elapsed(), err)
		}
	})
}

// One node hangs for the whole wait. The refusals of the other one say who has the lock.
func TestBoundedWaitWithHangingNode(t *testing.T) {
	for _, total := range []time.Duration{10 * time.Second, time.Minute, 10 * time.Minute} {
		t.Run(fmt.Sprint(total), func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
				q := &fakeQueue{t: t, cluster: f}
				f.answer = func(r *fakeRequest) any {
					if r.node == "a" {
						return hang()
					}
					if r.isWithdrawal() {
						return noContent{}
					}
					return q.acquire(r)
				}
				c.MaxWait = total
				_, err := c.Lock(t.Context(), Exclusive("jobs/nightly"))
				if took := f.elapsed(); !errors.Is(err, ErrHeld) || took < total-time.Second || took > total+noAnswerTimeout {
					t.Errorf("after %v: %v", took, err)
				}
			})
		})
	}
}
