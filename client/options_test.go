package client

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"lockd/api"
)

func TestLocksWithDifferentTTLsAreRenewedAtTheirOwnPace(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		f.answer = func(r *fakeRequest) any {
			ttl := time.Hour
			if strings.Contains(r.body, "3s") {
				ttl = 3 * time.Second
			}
			if r.isFor("keepalive") {
				return renewAll(r, ttl)
			}
			grant := grantFor(ttl)
			grant.Lease = ttl.String()
			return grant
		}
		for _, ttl := range []time.Duration{time.Hour, 3 * time.Second} {
			l, err := c.LockWith(t.Context(), Options{TTL: ttl}, Exclusive("jobs/"+ttl.String()))
			if err != nil {
				t.Fatal(err)
			}
			defer func() {
				if err := l.Unlock(); err != nil {
					t.Error(err)
				}
			}()
		}
		time.Sleep(30 * time.Minute)
		renewals := 0
		for _, r := range f.sent("keepalive") {
			renewals += strings.Count(r.body, "1h")
		}
		if renewals != 1 {
			t.Errorf("the lock with a TTL of an hour was renewed %d times", renewals)
		}
	})
}

func TestLeadPausesIfItsFunctionKeepsReturning(t *testing.T) {
	for term, wantWarnings := range map[time.Duration]int{0: 1, time.Second: 0} {
		inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
			f.answer = func(*fakeRequest) any { return grantFor(DefaultTTL) }
			terms, warnings := 0, 0
			c.ObserveWarning = func(string) { warnings++ }
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			err := c.Lead(ctx, "jobs/leader", func(context.Context, uint64) error {
				if terms++; terms > 100 {
					return errors.New("it spins")
				}
				time.Sleep(term)
				return nil
			})
			if !errors.Is(err, context.DeadlineExceeded) || terms < 60 || warnings != wantWarnings {
				t.Errorf("terms of %v: got %v after %d terms and %d warnings", term, err, terms, warnings)
			}
		})
	}
}

func TestCutOffLeaderIsToldToStopEarly(t *testing.T) {
	margins := map[time.Duration]time.Duration{6 * time.Second: time.Second, time.Minute: 5 * time.Second}
	for ttl, margin := range margins {
		inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
			f.answer = func(r *fakeRequest) any {
				if r.isFor("acquire") {
					return grantFor(ttl)
				}
				return errors.New("no route")
			}
			ctx, cancel := context.WithCancel(t.Context())
			var term time.Duration
			err := c.LeadWith(ctx, Options{TTL: ttl}, "jobs/leader", func(ctx context.Context, _ uint64) error {
				<-ctx.Done()
				term = f.elapsed()
				cancel()
				return nil
			})
			if want := reliableFor(ttl) - margin; term != want || !errors.Is(err, context.Canceled) {
				t.Errorf("with a TTL of %v, the term lasts %v and ends with %v, want %v", ttl, term, err, want)
			}
		})
	}
}

func TestLeadDoesNotChangeTheCallersMetadata(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		f.answer = func(*fakeRequest) any { return grantFor(DefaultTTL) }
		c.Metadata = map[string]string{"zone": "a"}
		done := errors.New("done")
		err := c.Lead(t.Context(), "jobs/leader", func(context.Context, uint64) error { return done })
		body := f.sent("acquire")[0].body
		isMarked := strings.Contains(body, `"election":"true"`) && strings.Contains(body, `"zone":"a"`)
		if !errors.Is(err, done) || !isMarked || len(c.Metadata) != 1 {
			t.Errorf("%v; sent %s; the client's metadata is %v", err, body, c.Metadata)
		}
	})
}

func TestOutageWarning(t *testing.T) {
	for name, tt := range map[string]struct {
		answer func(r *fakeRequest) any
		warns  bool
	}{
		"no node is up":  {func(*fakeRequest) any { return errConnection }, true},
		"all nodes hang": {func(*fakeRequest) any { return hang() }, true},
		"one node is down": {func(r *fakeRequest) any {
			if r.node == "b" {
				return errConnection
			}
			time.Sleep(longestRequestWait(DefaultTTL))
			return refusedHeld
		}, false},
		"one node hangs": {func(r *fakeRequest) any {
			if r.node == "b" {
				return hang()
			}
			time.Sleep(longestRequestWait(DefaultTTL))
			return refusedHeld
		}, false},
		"a proxy ends each request": {func(*fakeRequest) any {
			time.Sleep(30 * time.Second)
			return &api.Problem{Status: 504}
		}, false},
	} {
		inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
			f.answer = tt.answer
			warnings := make(chan string, 1000)
			c.ObserveWarning = func(text string) { warnings <- text }
			waitInCrowd(t, c, 3, func(int) Want { return Exclusive("jobs/x") })
			const duration = 10 * time.Minute
			time.Sleep(duration)
			if n := len(warnings); tt.warns != (n > 0) || n > int(duration/outageInterval) {
				t.Errorf("%s: %d warnings", name, n)
			}
		})
	}
}

func TestShuffleAddrs(t *testing.T) {
	for value, want := range map[string]int{"": 1, "0": 1, "1": 3} {
		t.Setenv("LOCKD_SHUFFLE_ADDRS", value)
		firstNodes := make(map[string]bool)
		for range 200 {
			c := New("10.0.0.1:1", "10.0.0.2:1", "10.0.0.3:1")
			c.awaitFirstNode(t.Context())
			firstNodes[c.nodes.choose(0, "", nil)] = true
		}
		if len(firstNodes) != want || !firstNodes["http://10.0.0.1:1"] {
			t.Errorf("with %q, clients begin at %v", value, firstNodes)
		}
	}
}

func TestUnusableHoldIsRefused(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		for _, hold := range []time.Duration{-1, 3600, 25 * time.Hour} {
			_, err := c.TryLockWith(t.Context(), Options{Hold: hold}, Exclusive("jobs/x"))
			if err == nil || !strings.Contains(err.Error(), "Hold of "+hold.String()) {
				t.Errorf("got %v for %v", err, hold)
			}
		}
	})
}
