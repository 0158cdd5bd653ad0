package client

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"lockd/api"
)

func TestRunJobReportsHowItEnded(t *testing.T) {
	errOwn := errors.New("password=hunter2")
	type run struct {
		ctx    context.Context
		cancel func()
		client *Client
	}
	for name, test := range map[string]struct {
		job       func(run) error
		err       error
		panicked  any
		reason    string // "" for a success
		keepsHold bool
	}{
		"success": {job: func(run) error { return nil }, keepsHold: true},
		"error":   {job: func(run) error { return errOwn }, err: errOwn, reason: "*errors.errorString"},
		"panic":   {job: func(run) error { panic(errOwn) }, panicked: errOwn, reason: "panicked"},
		"Goexit":  {job: func(run) error { runtime.Goexit(); return nil }, reason: "ended its goroutine"},
		"nil after a cancellation": {
			job: func(r run) error { r.cancel(); return nil },
			err: context.Canceled, reason: "cancelled", keepsHold: true,
		},
		"panic after a cancellation": {
			job:      func(r run) error { r.cancel(); panic(errOwn) },
			panicked: errOwn, reason: "cancelled", keepsHold: true,
		},
		"stops for Close": {
			job: func(r run) error { go r.client.Close(); <-r.ctx.Done(); return r.ctx.Err() },
			err: ErrClosed, reason: "cancelled", keepsHold: true,
		},
		"outlasts Close": {
			job: func(r run) error { return r.client.Close() },
			err: ErrClosed, reason: "cancelled", keepsHold: true,
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
				f.answer = func(*fakeRequest) any { return grantFor(time.Hour) }
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				ended := make(chan any)
				go func() {
					defer func() { ended <- recover() }()
					job := func(ctx context.Context, _ uint64) error { return test.job(run{ctx, cancel, c}) }
					ran, err := c.RunJob(ctx, JobOptions{Hold: time.Hour, Retryable: true}, "jobs/a", job)
					if !ran || !errors.Is(err, test.err) {
						t.Errorf("got %v, %v; want true, %v", ran, err, test.err)
					}
				}()
				if got := <-ended; got != test.panicked {
					t.Errorf("the panic is %v, want %v", got, test.panicked)
				}
				releases := f.sent("release")
				if len(releases) != 1 {
					t.Fatalf("%d releases, want 1", len(releases))
				}
				body := releases[0].body
				var got report
				if err := json.Unmarshal([]byte(body), &got); err != nil || !got.isSet() {
					t.Fatalf("the release %s has no report: %v", body, err)
				}
				if got.isSuccess() != (test.reason == "") || !strings.Contains(got.Reason, test.reason) {
					t.Errorf("the release is %s, want the reason %q", body, test.reason)
				}
				if strings.Contains(body, "hunter2") || strings.Contains(body, "lock_delay") != test.keepsHold {
					t.Errorf("the release is %s, want no secret, and a lock-delay: %v", body, test.keepsHold)
				}
			})
		})
	}
}

func mustNotRun(t *testing.T) func(context.Context, uint64) error {
	return func(context.Context, uint64) error {
		t.Error("the job ran")
		return nil
	}
}

func TestRunJobRefusesBadArguments(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		for want, o := range map[string]JobOptions{
			"positive Hold": {}, "Hold of 25h": {Hold: 25 * time.Hour}, "MaxOutage": {Hold: time.Hour, MaxOutage: -1},
		} {
			ran, err := c.RunJob(t.Context(), o, "jobs/a", mustNotRun(t))
			if ran || err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%+v: got %v, %v; want an error with %q", o, ran, err, want)
			}
		}
		if ran, err := c.RunJob(t.Context(), JobOptions{Hold: time.Hour}, "jobs/a", nil); ran || err == nil {
			t.Errorf("without a function: got %v, %v", ran, err)
		}
		if sent := f.all(); len(sent) > 0 {
			t.Errorf("%d requests were sent", len(sent))
		}
	})
}

func TestConcurrentJobsAreNotBatched(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		c.Hold, f.takesBatches = time.Hour, true
		f.answer = func(r *fakeRequest) any {
			if r.URL.Path == batchPath {
				t.Errorf("a batch was sent: %s", r.body)
			}
			time.Sleep(time.Millisecond) // so that the calls overlap
			return &api.Problem{Status: http.StatusConflict, Code: api.LockHeld, Job: &api.JobVerdict{Harmless: true}}
		}
		var jobs sync.WaitGroup
		for _, name := range []string{"jobs/a", "jobs/b", "jobs/c"} {
			jobs.Go(func() {
				if ran, err := c.RunJob(t.Context(), JobOptions{}, name, mustNotRun(t)); ran || err != nil {
					t.Errorf("%s: got %v, %v", name, ran, err)
				}
			})
		}
		jobs.Wait()
	})
}

// Without a verdict, nothing shows that the other run is alive.
func TestRunJobFailsIfAProxyDropsTheHeader(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		f.answer = func(*fakeRequest) any { return refusedHeld }
		ran, err := c.RunJob(t.Context(), JobOptions{Hold: time.Hour}, "jobs/a", mustNotRun(t))
		if ran || !errors.Is(err, ErrJobBlocked) || !strings.Contains(err.Error(), "Lockd-Job") {
			t.Errorf("got %v, %v; want ErrJobBlocked with the name of the header", ran, err)
		}
	})
}

func TestRunJobStopsWaitingAtClose(t *testing.T) {
	for _, hangingMethod := range []string{http.MethodPost, http.MethodGet} { // the acquire, or the recheck
		inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
			pending := &api.JobVerdict{LockName: api.LockName{Namespace: "jobs", Lock: "a"}, Recheck: "hold=1h"}
			f.answer = func(r *fakeRequest) any {
				if r.Method == hangingMethod {
					return hang()
				}
				return &api.Problem{Status: http.StatusConflict, Code: api.LockHeld, Job: pending}
			}
			c.Hold = time.Hour
			time.AfterFunc(time.Second, func() { c.Close() })
			ran, err := c.RunJob(t.Context(), JobOptions{}, "jobs/a", mustNotRun(t))
			if ran || !errors.Is(err, ErrClosed) {
				t.Errorf("%s: got %v, %v; want ErrClosed", hangingMethod, ran, err)
			}
		})
	}
}

func TestOverdueAfterLeavesTheClientsMetadataAlone(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		c.Metadata = map[string]string{"team": "billing"}
		f.answer = func(*fakeRequest) any { return grantFor(time.Hour) }
		o := JobOptions{Hold: time.Hour, OverdueAfter: 26 * time.Hour}
		if _, err := c.RunJob(t.Context(), o, "jobs/a", func(context.Context, uint64) error { return nil }); err != nil {
			t.Fatal(err)
		}
		if body := f.sent("acquire")[0].body; !strings.Contains(body, `{"overdue_after":"26h","team":"billing"}`) {
			t.Errorf("the request is %s, want the limit beside the Client's metadata", body)
		}
		if len(c.Metadata) != 1 {
			t.Errorf("the Client's metadata is now %v, so all of its locks would be monitored jobs", c.Metadata)
		}
	})
}

// After its hold, a job's lock stays taken for the rest of its promise, and not just for its TTL.
func TestUnconfirmedReleaseOfAJobNamesItsPromise(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		const hold = 10 * time.Minute
		f.answer = func(r *fakeRequest) any {
			switch {
			case r.isFor("acquire"):
				return grantFor(hold)
			case r.isFor("release"):
				return hang()
			case strings.Contains(r.body, "leases"):
				return renewAll(r, c.ttl())
			case strings.Contains(r.body, hold.String()):
				return &api.KeepaliveResult{Validity: grantFor(hold).Validity}
			}
			return &api.KeepaliveResult{Validity: grantFor(c.ttl()).Validity}
		}
		l, err := c.TryLockWith(t.Context(), Options{ForJob: true, Hold: hold}, Exclusive("jobs/nightly"))
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(hold + time.Minute)
		if err := l.Unlock(); err == nil || !strings.Contains(err.Error(), "wait for up to 10m0s") {
			t.Error(err)
		}
	})
}
