package client

import (
	"errors"
	"strings"
	"testing"
	"time"

	"lockd/api"
)

func TestOnWaitIsCalledOnceAfterAKnownRefusal(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		const outage = 10 * time.Minute
		f.takesBatches = true
		f.answer = func(r *fakeRequest) any {
			switch {
			case r.sentAt < outage:
				return errConnection
			case strings.Contains(r.body, `"wait":"0s"`):
				return refusedHeld
			}
			return grantFor(DefaultTTL)
		}
		var refusals []string
		options := Options{OnWait: func(refusal *Error) { refusals = append(refusals, refusal.Error()) }}
		if _, err := c.LockWith(t.Context(), options, Exclusive("a/x")); err != nil {
			t.Fatal(err)
		}
		if len(refusals) != 1 || refusals[0] != `held by "alice"` {
			t.Errorf("OnWait got %q", refusals)
		}
		requests := f.all()
		for _, r := range requests[:len(requests)-1] {
			if r.key == "" || r.key != requests[0].key {
				t.Fatalf("the try has changed its key to %q after %v", r.key, r.sentAt)
			}
		}
	})
}

// The last request of a wait hangs, and so does its withdrawal. The holder may be that request.
func TestRefusalAfterAFailedWithdrawalIsAnUnknownOutcome(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		f.answer = func(r *fakeRequest) any {
			switch {
			case r.sentAt < 2*time.Second:
				return errConnection
			case strings.Contains(r.body, `"wait":"0s"`):
				return refusedHeld
			}
			return hang()
		}
		c.MaxWait = 5 * time.Second
		_, err := c.Lock(t.Context(), Exclusive("a/x"))
		if codeOf(err) != api.OutcomeUnknown || errors.Is(err, ErrHeld) {
			t.Errorf("got %v, want an unknown outcome", err)
		}
	})
}
