package client

import (
	"testing"
	"time"
)

// Whichever request meets a frozen node, it costs one hedgeDelay, and the next call avoids that node.
func TestFrozenNodeCostsOneSecond(t *testing.T) {
	for _, action := range []string{"acquire", "release"} {
		for _, maxWait := range []time.Duration{noWait, 3 * time.Second, 10 * time.Second, 0} {
			inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
				c.MaxWait = maxWait
				f.answer = func(r *fakeRequest) any {
					if r.node == "a" && (r.isFor(action) || r.sentAt > 0) {
						return hang()
					}
					return grantFor(DefaultTTL)
				}
				cycle(t, c, "a/x")
				cycle(t, c, "a/x")
				if f.elapsed() != hedgeDelay {
					t.Errorf("with a frozen %s and a wait of %v, two pairs took %v", action, maxWait, f.elapsed())
				}
			})
		}
	}
}

// The first node needs longer than hedgeDelay, and the other one cannot renew at all.
func TestSlowRenewalIsNotCancelledByAFailure(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		f.answer = func(r *fakeRequest) any {
			switch {
			case !r.isFor("keepalive"):
				return grantFor(DefaultTTL)
			case r.node == "b":
				return map[string]any{"results": []any{map[string]string{"code": "unavailable"}}}
			}
			time.Sleep(2 * hedgeDelay)
			return renewAll(r, DefaultTTL)
		}
		l := take(t, c, "a/x")
		time.Sleep(10 * DefaultTTL)
		if err := l.Unlock(); err != nil {
			t.Error(err)
		}
	})
}
