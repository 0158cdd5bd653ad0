package client

import "testing"

// A program that still has a released Lock must not be told that it may continue its work.
func TestReleasedLockPromisesNothing(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		f.answer = func(*fakeRequest) any { return grantFor(c.ttl()) }
		l, err := c.Lock(t.Context(), Exclusive("jobs/nightly"))
		if err != nil {
			t.Fatal(err)
		}
		if l.Remaining() <= 0 {
			t.Errorf("%v remain of a held lock", l.Remaining())
		}
		if err := l.Unlock(); err != nil {
			t.Fatal(err)
		}
		if l.Remaining() != 0 || l.Context().Err() == nil {
			t.Errorf("after Unlock, %v remain and the context has the error %v", l.Remaining(), l.Context().Err())
		}
	})
}
