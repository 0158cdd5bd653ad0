package client

import (
	"context"
	"errors"
	"net/http"
	"testing"
	"time"

	"lockd/api"
)

func closedFor(left time.Duration) *api.Problem {
	p := problem(http.StatusServiceUnavailable, api.Unavailable)
	p.RetryAfterMillis = left.Milliseconds()
	return p
}

func TestLockGivesUpOnAClusterThatStaysClosed(t *testing.T) {
	for _, maxWait := range []time.Duration{noWait, 3 * time.Second, time.Minute} {
		inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
			f.answer = func(*fakeRequest) any { return closedFor(5 * time.Minute) }
			_, err := c.LockWith(t.Context(), Options{MaxWait: maxWait}, Exclusive("jobs/x"))
			if codeOf(err) != api.Unavailable || errors.Is(err, errNoAnswer) {
				t.Errorf("wait %v: %v, want only the node's reason", maxWait, err)
			}
			if err := c.Close(); err != nil {
				t.Error(err)
			}
			if sent := f.sent("acquire"); len(sent) != 2 || sent[0].node == sent[1].node {
				t.Errorf("wait %v: %d requests, want one to each node", maxWait, len(sent))
			}
		})
	}
}

func TestLockOutlastsAClusterThatOpensInTime(t *testing.T) {
	for maxWait, opensAt := range map[time.Duration]time.Duration{
		noWait: 5 * time.Second, time.Minute: 50 * time.Second, 0: 10 * time.Minute,
	} {
		inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
			f.answer = func(r *fakeRequest) any {
				if r.sentAt < opensAt {
					return closedFor(opensAt - r.sentAt)
				}
				return grantFor(c.ttl())
			}
			_, err := c.LockWith(t.Context(), Options{MaxWait: maxWait}, Exclusive("jobs/x"))
			if err != nil {
				t.Errorf("wait %v: %v", maxWait, err)
			}
		})
	}
}

func TestLockDoesNotTrustOneClosedNode(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		f.answer = func(r *fakeRequest) any {
			if r.node == f.sent("acquire")[0].node {
				return closedFor(5 * time.Minute)
			}
			return grantFor(c.ttl())
		}
		if _, err := c.TryLock(t.Context(), Exclusive("jobs/x")); err != nil {
			t.Error(err)
		}
	})
}

func TestLockOnAClosedClusterKeepsTryingAfterAnUnknownOutcome(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		f.answer = func(*fakeRequest) any {
			if len(f.sent("acquire")) == 1 {
				return problem(http.StatusGatewayTimeout, api.OutcomeUnknown)
			}
			return closedFor(5 * time.Minute)
		}
		if _, err := c.TryLock(t.Context(), Exclusive("jobs/x")); !errors.Is(err, errNoAnswer) {
			t.Error(err)
		}
	})
}

func TestLockOnAClosedClusterEndsWithItsContext(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		f.answer = func(*fakeRequest) any { return closedFor(5 * time.Minute) }
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		if _, err := c.Lock(ctx, Exclusive("jobs/x")); !errors.Is(err, context.DeadlineExceeded) {
			t.Error(err)
		}
	})
}
