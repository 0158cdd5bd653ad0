package client

import (
	"strings"
	"testing"
	"time"
)

// The route for multi-locks has no resize.
func TestResizeOfANameWithASlash(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		f.answer = func(*fakeRequest) any { return grantFor(time.Minute) }
		want := Permit("jobs/a/b", 3)
		want.Resize = true
		if _, err := c.TryLock(t.Context(), want); err != nil {
			t.Fatal(err)
		}
		r := f.sent("acquire")[0]
		uri := r.URL.RequestURI()
		if uri != "/v1/namespaces/jobs/locks/-/acquire?lock=a%2Fb" || !strings.Contains(r.body, `"resize":true`) {
			t.Errorf("%s: %s", uri, r.body)
		}
	})
}
