package client

import (
	"strings"
	"testing"
	"time"

	"lockd/api"
)

// A proxy that drops the query leaves the placeholder as the lock's name.
func TestResponseAboutAnotherLockIsRefused(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		name := api.LockName{Namespace: "jobs", Lock: "/a"}
		state := State{LockName: name}
		f.answer = func(*fakeRequest) any { return state }
		r := Request{Lock: name, Path: "?index=3"}
		if err := c.Do(t.Context(), r, nil); err != nil {
			t.Error(err)
		}
		if sent := f.all()[0].URL.RequestURI(); sent != "/v1/namespaces/jobs/locks/-?lock=%2Fa&index=3" {
			t.Errorf("the request went to %s", sent)
		}
		state.Lock = "-"
		if err := c.Do(t.Context(), r, nil); err == nil || !strings.Contains(err.Error(), "proxy") {
			t.Errorf("the response about another lock: %v", err)
		}
	})
}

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
