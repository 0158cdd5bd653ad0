package client

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"lockd/api"
)

// An older node refuses ?lock=. Behind a proxy that merges slashes, its response is about another lock.
func TestLockNameAtAnOlderNode(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		var sent []string
		name := api.LockName{Namespace: "jobs", Lock: "/a"}
		state := State{LockName: name}
		f.answer = func(r *fakeRequest) any {
			sent = append(sent, r.URL.RequestURI())
			if r.URL.Query().Has("lock") {
				return problem(http.StatusBadRequest, "invalid")
			}
			return state
		}
		r := Request{Lock: name, Path: "?index=3"}
		want := []string{"/v1/namespaces/jobs/locks/-?lock=%2Fa&index=3", "/v1/namespaces/jobs/locks/%2Fa?index=3"}
		if err := c.Do(t.Context(), r, nil); err != nil || !slices.Equal(sent, want) {
			t.Errorf("%q: %v", sent, err)
		}
		state.Lock = "a"
		if err := c.Do(t.Context(), r, nil); err == nil || !strings.Contains(err.Error(), "proxy") {
			t.Errorf("the response about another lock: %v", err)
		}
	})
}

// An older node checks the caller's rules for the placeholder before it looks at the query. A refusal of the lock
// itself is final: behind a proxy, the name in the path could reach another lock.
func TestForbiddenPlaceholderAtAnOlderNode(t *testing.T) {
	for needs, wantRequests := range map[string]int{"read:jobs/-": 2, "read:jobs/a/b": 1, "read:jobs/a:jobs/-": 1} {
		inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
			f.answer = func(*fakeRequest) any {
				return &api.Problem{Status: http.StatusForbidden, Code: "forbidden", Needs: needs}
			}
			err := c.Do(t.Context(), Request{Lock: api.LockName{Namespace: "jobs", Lock: "a/b"}}, nil)
			if codeOf(err) != "forbidden" || len(f.all()) != wantRequests {
				t.Errorf("%s: %d requests, want %d: %v", needs, len(f.all()), wantRequests, err)
			}
		})
	}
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
