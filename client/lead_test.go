package client

import (
	"context"
	"errors"
	"testing"
	"time"
)

// cutOffLeader starts a leader whose keepalives fail, and which gets no second term. Its function returns stopTime
// after its signal. The nodes refuse connections for releases until reachableAt.
func cutOffLeader(t *testing.T, c *Client, f *fakeCluster, stopTime, reachableAt time.Duration) {
	f.answer = func(r *fakeRequest) any {
		switch {
		case r.isWithdrawal():
			return noContent{}
		case r.isFor("acquire") && r.sentAt == 0:
			return grantFor(DefaultTTL)
		case r.isFor("release") && r.sentAt >= reachableAt:
			return struct{}{}
		}
		return errConnection
	}
	c.ObserveWarning = func(string) {}
	go func() {
		err := c.Lead(context.Background(), "jobs/leader", func(ctx context.Context, _ uint64) error {
			<-ctx.Done()
			time.Sleep(stopTime)
			return nil
		})
		if !errors.Is(err, ErrClosed) {
			t.Errorf("Lead ends with %v", err)
		}
	}()
}

func TestLeaderReleasesAfterItsFunctionAndItsMargin(t *testing.T) {
	signalAt := reliableFor(DefaultTTL) - maxStopMargin
	for _, stopTime := range []time.Duration{0, maxStopMargin - time.Second, time.Minute} {
		inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
			cutOffLeader(t, c, f, stopTime, 0)
			time.Sleep(2 * time.Minute)
			releases := f.sent("release")
			if len(releases) != 1 {
				t.Fatalf("a function that stops in %v: %d releases, want 1", stopTime, len(releases))
			}
			if got, want := releases[0].sentAt, signalAt+max(stopTime, maxStopMargin); got != want {
				t.Errorf("a function that stops in %v: the release is sent at %v, want %v", stopTime, got, want)
			}
		})
	}
}

func TestLeaderRetriesItsReleaseAfterTheMargin(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		reachableAt := reliableFor(DefaultTTL) + unlockTimeout/2
		cutOffLeader(t, c, f, 0, reachableAt)
		time.Sleep(time.Minute)
		if releases := f.sent("release"); len(releases) == 0 || releases[len(releases)-1].sentAt < reachableAt {
			t.Errorf("none of %d releases has reached a node", len(releases))
		}
	})
}

func TestCloseDoesNotWaitForTheReleaseAfterAMargin(t *testing.T) {
	marginEndsAt := reliableFor(DefaultTTL)
	for _, closeAt := range []time.Duration{marginEndsAt - time.Second, marginEndsAt + time.Second} {
		inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
			cutOffLeader(t, c, f, 0, time.Hour)
			time.Sleep(closeAt)
			if err := c.Close(); err != nil || f.elapsed() != closeAt {
				t.Errorf("Close at %v returns %v at %v", closeAt, err, f.elapsed())
			}
			time.Sleep(time.Minute)
			for _, r := range f.sent("release") {
				if r.sentAt < marginEndsAt || r.sentAt > closeAt {
					t.Errorf("with Close at %v, a release is sent at %v", closeAt, r.sentAt)
				}
			}
		})
	}
}
