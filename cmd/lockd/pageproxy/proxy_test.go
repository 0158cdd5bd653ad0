package pageproxy

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
)

const accessToken = "an-access-token"

// Besides a status, a fake node can have these behaviors.
const (
	unreachable = -1
	diesHalfway = -2
)

// fakeCluster has the nodes a, b and c. Their pages name the node, and quote the Authorization header.
type fakeCluster struct {
	*Proxy
	statuses map[string]int // by node; 200 if absent
	requests []*http.Request
}

func newFakeCluster(statuses map[string]int) *fakeCluster {
	c := &fakeCluster{statuses: statuses}
	c.Proxy = New(Config{
		Nodes: []*url.URL{{Scheme: "https", Host: "a"}, {Scheme: "https", Host: "b"}, {Scheme: "https", Host: "c"}},
		Authorize: func(r *http.Request) error {
			r.Header.Set("Authorization", "Bearer "+accessToken)
			return nil
		},
		Send: c.send,
	})
	return c
}

func (c *fakeCluster) send(r *http.Request) (*http.Response, error) {
	c.requests = append(c.requests, r)
	response := &http.Response{
		StatusCode: http.StatusOK,
		Header:     http.Header{"Content-Security-Policy": {"default-src 'none'"}, "Set-Cookie": {"a=b"}},
		Body:       io.NopCloser(strings.NewReader("page of " + r.URL.Host + ", " + r.Header.Get("Authorization"))),
	}
	switch status := c.statuses[r.URL.Host]; {
	case r.Context().Err() != nil:
		return nil, r.Context().Err()
	case status == unreachable:
		return nil, errors.New("connection refused")
	case status == diesHalfway:
		response.Body = io.NopCloser(io.MultiReader(response.Body, iotest.ErrReader(io.ErrUnexpectedEOF)))
	case status != 0:
		response.StatusCode = status
	}
	return response, nil
}

// takeAsked returns the nodes that have got a request since the last call.
func (c *fakeCluster) takeAsked() (nodes string) {
	for _, r := range c.requests {
		nodes += r.URL.Host
	}
	c.requests = nil
	return nodes
}

// newRequest returns a browser's request. SECRET in the target stands for the secret.
func (c *fakeCluster) newRequest(method, target string) *http.Request {
	r := httptest.NewRequest(method, strings.ReplaceAll(target, "SECRET", c.secret), strings.NewReader("reason=stuck"))
	r.Host = "127.0.0.1:7777"
	return r
}

// serve also checks what holds for every response.
func (c *fakeCluster) serve(t *testing.T, r *http.Request) *httptest.ResponseRecorder {
	t.Helper()
	w := httptest.NewRecorder()
	c.ServeHTTP(w, r)
	if body := w.Body.String(); strings.Contains(body, c.secret) || strings.Contains(body, accessToken) {
		t.Errorf("the response has a secret: %s", body)
	}
	h := w.Header()
	if h.Get("Referrer-Policy") != "same-origin" || h.Get("Cache-Control") != "no-store" || h["Set-Cookie"] != nil {
		t.Errorf("the response has the headers %v", h)
	}
	return w
}

func TestOnlyPagesUnderTheSecretAreForwarded(t *testing.T) {
	for target, want := range map[string]string{ // "": refused
		"/SECRET/ui/":                        "/ui/",
		"/SECRET/ui/locks?search=a%20b":      "/ui/locks?search=a%20b",
		"/SECRET/ui/locks/a/b%2Fc":           "/ui/locks/a/b%2Fc",
		"/SECRET/ui/locks/a/b..c":            "/ui/locks/a/b..c",
		"/SECRET/ui/locks/a/-?lock=/a/../b":  "/ui/locks/a/-?lock=/a/../b",
		"/":                                  "",
		"/ui/":                               "",
		"//ui/":                              "",
		"/other/ui/":                         "",
		"/SECRETx/ui/":                       "",
		"/SECRET":                            "",
		"/SECRET/ui":                         "",
		"/SECRET?/ui/":                       "",
		"/SECRET/ui%2F":                      "",
		"/SECRET/v1/whoami":                  "",
		"/SECRET/ui/../v1/whoami":            "",
		"/SECRET/ui/%2e%2E/v1/whoami":        "",
		"/SECRET/ui/a%2F..%2F..%2Fv1/whoami": "",
		"/SECRET/ui/..%5Cv1/whoami":          "",
	} {
		c := newFakeCluster(nil)
		status := c.serve(t, c.newRequest("GET", target)).Code
		if want == "" && (status != http.StatusNotFound || len(c.requests) > 0) {
			t.Errorf("%s gets %d, after %d requests", target, status, len(c.requests))
		}
		if want != "" && (status != http.StatusOK || c.requests[0].URL.RequestURI() != want) {
			t.Errorf("%s gets %d, and is not forwarded as %s", target, status, want)
		}
	}
}

func TestOnlyTheOwnSiteIsServed(t *testing.T) {
	for _, test := range []struct {
		method, host string
		origin       []string
		want         int
	}{
		{"GET", "127.0.0.1:7777", nil, 200},
		{"HEAD", "127.0.0.1", nil, 200},
		{"GET", "[::1]:9000", nil, 200},
		{"POST", "localhost:9000", []string{"http://localhost:9000"}, 200},
		{"GET", "", nil, 403},
		{"GET", "10.0.0.1:7777", nil, 403},
		{"GET", "127.0.0.1.example:7777", nil, 403},
		{"POST", "other.example:7777", []string{"http://other.example:7777"}, 403},
		{"POST", "127.0.0.1:7777", []string{"http://other.example"}, 403},
		{"POST", "127.0.0.1:7777", []string{"http://127.0.0.1:7778"}, 403},
		{"POST", "127.0.0.1:7777", []string{"null"}, 403},
		{"POST", "127.0.0.1:7777", []string{""}, 403},
		{"GET", "127.0.0.1:7777", []string{"http://localhost:7777"}, 403},
		{"DELETE", "127.0.0.1:7777", nil, 405},
	} {
		c := newFakeCluster(nil)
		r := c.newRequest(test.method, c.StartPath())
		r.Host, r.Header["Origin"] = test.host, test.origin
		if status := c.serve(t, r).Code; status != test.want || (len(c.requests) > 0) != (status == 200) {
			t.Errorf("%+v gets %d, after %d requests", test, status, len(c.requests))
		}
	}
}

func TestEachStartHasItsOwnSecret(t *testing.T) {
	c := newFakeCluster(nil)
	if w := c.serve(t, c.newRequest("GET", newFakeCluster(nil).StartPath())); w.Code != http.StatusNotFound {
		t.Errorf("the address of another start gets %d", w.Code)
	}
}

func TestNodeGetsOnlyTheFormAndTheCredentials(t *testing.T) {
	c := newFakeCluster(nil)
	r := c.newRequest("POST", "/SECRET/ui/locks/a/b")
	for _, name := range []string{"Content-Type", "Authorization", "Cookie", "Referer", "X-Forwarded-For"} {
		r.Header.Set(name, "browser")
	}
	w := c.serve(t, r)
	want := http.Header{"Content-Type": {"browser"}, "Authorization": {"Bearer " + accessToken}}
	body, err := io.ReadAll(c.requests[0].Body)
	if err != nil || string(body) != "reason=stuck" || !reflect.DeepEqual(c.requests[0].Header, want) {
		t.Errorf("the node gets %v and %q: %v", c.requests[0].Header, body, err)
	}
	if w.Header().Get("Content-Security-Policy") == "" {
		t.Error("the page has lost its policy")
	}
}

func TestNodeBehindAProxyWithPassword(t *testing.T) {
	c := newFakeCluster(nil)
	c.config.Nodes = []*url.URL{{Scheme: "https", User: url.UserPassword("u", "p"), Host: "a", Path: "/lockd/"}}
	c.config.Authorize = func(*http.Request) error { return nil }
	c.serve(t, c.newRequest("GET", "/SECRET/ui/jobs"))
	user, password, _ := c.requests[0].BasicAuth()
	if got := []string{c.requests[0].URL.String(), user, password}; !slices.Equal(got,
		[]string{"https://a/lockd/ui/jobs", "u", "p"}) {
		t.Errorf("the request has %q", got)
	}
}

func TestNothingIsSentWithoutCredentials(t *testing.T) {
	c := newFakeCluster(nil)
	c.config.Authorize = func(*http.Request) error { return errors.New("the file is empty") }
	if w := c.serve(t, c.newRequest("GET", c.StartPath())); !strings.Contains(w.Body.String(), "the file is empty") ||
		len(c.requests) > 0 {
		t.Errorf("%d requests, and the response %s", len(c.requests), w.Body)
	}
}

func TestFailingNodes(t *testing.T) {
	type nodes = map[string]int
	for _, test := range []struct {
		method   string
		statuses nodes
		asked    string
		status   int
		text     string
		next     string // gets the following request
	}{
		{"GET", nil, "a", 200, "page of a", "a"},
		{"GET", nodes{"a": 404}, "a", 404, "page of a", "a"},
		{"GET", nodes{"a": 403}, "a", 403, "page of a", "a"},
		{"GET", nodes{"a": 401}, "a", 403, "no longer accepts the credentials", "a"},
		{"GET", nodes{"a": unreachable}, "ab", 200, "page of b", "b"},
		{"GET", nodes{"a": diesHalfway}, "ab", 200, "page of b", "b"},
		{"GET", nodes{"a": 503, "b": 421}, "abc", 200, "page of c", "c"},
		{"GET", nodes{"a": 503, "b": unreachable, "c": unreachable}, "abc", 503, "page of a", "a"},
		{"GET", nodes{"a": unreachable, "b": unreachable, "c": unreachable}, "abc", 502, "b: connection refused", "a"},
		{"POST", nil, "a", 200, "page of a", "a"},
		{"POST", nodes{"a": 401}, "a", 403, "no longer accepts the credentials", "a"},
		{"POST", nodes{"a": 503}, "a", 503, "page of a", "b"},
		{"POST", nodes{"a": unreachable}, "a", 502, "may or may not have taken effect", "b"},
		{"POST", nodes{"a": diesHalfway}, "a", 502, "may or may not have taken effect", "b"},
	} {
		c := newFakeCluster(test.statuses)
		w := c.serve(t, c.newRequest(test.method, c.StartPath()))
		asked := c.takeAsked()
		if asked != test.asked || w.Code != test.status || !strings.Contains(w.Body.String(), test.text) {
			t.Errorf("%+v: asks %s, and responds with %d %s", test, asked, w.Code, w.Body)
		}
		c.statuses = nil
		c.serve(t, c.newRequest("GET", c.StartPath()))
		if next := c.takeAsked(); next != test.next {
			t.Errorf("%+v: the next request goes to %s", test, next)
		}
	}
}

// The pages' script may give up on a frozen node before the proxy does.
func TestAbandonedRequestMovesOnToTheNextNode(t *testing.T) {
	c := newFakeCluster(nil)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	c.serve(t, c.newRequest("GET", c.StartPath()).WithContext(ctx))
	c.serve(t, c.newRequest("GET", c.StartPath()))
	if asked := c.takeAsked(); asked != "ab" {
		t.Errorf("the requests go to %s", asked)
	}
}

func TestRefusalSuitsItsReader(t *testing.T) {
	for accept, want := range map[string]string{
		"text/html,*/*;q=0.8": "text/plain; charset=utf-8", "*/*": "application/problem+json",
	} {
		c := newFakeCluster(nil)
		r := c.newRequest("GET", "/")
		r.Header.Set("Accept", accept)
		if got := c.serve(t, r).Header().Get("Content-Type"); got != want {
			t.Errorf("a request for %s gets %s", accept, got)
		}
	}
}
