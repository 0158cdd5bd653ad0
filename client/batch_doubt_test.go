package client

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"lockd/api"
)

// sendOutcome is what becomes of one send of a batch.
type sendOutcome func(f *batchCluster, r *fakeRequest, b *api.BatchRequest) any

func applied(f *batchCluster, r *fakeRequest, b *api.BatchRequest) any { return f.apply(r, b) }

func appliedBut(response any) sendOutcome {
	return func(f *batchCluster, r *fakeRequest, b *api.BatchRequest) any {
		f.apply(r, b)
		return response
	}
}

func notApplied(response any) sendOutcome {
	return func(*batchCluster, *fakeRequest, *api.BatchRequest) any { return response }
}

// retriedWithoutLeader is a proxy that hides an applied send behind its retry.
func retriedWithoutLeader(f *batchCluster, r *fakeRequest, b *api.BatchRequest) any {
	f.apply(r, b)
	return failAll(b, api.Unavailable)
}

var (
	noLeader = problem(http.StatusServiceUnavailable, api.Unavailable)
	noRoute  = problem(http.StatusNotFound, "")
	overRate = &api.Problem{Status: http.StatusTooManyRequests, Code: api.QuotaExceeded, Quota: api.CallerRate}

	overProxyRate = problem(http.StatusTooManyRequests, "")
)

// scriptSends gives the next sends of batches their outcomes. The last one repeats.
func (f *batchCluster) scriptSends(outcomes ...sendOutcome) {
	var sends atomic.Int64
	f.onBatch = func(r *fakeRequest, b *api.BatchRequest) any {
		return outcomes[min(int(sends.Add(1)), len(outcomes))-1](f, r, b)
	}
}

// withWaits is withBatches with ordinary acquires that wait, and refusals that name the holder. That is the client,
// unless its lease is "rival".
func withWaits(t *testing.T, test func(t *testing.T, c *Client, f *batchCluster)) {
	t.Helper()
	withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
		f.answer = func(r *fakeRequest) any {
			response := f.respond(r)
			if response != refusedHeld {
				return response
			}
			var options api.AcquireOptions
			f.decode(r, &options)
			wait, err := time.ParseDuration(options.Wait)
			if err != nil {
				return err
			}
			for response == refusedHeld && f.elapsed() < r.sentAt+wait && r.Context().Err() == nil {
				time.Sleep(10 * time.Millisecond)
				response = f.respond(r)
			}
			if response != refusedHeld {
				return response
			}
			return f.refusalOf(r, c.Owner)
		}
		test(t, c, f)
	})
}

func (f *batchCluster) refusalOf(r *fakeRequest, owner string) *api.Problem {
	f.stateMu.Lock()
	defer f.stateMu.Unlock()
	refusal := problem(http.StatusConflict, api.LockHeld)
	for name, holder := range f.holders {
		if r.URL.Path != name.Path()+"/acquire" {
			continue
		}
		if holder.Lease == "rival" {
			owner = "rival"
		}
		refusal.Holders = []api.Holder{{Owner: owner, Token: holder.Token}}
	}
	return refusal
}

func forLockAndTryLock(t *testing.T, test func(t *testing.T, f *batchCluster, acquire func() (*Lock, error))) {
	for name, method := range map[string]func(*Client, context.Context, ...Want) (*Lock, error){
		"Lock": (*Client).Lock, "TryLock": (*Client).TryLock,
	} {
		t.Run(name, func(t *testing.T) {
			withWaits(t, func(t *testing.T, c *Client, f *batchCluster) {
				c.MaxWait = 20 * time.Second
				test(t, f, func() (*Lock, error) { return method(c, t.Context(), Exclusive("a/x")) })
			})
		})
	}
}

func TestOwnGrantDoesNotBlockACall(t *testing.T) {
	for name, sends := range map[string][]sendOutcome{
		"hidden by an unavailable operation": {retriedWithoutLeader, applied},
		"hidden by an unavailable node":      {appliedBut(noLeader), applied},
		"hidden by a node's quota":           {appliedBut(overRate), applied},
		"hidden by a proxy's rate limit":     {appliedBut(overProxyRate), applied},
		"hidden, and replays fail":           {retriedWithoutLeader, notApplied(noRoute), retriedWithoutLeader, applied},
		"lost, and the retry is refused":     {appliedBut(errConnection), notApplied(noRoute), applied},
	} {
		t.Run(name, func(t *testing.T) {
			forLockAndTryLock(t, func(t *testing.T, f *batchCluster, acquire func() (*Lock, error)) {
				f.scriptSends(sends...)
				l, err := acquire()
				if err != nil || l.Token() != f.tokenOf("a/x") {
					t.Errorf("got %v, and the holder %d", err, f.tokenOf("a/x"))
					return
				}
				if err := l.Unlock(); err != nil {
					t.Error(err)
				}
				f.wantAllFree()
			})
		})
	}
}

// Covers R31.
func TestOwnGrantIsNoRefusal(t *testing.T) {
	for name, sends := range map[string][]sendOutcome{
		"lost, and all retries are refused": {appliedBut(errConnection), notApplied(noRoute)},
		"hidden, and replays are refused":   {retriedWithoutLeader, notApplied(noRoute)},
		"hidden throughout":                 {retriedWithoutLeader},
		"its release is lost":               {retriedWithoutLeader, applied, notApplied(errConnection)},
	} {
		t.Run(name, func(t *testing.T) {
			forLockAndTryLock(t, func(t *testing.T, f *batchCluster, acquire func() (*Lock, error)) {
				respond := f.answer
				f.answer = func(r *fakeRequest) any {
					if r.isFor("release") {
						return errConnection
					}
					return respond(r)
				}
				f.scriptSends(sends...)
				if _, err := acquire(); codeOf(err) != api.OutcomeUnknown || errors.Is(err, ErrHeld) {
					t.Errorf("got %v, want an unknown outcome", err)
				}
			})
		})
	}
}

func TestGrantOfAnAbandonedLaneIsNoRefusal(t *testing.T) {
	withWaits(t, func(t *testing.T, c *Client, f *batchCluster) {
		c.MaxWait = 2 * laneTimeout
		f.scriptSends(appliedBut(errConnection))
		if _, err := c.Lock(t.Context(), Exclusive("a/x")); codeOf(err) != api.OutcomeUnknown {
			t.Errorf("got %v, want an unknown outcome", err)
		}
	})
}

// An outage outlasts the lane, and hides that the batch is applied.
func TestLockDoesNotWaitBehindItsOwnGrantAfterALongOutage(t *testing.T) {
	for name, failure := range map[string]any{"no response": errConnection, "no leader": noLeader} {
		t.Run(name, func(t *testing.T) {
			withWaits(t, func(t *testing.T, c *Client, f *batchCluster) {
				const outage = 5 * laneTimeout
				f.scriptSends(appliedBut(failure), applied)
				respond := f.answer
				f.answer = func(r *fakeRequest) any {
					if f.elapsed() < outage && len(f.all()) > 1 {
						return failure
					}
					return respond(r)
				}
				c.TTL, c.MaxWait = time.Hour, outage+time.Minute
				if l, err := c.Lock(t.Context(), Exclusive("a/x")); err != nil || l.Token() != f.tokenOf("a/x") {
					t.Errorf("got %v, and the holder %d", err, f.tokenOf("a/x"))
				}
			})
		})
	}
}

// The cluster may have forgotten the lane, and then refuses the copy because of the original.
func TestReplayOfAnOldBatchProvesNothing(t *testing.T) {
	withWaits(t, func(t *testing.T, c *Client, f *batchCluster) {
		respond := f.answer
		f.answer = func(r *fakeRequest) any {
			if r.isFor("acquire") && f.elapsed() < laneTimeout {
				return noLeader
			}
			return respond(r)
		}
		c.MaxWait = 2 * laneTimeout
		f.scriptSends(retriedWithoutLeader, func(_ *batchCluster, _ *fakeRequest, b *api.BatchRequest) any {
			return failAll(b, api.LockHeld)
		})
		if _, err := c.Lock(t.Context(), Exclusive("a/x")); codeOf(err) != api.OutcomeUnknown {
			t.Errorf("got %v, want an unknown outcome", err)
		}
	})
}

// A second effect of an acquire whose caller has its result would be a grant that nobody releases.
func TestOldBatchWithAResultIsNotReplayed(t *testing.T) {
	withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
		acquire := api.BatchOperation{Op: api.BatchAcquire}
		sent := &batch{
			queue: &batchQueue{}, lane: &lane{}, firstSentAt: c.clock(),
			calls: []*batchCall{{operation: acquire, hasResult: true}, {operation: acquire}},
		}
		time.Sleep(laneTimeout)
		if c.undoBatch(sent) || len(f.all()) > 0 {
			t.Errorf("the undo has succeeded, or sent %d requests", len(f.all()))
		}
	})
}

// A shared lock is granted again, so no refusal reveals the first grant.
func TestHiddenSharedGrantIsReleased(t *testing.T) {
	withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
		f.scriptSends(retriedWithoutLeader, applied)
		respond := f.answer
		f.answer = func(r *fakeRequest) any {
			if r.isFor("acquire") {
				return grantFor(DefaultTTL)
			}
			return respond(r)
		}
		if _, err := c.Lock(t.Context(), Shared("a/x")); err != nil {
			t.Fatal(err)
		}
		time.Sleep(cleanupTimeout)
		f.wantAllFree() // the fake knows only the batch's grant
	})
}

func TestRefusalInDoubtStandsIfTheHolderIsAnother(t *testing.T) {
	for _, tc := range []struct {
		holder    string
		wantSends int
	}{{"rival", 1}, {"this client", 1}, {"a process with the same owner", 2}} {
		t.Run(tc.holder, func(t *testing.T) {
			forLockAndTryLock(t, func(t *testing.T, f *batchCluster, acquire func() (*Lock, error)) {
				if tc.holder != "this client" {
					f.give("a/x", tc.holder)
				} else if _, err := acquire(); err != nil {
					t.Fatal(err)
				}
				before := len(f.batches())
				f.scriptSends(notApplied(noLeader), applied)
				_, err := acquire()
				if sends := len(f.batches()) - before; !errors.Is(err, ErrHeld) || sends != tc.wantSends {
					t.Errorf("got %v after %d sends, want ErrHeld after %d", err, sends, tc.wantSends)
				}
			})
		})
	}
}

// S1: a replay also returns the grants that other callers of the batch are using (R31).
func TestReplayReleasesOnlyUnusedGrants(t *testing.T) {
	withWaits(t, func(t *testing.T, c *Client, f *batchCluster) {
		var isHidden atomic.Bool
		f.onBatch = func(r *fakeRequest, b *api.BatchRequest) any {
			time.Sleep(time.Millisecond)
			response := f.apply(r, b)
			if len(b.Operations) > 1 && !isHidden.Swap(true) {
				response.Results[0] = failAll(b, api.Unavailable).Results[0]
			}
			return response
		}
		var running sync.WaitGroup
		for i := range 6 {
			running.Go(func() {
				lock := fmt.Sprint("a/", i)
				l, err := c.TryLock(t.Context(), Exclusive(lock))
				if time.Sleep(time.Second); err != nil || l.Token() != f.tokenOf(lock) {
					t.Errorf("%s: got %v, and the holder %d", lock, err, f.tokenOf(lock))
				}
			})
			synctest.Wait()
		}
		if running.Wait(); !isHidden.Load() {
			t.Error("no batch had several operations")
		}
	})
}

func TestReleaseHiddenByAQuotaIsNoLoss(t *testing.T) {
	for name, refusal := range map[string]*api.Problem{"of a node": overRate, "of a proxy": overProxyRate} {
		t.Run(name, func(t *testing.T) {
			withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
				l := take(t, c, "a/x")
				f.scriptSends(appliedBut(refusal), applied)
				if err := l.Unlock(); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// S1: the process stands still after the sender has got the response, and before the caller runs.
func TestGrantThatExpiresBeforeItsCallerRunsIsNotUsed(t *testing.T) {
	withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
		var hasResponse, hasPaused atomic.Bool
		c.ObserveCall = func(Call) { hasResponse.Store(true) }
		c.clock = func() time.Duration {
			if hasResponse.Load() && hasPaused.Swap(true) {
				return f.elapsed() + DefaultTTL
			}
			return f.elapsed()
		}
		l, err := c.Lock(t.Context(), Exclusive("a/x"))
		if err != nil {
			t.Fatal(err)
		}
		if l.Token() != 2 || l.Remaining() <= 0 {
			t.Errorf("got the token %d for %v, want a second grant", l.Token(), l.Remaining())
		}
	})
}

// Each caller has a lock of its own, so any refusal is its own grant. Full batches overlap, and swap their lanes.
func TestFullBatchesUnderRandomFaults(t *testing.T) {
	for seed := range uint64(4) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			withWaits(t, func(t *testing.T, c *Client, f *batchCluster) {
				var running, copies sync.WaitGroup
				f.injectRandomFaults(rand.New(rand.NewPCG(seed, 0)), &copies)
				withFaults := f.onBatch
				var sends atomic.Uint64
				f.onBatch = func(r *fakeRequest, b *api.BatchRequest) any {
					if sends.Add(1) == 3+3*seed {
						return retriedWithoutLeader(f, r, b)
					}
					return withFaults(r, b)
				}
				for i := range (maxSenders + 1) * api.MaxBatchOperations {
					running.Go(func() {
						for round := range 2 {
							lock := fmt.Sprint("a/", i, "-", round)
							l, err := c.TryLock(t.Context(), Exclusive(lock))
							if err != nil || l.Token() != f.tokenOf(lock) {
								t.Errorf("%s: got %v, and the holder %d", lock, err, f.tokenOf(lock))
							} else if err := l.Unlock(); err != nil {
								t.Error(err)
							}
							time.Sleep(2 * failedBatchPause)
						}
					})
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
