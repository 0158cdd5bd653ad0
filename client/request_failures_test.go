package client

import (
	"context"
	"errors"
	"strings"
	"testing"
)

func failDifferently(r *fakeRequest) any {
	if r.node == "a" {
		return errors.New("x509: unknown authority")
	}
	return errConnection
}

func requireBothFailures(t *testing.T, err error) {
	t.Helper()
	for _, want := range []string{"a: x509: unknown authority", "b: connection refused"} {
		if err == nil || strings.Count(err.Error(), want) != 1 {
			t.Errorf("%v, want %q once", err, want)
		}
	}
}

func TestFailedLockNamesTheFailureOfEachNode(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		f.answer = failDifferently
		_, err := c.TryLock(t.Context(), Exclusive("jobs/x"))
		requireBothFailures(t, err)
	})
}

func TestLostLockNamesTheFailureOfEachNode(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		f.answer = func(r *fakeRequest) any {
			if r.isFor("acquire") {
				return grantFor(c.ttl())
			}
			return failDifferently(r)
		}
		l, err := c.TryLock(t.Context(), Exclusive("jobs/x"))
		if err != nil {
			t.Fatal(err)
		}
		<-l.Context().Done()
		requireBothFailures(t, context.Cause(l.Context()))
	})
}
