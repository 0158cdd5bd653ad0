package httpapi

import (
	"net/http"
	"net/url"
	"testing"

	"github.com/gorilla/mux"
)

// FuzzLockActionRoutes: the short way to a route has the same result as the router.
func FuzzLockActionRoutes(f *testing.F) {
	for _, path := range []string{
		"a/locks/b/acquire", "a/locks/b%2Fc/release", "a/locks/b%2Facquire", "a%2Flocks/b/acquire", "a/locks/b%20c/verify", "a/locks/%25/force-release",
		"/locks//acquire", "a/locks/b/c/acquire", "a/locks/b/acquire/", "a/locks/b/%61cquire", "a/lock/b/acquire", "a/locks/../acquire", "a/locks/b",
	} {
		f.Add("/v1/namespaces/" + path)
	}
	s := &Server{}
	s.prepareRoutes()
	for path := range s.fixedPostRoutes {
		f.Add(path)
	}
	f.Add("/v1/leases%2Fkeepalive")
	f.Fuzz(func(t *testing.T, path string) {
		u, err := url.ParseRequestURI(path)
		if err != nil {
			return
		}
		r := &http.Request{Method: http.MethodPost, URL: u}
		rt, names := s.matchCommonPost(r)
		if rt == nil {
			return
		}
		var match mux.RouteMatch
		if !s.router.Match(r, &match) || s.routes[match.Route] != rt {
			t.Fatalf("the router does not find %s", rt.path)
		}
		for i, variable := range rt.variables {
			if want, err := url.PathUnescape(match.Vars[variable]); err != nil || names[i] != want {
				t.Errorf("%s is %q, want %q (%v)", variable, names[i], want, err)
			}
		}
	})
}
