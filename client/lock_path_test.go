package client

import (
	"net/http"
	"slices"
	"strings"
	"testing"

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
