package lockdtest_test

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"path"
	"strings"
	"testing"
	"time"

	"lockd/client"
	"lockd/client/lockdtest"
)

// The proxy serves the node under a sub-path, and decodes and cleans paths as nginx does.
func TestNamesSurviveADecodingProxy(t *testing.T) {
	node := lockdtest.Start(t)
	proxy := httptest.NewServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		u := r.Out.URL
		u.Scheme, u.Host, u.Path, u.RawPath = "http", node.Addr(), path.Clean(strings.TrimPrefix(u.Path, "/lockd")), ""
	}})
	defer proxy.Close()
	for _, lock := range []string{"a/b", "/c", "d/../e", "50% +?#", "-"} {
		name := "jobs/" + lock
		c := client.New(proxy.URL + "/lockd/")
		defer c.Close()
		take := func() *client.Lock {
			l, err := c.TryLock(t.Context(), client.Exclusive(name))
			if err != nil {
				t.Fatal(err)
			}
			return l
		}
		l := take()
		_, err := node.Client().TryLock(t.Context(), client.Exclusive(name))
		if refusal, ok := errors.AsType[*client.Error](err); !ok || len(refusal.Holders) != 1 {
			t.Errorf("%s: another client gets %v", name, err)
		}
		for state, err := range c.Watch(t.Context(), name) {
			if err != nil || state.Lock != lock || state.Held && state.Holders[0].Token != l.Token() {
				t.Fatalf("%s with token %d: %+v, %v", name, l.Token(), state, err)
			}
			if !state.Held {
				break
			}
			if err := l.Unlock(); err != nil {
				t.Fatal(err)
			}
		}

		l = take()
		parsed, _ := client.ParseName(name) // TryLock has accepted it
		body := map[string]string{"reason": "test", "lock_delay": "0s"}
		force := client.Request{Method: http.MethodPost, Lock: parsed, Path: "/force-release", Body: body}
		if err := c.Do(t.Context(), force, nil); err != nil {
			t.Fatal(err)
		}
		if err := l.Unlock(); !errors.Is(err, client.ErrLost) {
			t.Errorf("%s: the release of a lock that was taken away: %v", name, err)
		}

		c = client.New(proxy.URL + "/lockd")
		c.Hold = time.Minute // the release has a lock-delay
		if err := take().Unlock(); err != nil {
			t.Error(err)
		}
	}
}
