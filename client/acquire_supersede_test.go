package client

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"lockd/api"
)

var (
	newestDeploy      = Want{Name: "deploys/eu/production", Supersede: true}
	refusedSuperseded = &api.Problem{
		Status: http.StatusConflict, Code: api.Superseded, SupersededBy: &api.Successor{LeaseID: "1", Owner: "bob"},
	}
)

// supersedeWith lets Lock wait for newestDeploy, and returns its error and its acquires. They must all be one request.
func supersedeWith(
	t *testing.T, c *Client, f *fakeCluster, answer func(r *fakeRequest, wait time.Duration) any,
) ([]*fakeRequest, error) {
	t.Helper()
	f.takesBatches = true
	f.answer = func(r *fakeRequest) any {
		if r.isWithdrawal() {
			return noContent{}
		}
		if r.isFor("release") {
			return struct{}{}
		}
		var body api.AcquireRequest
		err := json.Unmarshal([]byte(r.body), &body)
		wait, waitErr := time.ParseDuration(body.Wait)
		if err != nil || waitErr != nil || !body.Supersede || strings.Contains(r.URL.Path, "multilock") {
			t.Errorf("%s %s does not supersede", r.URL, r.body)
			return problem(http.StatusForbidden, "forbidden")
		}
		return answer(r, wait)
	}
	_, err := c.Lock(t.Context(), newestDeploy)
	returnedAt := f.elapsed()
	if err := c.Close(); err != nil {
		t.Error(err)
	}
	var acquires []*fakeRequest
	for _, r := range f.sent("acquire") {
		if r.isWithdrawal() {
			continue
		}
		acquires = append(acquires, r)
		if r.key != acquires[0].key || r.body != acquires[0].body || r.sentAt > returnedAt {
			t.Errorf("sent %s %s at %v, after %s %s", r.key, r.body, r.sentAt, acquires[0].key, acquires[0].body)
		}
	}
	return acquires, err
}

func TestSupersededIsFinal(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		acquires, err := supersedeWith(t, c, f, func(r *fakeRequest, _ time.Duration) any {
			if r.sentAt == 0 {
				return errConnection
			}
			return refusedSuperseded
		})
		isOnlySuperseded := errors.Is(err, ErrSuperseded) && !errors.Is(err, ErrHeld)
		if !isOnlySuperseded || !strings.HasSuffix(err.Error(), `superseded by "bob"`) || len(acquires) != 2 {
			t.Errorf("got %v after %d acquires", err, len(acquires))
		}
	})
}

func TestSupersedingCallEndsWithItsGrant(t *testing.T) {
	for _, code := range []api.ProblemCode{api.NotHolder, api.LeaseNotFound} {
		inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
			_, err := supersedeWith(t, c, f, func(r *fakeRequest, _ time.Duration) any {
				switch {
				case r.sentAt == 0:
					return grantFor(0)
				case r.key == f.sent("acquire")[0].key:
					return problem(http.StatusConflict, code)
				}
				return grantFor(time.Minute)
			})
			if !errors.Is(err, ErrLost) {
				t.Errorf("%s: got %v", code, err)
			}
		})
	}
}

func TestSupersedingWaitOutlastsAProxyTimeout(t *testing.T) {
	const proxyTimeout = 15 * time.Second
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		acquires, err := supersedeWith(t, c, f, func(r *fakeRequest, wait time.Duration) any {
			if r.sentAt > time.Hour {
				return grantFor(time.Minute)
			}
			if time.Sleep(min(wait, proxyTimeout)); wait > proxyTimeout {
				return errConnection
			}
			return refusedHeld
		})
		if err != nil {
			t.Fatal(err)
		}
		for i, r := range acquires[1:] {
			if r.sentAt >= acquires[i].sentAt+shortRequestWait {
				t.Fatalf("the place in the queue was lost before %v", r.sentAt)
			}
		}
	})
}

func TestSupersedingKeyIsNotSentOnceItMayBeForgotten(t *testing.T) {
	const cutAt, remembered = 5 * time.Minute, 2 * time.Minute
	for name, fail := range map[string]func() any{
		"broken connections": func() any { return errConnection },
		"silence":            hang,
		"no leader":          func() any { return problem(http.StatusServiceUnavailable, api.Unavailable) },
	} {
		inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
			acquires, err := supersedeWith(t, c, f, func(r *fakeRequest, wait time.Duration) any {
				switch {
				case r.sentAt > cutAt+remembered:
					return grantFor(time.Minute)
				case r.sentAt+wait > cutAt:
					return fail()
				}
				time.Sleep(wait)
				return refusedHeld
			})
			last := acquires[len(acquires)-1].sentAt
			if codeOf(err) != api.OutcomeUnknown || errors.Is(err, ErrHeld) || last < cutAt+time.Minute {
				t.Errorf("%s: got %v, with the last acquire at %v", name, err, last)
			}
		})
	}
}

func TestSupersedingCallWaitsForAClusterThatHasNotSeenIt(t *testing.T) {
	for _, failure := range []any{
		&net.OpError{Op: "dial", Err: errConnection}, problem(http.StatusServiceUnavailable, api.Unavailable),
	} {
		inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
			_, err := supersedeWith(t, c, f, func(r *fakeRequest, _ time.Duration) any {
				if r.sentAt < 10*time.Minute {
					return failure
				}
				return grantFor(time.Minute)
			})
			if err != nil {
				t.Errorf("after %v: %v", failure, err)
			}
		})
	}
}

func TestCallThatIsCancelledBeforeItIsSentSupersedesNothing(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		startBusyCluster(t, f)
		cancelled, cancel := context.WithTimeout(t.Context(), orderingWait/2)
		defer cancel()
		errs := make([]error, 3)
		var running sync.WaitGroup
		for i, o := range []Options{{Owner: "oldest"}, {Owner: "brief", MaxWait: orderingWait / 2}, {Owner: "cancelled"}} {
			ctx := t.Context()
			if o.Owner == "cancelled" {
				ctx = cancelled
			}
			running.Go(func() { _, errs[i] = c.LockWith(ctx, o, newestDeploy) })
			time.Sleep(time.Millisecond)
		}
		running.Wait()
		if !errors.Is(errs[0], ErrSuperseded) || !errors.Is(errs[1], ErrHeld) || f.elapsed() > time.Second {
			t.Errorf("after %v: %v", f.elapsed(), errs)
		}
	})
}
