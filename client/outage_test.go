package client

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"testing"
	"time"

	"lockd/api"
)

// downUntil returns nodes that refuse connections until a time of the test, and then give the response.
func downUntil(f *fakeCluster, end time.Duration, response any) func(*fakeRequest) any {
	return func(*fakeRequest) any {
		if f.elapsed() < end {
			return errConnection
		}
		return response
	}
}

func TestTryWaitsForTheClusterButNotForAHolder(t *testing.T) {
	const maxOutage = 5 * time.Minute
	heldByNamesake := &api.Problem{Status: http.StatusConflict, Code: api.LockHeld, Holders: []api.Holder{{Owner: "me"}}}
	closed := &api.Problem{Status: http.StatusConflict, Code: api.LockHeld, ClosedForMillis: 1000}
	restored := &api.Problem{Status: http.StatusServiceUnavailable, Code: api.Unavailable, RetryAfterMillis: 3600_000}
	for name, tt := range map[string]struct {
		maxOutage, outage time.Duration
		response          any
		code              api.ProblemCode // "" for a grant
		took              time.Duration
	}{
		"free":                      {maxOutage, 4 * time.Minute, grantFor(time.Hour), "", 4 * time.Minute},
		"held":                      {maxOutage, 0, refusedHeld, api.LockHeld, 0},
		"held after an outage":      {maxOutage, 4 * time.Minute, refusedHeld, api.LockHeld, 4 * time.Minute},
		"closed after an outage":    {maxOutage, 4 * time.Minute, closed, api.LockHeld, 4 * time.Minute},
		"the key is remembered":     {maxOutage, time.Minute, heldByNamesake, api.LockHeld, time.Minute},
		"the key may be forgotten":  {maxOutage, 2 * time.Minute, heldByNamesake, api.OutcomeUnknown, 2 * time.Minute},
		"closed for longer":         {maxOutage, 0, restored, api.Unavailable, 0},
		"never less than otherwise": {time.Second, 7 * time.Second, grantFor(time.Hour), "", 7 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
				f.answer = downUntil(f, tt.outage, tt.response)
				o := Options{Owner: "me", Hold: time.Hour, MaxOutage: tt.maxOutage}
				_, err := c.TryLockWith(t.Context(), o, Exclusive("jobs/nightly"))
				if took := f.elapsed(); codeOf(err) != tt.code || (err == nil) != (tt.code == "") ||
					took < tt.took || took > tt.took+maxRetryPause {
					t.Errorf("%v after %v, want the code %q after %v", err, took, tt.code, tt.took)
				}
				for _, r := range f.sent("acquire") {
					if first := f.sent("acquire")[0]; r.key != first.key || r.body != first.body {
						t.Fatalf("a retry has the key %s and the body %s, unlike %+v", r.key, r.body, first)
					}
				}
			})
		})
	}
}

// All hosts may have the same owner. Only a call that may have been granted has a reason to doubt.
func TestRefusalStandsIfNoAttemptHadAnEffect(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		f.answer = func(*fakeRequest) any {
			if f.elapsed() < 4*time.Minute {
				return problem(http.StatusServiceUnavailable, api.Unavailable)
			}
			return refusedHeld
		}
		_, err := c.TryLockWith(t.Context(), Options{Owner: "alice", MaxOutage: time.Hour}, Exclusive("jobs/nightly"))
		if !errors.Is(err, ErrHeld) {
			t.Error(err)
		}
	})
}

func TestTryGivesUpAfterMaxOutage(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		f.answer = downUntil(f, time.Hour, nil)
		_, err := c.TryLockWith(t.Context(), Options{MaxOutage: time.Minute}, Exclusive("jobs/nightly"))
		if !errors.Is(err, errNoAnswer) || f.elapsed() != time.Minute {
			t.Errorf("%v after %v", err, f.elapsed())
		}
	})
}

// lockWithHold acquires a lock with a Hold at the start of the test.
func lockWithHold(t *testing.T, c *Client, f *fakeCluster, hold time.Duration, others ...Want) *Lock {
	t.Helper()
	f.answer = func(*fakeRequest) any { return grantFor(max(hold, DefaultTTL)) }
	l, err := c.TryLockWith(t.Context(), Options{Hold: hold}, append(others, Exclusive("jobs/nightly"))...)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// lastRelease returns the last release, and when it would open the lock.
func lastRelease(t *testing.T, f *fakeCluster) (body releaseBody, opensAt time.Duration) {
	t.Helper()
	releases := f.sent("release")
	last := releases[len(releases)-1]
	if err := json.Unmarshal([]byte(last.body), &body); err != nil {
		t.Fatal(err)
	}
	if body.LockDelay == "" {
		return body, last.sentAt
	}
	delay, err := time.ParseDuration(body.LockDelay)
	if err != nil {
		t.Fatal(err)
	}
	return body, last.sentAt + delay
}

func TestOutageDoesNotLengthenAHold(t *testing.T) {
	for name, tt := range map[string]struct {
		hold, outage time.Duration
		response     any
	}{
		"a short outage":           {time.Hour, 5 * time.Second, struct{}{}},
		"a long outage":            {time.Hour, 4 * time.Minute, struct{}{}},
		"the hold ends first":      {time.Minute, 4 * time.Minute, struct{}{}},
		"a response that was lost": {time.Hour, time.Minute, problem(http.StatusUnprocessableEntity, api.IdempotencyMismatch)},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
				l := lockWithHold(t, c, f, tt.hold)
				f.answer = func(r *fakeRequest) any {
					if r.isFor("keepalive") { // the outage begins just after the check
						return struct{}{}
					}
					if first := f.sent("release")[0]; r.key != first.key {
						t.Errorf("the key %s became %s", first.key, r.key)
					}
					return downUntil(f, tt.outage, tt.response)(r)
				}
				if err := l.UnlockWith(t.Context(), UnlockOptions{ExitStatus: new(0), MaxOutage: 5 * time.Minute}); err != nil {
					t.Fatal(err)
				}
				body, opensAt := lastRelease(t, f)
				if want := max(tt.hold, f.elapsed()); opensAt < want || opensAt > want+time.Second || !body.isSuccess() {
					t.Errorf("%+v opens the lock after %v, want a success and %v", body, opensAt, want)
				}
			})
		})
	}
}

func TestReleaseGivesUp(t *testing.T) {
	const never = time.Hour
	for name, tt := range map[string]struct{ cancelAfter, outage, took time.Duration }{
		"after MaxOutage":                    {never, never, time.Minute},
		"when it is cancelled":               {30 * time.Second, never, 30*time.Second + unlockTimeout},
		"no sooner than Unlock":              {0, never, lossCheckTimeout + unlockTimeout},
		"if the lease has expired meanwhile": {never, 40 * time.Second, 40 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
				l := lockWithHold(t, c, f, 0)
				f.answer = downUntil(f, tt.outage, problem(http.StatusNotFound, api.LeaseNotFound))
				ctx, cancel := context.WithTimeout(t.Context(), tt.cancelAfter)
				defer cancel()
				// The work has ended under the lock, so none of these is a loss.
				err := l.UnlockWith(ctx, UnlockOptions{MaxOutage: time.Minute})
				if took := f.elapsed(); err == nil || errors.Is(err, ErrLost) || took < tt.took || took > tt.took+maxRetryPause {
					t.Errorf("%v after %v, want no confirmation after %v", err, took, tt.took)
				}
			})
		})
	}
}

// A frozen node, or a leader that has lost its majority, applies a request minutes after it was sent.
func TestNoReleaseIsSentIntoAnOutage(t *testing.T) {
	const outage = 4 * time.Minute
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		l := lockWithHold(t, c, f, time.Hour)
		f.answer = func(*fakeRequest) any {
			time.Sleep(outage - f.elapsed())
			return struct{}{}
		}
		if err := l.UnlockWith(t.Context(), UnlockOptions{MaxOutage: 5 * time.Minute}); err != nil {
			t.Fatal(err)
		}
		if first := f.sent("release")[0]; first.sentAt < outage {
			t.Errorf("a release was sent after %v: %s", first.sentAt, first.body)
		}
	})
}

func TestSuccessAndEndHoldNeedProof(t *testing.T) {
	gone, taken := problem(http.StatusNotFound, api.LeaseNotFound), problem(http.StatusConflict, api.NotHolder)
	for name, tt := range map[string]struct {
		hold, outage time.Duration
		check        any
		want         error
	}{
		"held":                            {time.Hour, 0, struct{}{}, nil},
		"held after an outage":            {time.Hour, time.Minute, struct{}{}, nil},
		"held beyond the deadline":        {40 * time.Second, time.Minute, struct{}{}, nil},
		"one was taken":                   {time.Hour, 0, taken, ErrLost},
		"all were taken before an outage": {time.Hour, time.Minute, gone, ErrLost},
		"no check succeeds":               {time.Hour, time.Hour, nil, errSuccessUnproven},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
				l := lockWithHold(t, c, f, tt.hold, Exclusive("jobs/other"))
				f.answer = func(r *fakeRequest) any {
					if r.isFor("release") {
						return struct{}{}
					}
					return downUntil(f, tt.outage, tt.check)(r)
				}
				err := l.UnlockWith(t.Context(), UnlockOptions{ExitStatus: new(0), EndHold: true, MaxOutage: 5 * time.Minute})
				body, _ := lastRelease(t, f)
				isProven := tt.want == nil
				if !errors.Is(err, tt.want) || body.isSuccess() != isProven || (body.LockDelay == "") != isProven {
					t.Errorf("%v, want %v; status %d, lock-delay %q", err, tt.want, *body.ExitStatus, body.LockDelay)
				}
			})
		})
	}
}

func TestEndHoldOpensTheLockUnlessItWasLost(t *testing.T) {
	for isLost, want := range map[bool]time.Duration{false: 0, true: time.Hour} {
		inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
			l := lockWithHold(t, c, f, time.Hour)
			if isLost {
				c.renewer.mu.Lock()
				c.renewer.lose(l, false, "it was taken away")
				c.renewer.mu.Unlock()
			}
			err := l.UnlockWith(t.Context(), UnlockOptions{EndHold: true})
			if _, opensAt := lastRelease(t, f); opensAt != want || errors.Is(err, ErrLost) != isLost {
				t.Errorf("lost: %v; the lock opens after %v, want %v: %v", isLost, opensAt, want, err)
			}
		})
	}
}
