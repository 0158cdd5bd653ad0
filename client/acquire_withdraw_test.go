package client

import (
	"context"
	"errors"
	"net/http"
	"testing"
	"time"

	"lockd/api"
)

// cancelWait lets a wait hang for a second, cancels it and closes the client. answer gets all other requests.
func cancelWait(t *testing.T, c *Client, f *fakeCluster, wants []Want, answer func(*fakeRequest) any) {
	t.Helper()
	f.answer = func(r *fakeRequest) any {
		if r.sentAt == 0 {
			return hang()
		}
		return answer(r)
	}
	ctx, cancel := context.WithCancel(t.Context())
	time.AfterFunc(time.Second, cancel)
	if _, err := c.Lock(ctx, wants...); !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
}

func TestCancelledWaitIsWithdrawnImmediately(t *testing.T) {
	for name, wants := range map[string][]Want{
		"one lock":          {Exclusive("jobs/nightly")},
		"multi-lock":        {Exclusive("jobs/nightly"), Shared("data/x")},
		"name in the query": {{Name: "jobs/a/b", Mode: ModePermit, Permits: 1, Limit: 2, Resize: true}},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
				cancelWait(t, c, f, wants, func(*fakeRequest) any { return noContent{} })
				if len(f.all()) != 2 || f.elapsed() != time.Second {
					t.Fatalf("%d requests in %v, want the acquire and its withdrawal", len(f.all()), f.elapsed())
				}
				acquire, withdrawal := f.all()[0], f.all()[1]
				isSameLock := withdrawal.URL.Path == acquire.URL.Path &&
					withdrawal.URL.Query().Get("lock") == acquire.URL.Query().Get("lock")
				isSameRequest := withdrawal.key == acquire.key && withdrawal.body == acquire.body
				if !withdrawal.isWithdrawal() || !isSameLock || !isSameRequest {
					t.Errorf("%s %s does not withdraw %s %s", withdrawal.URL, withdrawal.body, acquire.URL, acquire.body)
				}
			})
		})
	}
}

func TestWithdrawalIsRetriedAtAnotherNode(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		cancelWait(t, c, f, []Want{Exclusive("jobs/nightly")}, func(r *fakeRequest) any {
			if r.node == "a" {
				return problem(http.StatusGatewayTimeout, api.OutcomeUnknown)
			}
			return noContent{}
		})
		if last := f.all()[len(f.all())-1]; len(f.all()) != 3 || !last.isWithdrawal() || last.node != "b" {
			t.Errorf("%d requests, the last one to %s", len(f.all()), last.URL)
		}
	})
}

// A proxy that drops the query turns the withdrawal into a retry of the acquire.
func TestGrantToAWithdrawalIsReleased(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		cancelWait(t, c, f, []Want{Exclusive("jobs/nightly")}, func(*fakeRequest) any { return grantFor(time.Minute) })
		if released := f.sent("release"); len(released) != 1 {
			t.Errorf("%d releases", len(released))
		}
	})
}

func TestWithdrawalOfAHoldEndsWithItsKeyOrClose(t *testing.T) {
	for _, life := range []time.Duration{time.Minute, time.Hour} {
		inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
			f.answer = func(*fakeRequest) any { return problem(http.StatusGatewayTimeout, api.OutcomeUnknown) }
			if _, err := c.TryLockWith(t.Context(), Options{Hold: time.Hour}, Exclusive("jobs/a")); err == nil {
				t.Fatal("the lock was granted")
			}
			failedAt := f.elapsed()
			time.Sleep(life)
			if err := c.Close(); err != nil || f.elapsed() != failedAt+life {
				t.Errorf("Close returns %v after %v", err, f.elapsed()-failedAt-life)
			}
			time.Sleep(time.Hour)
			got, want := f.all()[len(f.all())-1].sentAt-failedAt, min(life, keyLifetime)
			if (got - want).Abs() > cleanupTimeout {
				t.Errorf("the last withdrawal was sent after %v, want about %v", got, want)
			}
		})
	}
}
