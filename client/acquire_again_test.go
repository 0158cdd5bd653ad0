package client

import (
	"errors"
	"strings"
	"testing"
	"time"
)

// Neither a batch nor a multi-lock has the field, so they would turn a repeat into a plain acquire.
func TestAgainGoesToTheRouteOfItsLock(t *testing.T) {
	for _, name := range []string{"jobs/nightly", "jobs/a/../b"} {
		inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
			f.takesBatches = true
			f.answer = func(r *fakeRequest) any {
				isOwnRoute := strings.HasPrefix(r.URL.Path, "/v1/namespaces/jobs/locks/") && r.isFor("acquire")
				if !isOwnRoute || !strings.Contains(r.body, `"again":true`) {
					t.Errorf("%s is sent to %s with %s", name, r.URL, r.body)
				}
				return refusedHeld
			}
			if _, err := c.TryLockWith(t.Context(), Options{Again: true}, Exclusive(name)); !errors.Is(err, ErrHeld) {
				t.Errorf("%s: got %v", name, err)
			}
		})
	}
}

func TestAgainIsRefusedWhereItWouldBeDropped(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		f.answer = func(r *fakeRequest) any {
			t.Errorf("%s is sent with %s", r.URL, r.body)
			return grantFor(time.Hour)
		}
		again := Options{Again: true}
		_, withTwoLocks := c.TryLockWith(t.Context(), again, Exclusive("a"), Exclusive("b"))
		_, withAWait := c.LockWith(t.Context(), again, Exclusive("a"))
		for _, err := range []error{withTwoLocks, withAWait} {
			if err == nil || !strings.Contains(err.Error(), "Options.Again") {
				t.Errorf("got %v", err)
			}
		}
	})
}
