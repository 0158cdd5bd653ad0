package client

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"lockd/api"
)

// hangAt has one node apply its batches and never respond.
func (f *batchCluster) hangAt(node string) {
	f.onBatch = func(r *fakeRequest, b *api.BatchRequest) any {
		response := f.apply(r, b)
		if r.node == node {
			return hang()
		}
		return response
	}
}

func TestBatchInDoubtIsSentAgain(t *testing.T) {
	for name, lose := range map[string]func(*api.BatchRequest) any{
		"connection":      func(*api.BatchRequest) any { return errConnection },
		"hang":            func(*api.BatchRequest) any { return hang() },
		"proxy":           func(*api.BatchRequest) any { return problem(http.StatusBadGateway, "") },
		"outcome_unknown": func(b *api.BatchRequest) any { return failAll(b, api.OutcomeUnknown) },
	} {
		t.Run(name, func(t *testing.T) {
			withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
				f.onBatch = func(r *fakeRequest, b *api.BatchRequest) any {
					switch len(f.sent("batch")) {
					case 1:
						f.apply(r, b)
						return lose(b)
					case 2: // says nothing about the first send
						return problem(http.StatusServiceUnavailable, api.Unavailable)
					case 3:
						return failAll(b, api.Unavailable)
					}
					return f.apply(r, b)
				}
				l := take(t, c, "a/x")
				f.wantRequests("batch@a batch@b batch@a batch@b")
				if err := l.Unlock(); err != nil || l.Token() != 1 {
					t.Errorf("got %v with the token %d", err, l.Token())
				}
				f.wantRequests("batch@b batch@a batch@b batch@a")
				f.wantAllFree()
			})
		})
	}
}

func TestValidityOfAReplayedGrant(t *testing.T) {
	for _, remaining := range []time.Duration{0, 5 * time.Second} {
		withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
			f.onBatch = func(r *fakeRequest, b *api.BatchRequest) any {
				response := f.apply(r, b)
				if r.node == "a" {
					return hang()
				}
				response.Results[0].ExpiresInMillis = remaining.Milliseconds()
				time.Sleep(time.Second)
				return response
			}
			l := take(t, c, "a/x")
			want := f.sent("batch")[1].sentAt + reliableFor(remaining)
			if remaining == 0 { // not reported
				want = reliableFor(DefaultTTL)
			}
			if got := f.elapsed() + l.Remaining(); got != want {
				t.Errorf("with %v remaining, the lock is valid until %v, want %v", remaining, got, want)
			}
		})
	}
}

func TestLateGrantOfABatchIsReleased(t *testing.T) {
	withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
		f.onBatch = func(r *fakeRequest, b *api.BatchRequest) any {
			response := f.apply(r, b)
			response.Results[0].ExpiresInMillis = 50
			return response
		}
		if l := take(t, c, "a/x"); l.Token() != 2 {
			t.Errorf("got the token %d, want that of a second grant", l.Token())
		}
		f.wantRequests("batch@a batch@a acquire@a")
	})
}

func TestLeaderlessGroupDelaysNoOther(t *testing.T) {
	const electedAt = 4 * time.Second
	withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
		cycle(t, c, "a/x")
		cycle(t, c, "b/x")
		f.onBatch = func(r *fakeRequest, b *api.BatchRequest) any {
			if groupOf(b.Operations[0].Namespace) == 1 && f.elapsed() < electedAt {
				time.Sleep(1500 * time.Millisecond)
				return failAll(b, api.Unavailable)
			}
			return f.apply(r, b)
		}
		var running sync.WaitGroup
		for i := range 20 {
			running.Go(func() { cycle(t, c, fmt.Sprint("a/", i)) })
			running.Go(func() { cycle(t, c, fmt.Sprint("a-new/", i)) })
		}
		time.Sleep(time.Second)
		cycle(t, c, "b/x")
		cycle(t, c, "b-new/x")
		if f.elapsed() != time.Second || len(f.sent("acquire")) > 0 {
			t.Errorf("another group has waited until %v, or was not batched", f.elapsed())
		}
		running.Wait()
		if n := len(f.sent("acquire")); n > 0 || f.elapsed() > electedAt+leaderSearchTime+maxRetryPause {
			t.Errorf("the queued calls have taken %v, and %d of them the ordinary route", f.elapsed(), n)
		}
	})
}

func TestHungNodeDelaysQueuedCallsOnce(t *testing.T) {
	withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
		f.hangAt("a")
		var running sync.WaitGroup
		for i := range 10 {
			running.Go(func() { cycle(t, c, fmt.Sprint("a/", i)) })
			time.Sleep(time.Millisecond)
		}
		time.Sleep(time.Second)
		c.nodes.noteFailure(c.clock(), "http://a", true) // as by a keepalive
		before := f.elapsed()
		if cycle(t, c, "a/later"); f.elapsed() != before {
			t.Errorf("a call has waited behind a node that is known to hang")
		}
		if running.Wait(); f.elapsed() > hedgeDelay+2*minRetryPause {
			t.Errorf("the calls took %v", f.elapsed())
		}
		f.wantAllFree()
	})
}

func TestDeadlineAtAHungNodeMovesTheBatch(t *testing.T) {
	withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
		f.hangAt("a")
		const timeout = hedgeDelay / 2 // later, a second node would grant the lock
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		if _, err := c.Lock(ctx, Exclusive("a/x")); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatal(err)
		}
		cycle(t, c, "a/y")
		if err := c.Close(); err != nil || f.elapsed() > timeout+minRetryPause {
			t.Errorf("got %v after %v", err, f.elapsed())
		}
		f.wantAllFree()
	})
}

func TestSilentHintCostsABatchOneSecond(t *testing.T) {
	withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
		f.leader, f.clusterOf = "hint", func(string) string { return "one" }
		take(t, c, "a/x")
		time.Sleep(time.Second) // for the probe
		f.hangAt("hint")
		if cycle(t, c, "a/y"); f.elapsed() != time.Second+hintTimeout {
			t.Errorf("done after %v", f.elapsed())
		}
		f.wantRequests("batch@a batch@hint batch@a batch@a")
	})
}

func TestCallsGiveUpWhileABatchIsInDoubt(t *testing.T) {
	withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
		l := take(t, c, "a/x")
		f.onBatch = func(*fakeRequest, *api.BatchRequest) any { return errConnection }
		err := l.Unlock()
		if !errors.Is(err, errConnection) || errors.Is(err, ErrLost) || f.elapsed() != unlockTimeout {
			t.Errorf("Unlock returned %v after %v", err, f.elapsed())
		}
		_, err = c.TryLock(t.Context(), Exclusive("b/x"))
		namesNodes := strings.Contains(fmt.Sprint(err), "a: conn") && strings.Contains(fmt.Sprint(err), "b: conn")
		if !errors.Is(err, errNoAnswer) || !namesNodes || f.elapsed() != unlockTimeout+noAnswerTimeout {
			t.Errorf("TryLock returned %v after %v", err, f.elapsed())
		}
		if err := c.Close(); err != nil {
			t.Error(err)
		}
		sent := len(f.batches())
		if time.Sleep(time.Hour); len(f.batches()) != sent {
			t.Errorf("batches were sent after Close")
		}
	})
}

// Covers R31.
func TestLaneIsAbandonedAfterAMinute(t *testing.T) {
	withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
		f.onBatch = func(*fakeRequest, *api.BatchRequest) any { return errConnection }
		cycle(t, c, "a/x")
		sent := f.sent("batch")
		if last := sent[len(sent)-1].sentAt; last >= laneTimeout || last < laneTimeout-maxRetryPause {
			t.Errorf("the last send was at %v", last)
		}
		time.Sleep(refusedBatchPause)
		f.onBatch = nil
		cycle(t, c, "a/x")
		if batches := f.batches(); batches[len(sent)].Lane == batches[0].Lane {
			t.Errorf("the lane was used again")
		}
	})
}

func TestRefusalAfterDoubt(t *testing.T) {
	hangOrRefuse := func(f *batchCluster) {
		f.onBatch = func(r *fakeRequest, b *api.BatchRequest) any {
			if r.node == "b" {
				return problem(http.StatusNotFound, "")
			}
			if b.Operations[0].Op == api.BatchRelease {
				f.apply(r, b)
			}
			return hang()
		}
	}
	t.Run("an acquire does not wait for the hung node", func(t *testing.T) {
		withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
			hangOrRefuse(f)
			if cycle(t, c, "a/x"); f.elapsed() > callTimeout+minRetryPause {
				t.Errorf("done after %v", f.elapsed())
			}
		})
	})
	t.Run("a release does not take its own effect for a loss", func(t *testing.T) {
		withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
			l := take(t, c, "a/x")
			hangOrRefuse(f)
			if err := l.Unlock(); !errors.Is(err, errReleaseInDoubt) || errors.Is(err, ErrLost) {
				t.Errorf("got %v", err)
			}
		})
	})
}

func TestForeignResponseToABatchGrantsNothing(t *testing.T) {
	for _, response := range []any{"text", struct{}{}, &api.BatchResults{Results: make([]api.BatchResult, 1)}} {
		withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
			f.onBatch = func(*fakeRequest, *api.BatchRequest) any { return response }
			if l := take(t, c, "a/x"); l.Lease() != "lease1" || len(f.sent("acquire")) != 1 {
				t.Errorf("after %v, got the lease %q", response, l.Lease())
			}
		})
	}
}

// Callers compete for a few locks, and some give up, while batches are lost, refused and copied. A caller that has a
// Lock must be the holder, its Unlock must succeed, and no grant may be left behind.
func TestBatchesUnderRandomFaults(t *testing.T) {
	for seed := range uint64(20) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
				var running, copies sync.WaitGroup
				f.injectRandomFaults(rand.New(rand.NewPCG(seed, 0)), &copies)
				for i := range uint64(12) {
					running.Go(func() { lockAtRandom(t, c, f, rand.New(rand.NewPCG(seed, i+1))) })
				}
				running.Wait()
				if err := c.Close(); err != nil {
					t.Error(err)
				}
				copies.Wait()
				f.wantAllFree()
			})
		})
	}
}

// injectRandomFaults lets only the first two sends of a batch fail, so that cleanups never run out of time.
func (f *batchCluster) injectRandomFaults(random *rand.Rand, copies *sync.WaitGroup) {
	var mu sync.Mutex
	sends := map[string]int{}
	f.onBatch = func(r *fakeRequest, b *api.BatchRequest) any {
		mu.Lock()
		fault, delay := random.IntN(16), time.Duration(random.IntN(5000))*time.Microsecond
		sends[r.body]++
		mayFail := sends[r.body] <= 2
		mu.Unlock()
		time.Sleep(delay)
		switch {
		case !mayFail:
		case fault == 0:
			f.apply(r, b)
			return errConnection
		case fault == 1:
			copies.Go(func() {
				time.Sleep(100 * delay)
				f.apply(r, b)
			})
			return problem(http.StatusGatewayTimeout, "")
		case fault == 2:
			response := f.apply(r, b)
			response.Results[0] = failAll(b, api.OutcomeUnknown).Results[0]
			return response
		case fault == 3:
			return failAll(b, api.Unavailable)
		}
		return f.apply(r, b)
	}
}

func lockAtRandom(t *testing.T, c *Client, f *batchCluster, random *rand.Rand) {
	for range 20 {
		time.Sleep(time.Duration(random.IntN(3)) * 300 * time.Millisecond)
		lock := fmt.Sprintf("%c%d/%d", 'a'+random.IntN(2), random.IntN(2), random.IntN(10))
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Duration(random.ExpFloat64()*float64(30*time.Millisecond)), cancel)
		l, err := c.TryLock(ctx, Exclusive(lock))
		if err != nil {
			if !errors.Is(err, ErrHeld) && !errors.Is(err, context.Canceled) {
				t.Errorf("TryLock: %v", err)
			}
			continue
		}
		time.Sleep(time.Duration(random.IntN(10)) * time.Millisecond)
		if holder := f.tokenOf(lock); holder != l.Token() {
			t.Errorf("%s: got the token %d, but the holder has %d", lock, l.Token(), holder)
		}
		if err := l.Unlock(); err != nil {
			t.Errorf("Unlock: %v", err)
		}
	}
}
