package httpapi

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
)

func TestHeadAnswersAsGetWithoutBody(t *testing.T) {
	n := start(t, new(fakeService))
	for _, path := range []string{"/v1/namespaces/jobs/locks/nightly", "/v1/namespaces/jobs/locks", "/v1/namespaces", "/v1/leases", "/v1/leases/" + fakeLeaseSecret,
		"/v1/namespaces/jobs/locks/nightly/verify?token=1", "/v1/cluster", "/v1/cluster/ring?namespace=jobs", "/healthz", "/readyz", "/openapi.yaml", "/metrics",
		"/v1/namespaces/jobs/events", "/v1/leases?limit=0", "/nowhere"} {
		get, head := http.StatusOK, n.ask("HEAD", path, "")
		if path != "/v1/namespaces/jobs/events" {
			a := n.ask("GET", path, "")
			get = a.status
			if length := head.header.Get("Content-Length"); length != a.header.Get("Content-Length") {
				t.Errorf("HEAD %s: Content-Length %q, of GET %q", path, length, a.header.Get("Content-Length"))
			}
		}
		if head.status != get || head.text != "" {
			t.Errorf("HEAD %s: %d %q, GET %d", path, head.status, head.text, get)
		}
	}
}

func TestMethodNotAllowed(t *testing.T) {
	n := start(t, new(fakeService))
	for path, allow := range map[string]string{
		acquirePath:                                "POST",
		"/v1/namespaces/jobs/locks/nightly":        "GET, HEAD",
		"/v1/namespaces/jobs/locks/nightly/verify": "GET, HEAD, POST",
		"/v1/leases":                               "GET, HEAD, POST",
		"/v1/leases/x":                             "GET, HEAD, DELETE",
		"/v1/leases/keepalive":                     "GET, HEAD, POST, DELETE", // "keepalive" also matches {lease}
		"/v1/leases/x/keepalive":                   "POST",
		"/v1/namespaces":                           "GET, HEAD",
		"/v1/namespaces/jobs/events":               "GET, HEAD",
		"/healthz":                                 "GET, HEAD",
	} {
		for _, method := range []string{"PATCH", "OPTIONS", "PUT", "BREW"} {
			a := n.ask(method, path, "")
			a.wantProblem(http.StatusMethodNotAllowed, "method_not_allowed")
			if got := a.header.Get("Allow"); got != allow {
				t.Errorf("%s %s: Allow %q, want %q", method, path, got, allow)
			}
		}
		for _, method := range []string{"GET", "POST", "DELETE"} { // for methods that other paths have
			if !strings.Contains(allow, method) {
				n.ask(method, path, "").wantProblem(http.StatusMethodNotAllowed, "method_not_allowed")
			}
		}
	}
}

// Unknown paths, and paths that are almost routes, are answered with 404 and never with a
// redirect.
func TestNotFound(t *testing.T) {
	n := start(t, new(fakeService))
	for _, path := range []string{"/", "/v1", "/v1/", "/v2/leases", "/v1//leases", "/v1/leases/x/", "/v1/leases/x/keepalive/",
		"/v1/namespaces/", "/v1/namespaces/jobs", "/v1/namespaces/jobs/", "/v1/namespaces/jobs/locks/a/b/acquire", "/v1/namespaces/jobs/locks/a/acquired", "/v1/../healthz", "/./healthz", "//healthz", "/healthz/", "/healthz%2F",
		"/ui", "/v1/cluster/backups", "/v1/cluster/nodes", "/v1/cluster/groups/1/leaders"} {
		for _, method := range []string{"GET", "POST", "DELETE"} {
			n.ask(method, path, "").wantProblem(http.StatusNotFound, "not_found")
		}
	}
	n.ask("GET", "/v1/leases/", "").wantProblem(http.StatusNotFound, "lease_not_found")
}

func TestASlashInANameIsExplained(t *testing.T) {
	n := start(t, new(fakeService))
	for path, want := range map[string]string{
		"/v1/namespaces/t/locks/repo/main/acquire":      "/v1/namespaces/t/locks/-/acquire?lock=repo%2Fmain",
		"/v1/namespaces/t/locks/a/b%20c/d/verify":       "/v1/namespaces/t/locks/-/verify?lock=a%2Fb+c%2Fd",
		"/v1/namespaces/t/locks/repo/main":              "/v1/namespaces/t/locks/-?lock=repo%2Fmain",
		"/ui/locks/t/repo/release":                      "/ui/locks/t/-?lock=repo%2Frelease",
		"/v1/namespaces/t/lock/repo/acquire":            "",
		"/v1/leases/a/locks/b/c":                        "",
		"/v1/cluster/v1/namespaces/t/locks/a/b/acquire": "",
	} {
		detail := n.ask("POST", path, "").wantProblem(http.StatusNotFound, "not_found")["detail"].(string)
		if want == "" && strings.Contains(detail, "%2F") || !strings.HasSuffix(detail, want) {
			t.Errorf("%s: %s", path, detail)
		}
	}
}

func TestHeadersOfEveryAnswer(t *testing.T) {
	n := start(t, new(fakeService))
	for _, a := range []*answered{n.ask("GET", "/healthz", ""), n.ask("GET", "/nowhere", ""), n.ask("POST", acquirePath, ""), n.ask("POST", acquirePath, "x"),
		n.ask("PUT", acquirePath, ""), n.ask("GET", "/metrics", ""), n.ask("GET", "/healthz", "", "Origin", "http://evil.example")} {
		if got := a.header.Get("Cache-Control"); got != "no-store" {
			t.Errorf("%d: Cache-Control %q", a.status, got)
		}
		if a.header.Get("X-Request-Id") == "" {
			t.Errorf("%d: no X-Request-Id", a.status)
		}
	}
}

func TestRequestID(t *testing.T) {
	n := start(t, new(fakeService))
	for _, id := range []string{"a", "req 7/é"[:6], strings.Repeat("x", 128), `!"#~`} {
		if got := n.ask("GET", "/healthz", "", "X-Request-Id", id).header.Get("X-Request-Id"); got != id {
			t.Errorf("sent %q, got %q", id, got)
		}
	}
	seen := make(map[string]bool)
	for _, headers := range [][]string{nil, nil, {"X-Request-Id", ""}, {"X-Request-Id", strings.Repeat("x", 129)}, {"X-Request-Id", "ä"}, {"X-Request-Id", "a", "X-Request-Id", "b"}} {
		got := n.ask("GET", "/healthz", "", headers...).header.Get("X-Request-Id")
		if got == "" || len(got) > 128 || seen[got] || slices.Contains(headers, got) {
			t.Errorf("sent %q, got %q", headers, got)
		}
		seen[got] = true
	}
}

func TestAPanicIsA500AndALogLine(t *testing.T) {
	svc := &fakeService{do: func(context.Context, *leasepb.Command) (*leasepb.Result, error) { panic("a bug in a handler") }}
	n := start(t, svc)
	for range 2 { // the server and the connection must survive the panic
		if a := n.ask("POST", acquirePath, "", "X-Request-Id", "r-9"); strings.Contains(a.text, "sky") {
			t.Errorf("the response shows the panic: %s", a.text)
		} else {
			a.wantProblem(http.StatusInternalServerError, "internal")
		}
	}
	if logs := n.logs.String(); !strings.Contains(logs, "a bug in a handler") || !strings.Contains(logs, "r-9") || !strings.Contains(logs, "POST "+lockPathPattern+"/acquire") {
		t.Errorf("logs:\n%s", logs)
	}
}

func TestThePanicIsLoggedWithoutItsData(t *testing.T) {
	indexes := []int{1}
	for want, fail := range map[string]func(){
		"index out of range [1]":             func() { indexes[len(indexes)]++ },
		"a value of type *leasepb.LeaseView": func() { panic(&leasepb.LeaseView{Owner: "a secret"}) },
	} {
		n := start(t, &fakeService{do: func(context.Context, *leasepb.Command) (*leasepb.Result, error) { fail(); return nil, nil }})
		n.ask("POST", acquirePath, "").wantProblem(http.StatusInternalServerError, "internal")
		if logs := n.logs.String(); !strings.Contains(logs, want) || strings.Contains(logs, "a secret") {
			t.Errorf("%q is not in the log, or the value is:\n%s", want, logs)
		}
	}
}

func TestAPanicInTheMiddleOfAnAnswerCutsIt(t *testing.T) {
	n := start(t, new(fakeService), func(c *Config) {
		c.MetricsPage = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			io.WriteString(w, "half")
			http.NewResponseController(w).Flush()
			panic("no more")
		})
	})
	res := n.open(t.Context(), "GET", "/metrics", "")
	defer res.Body.Close()
	if text, err := io.ReadAll(res.Body); err == nil {
		t.Errorf("read %q to its end", text)
	}
}

// observations records the calls of the Observers.
type observations struct {
	mu   sync.Mutex
	seen []string
}

func (o *observations) observer(method, route string) Observer {
	return func(status int, took time.Duration) {
		o.mu.Lock()
		defer o.mu.Unlock()
		o.seen = append(o.seen, method+" "+route+" "+itoa(status))
		if took < 0 {
			panic("negative time")
		}
	}
}

func TestRequestsAreObservedByRoute(t *testing.T) {
	var o observations
	svc := &fakeService{}
	n := start(t, svc, func(c *Config) { c.RouteObserver = o.observer })
	n.ask("POST", acquirePath, "")
	n.ask("HEAD", "/healthz", "")
	n.ask("GET", "/v1/leases/"+fakeLeaseSecret, "")
	n.ask("GET", "/nowhere", "")
	n.ask("PUT", "/healthz", "")
	n.ask("GET", "/metrics", "")
	n.ask("GET", "/v1/namespaces/jobs/events", "")
	svc.do = func(context.Context, *leasepb.Command) (*leasepb.Result, error) { panic("x") }
	n.ask("POST", acquirePath, "")
	n.http.Close()
	want := []string{"POST " + lockPathPattern + "/acquire 200", "GET /healthz 200", "GET /v1/leases/{lease} 200", "any unmatched 404", "any unmatched 405",
		"GET /metrics 200", "GET /v1/namespaces/{namespace}/events 200", "POST " + lockPathPattern + "/acquire 500"}
	if !slices.Equal(o.seen, want) {
		t.Errorf("observed\n%s\nwant\n%s", strings.Join(o.seen, "\n"), strings.Join(want, "\n"))
	}
}

// A wait for other clients is no latency of the node.
func TestWaitsAreNotMeasured(t *testing.T) {
	var waitedMillis int64
	svc := &fakeService{do: func(_ context.Context, cmd *leasepb.Command) (*leasepb.Result, error) {
		if waitedMillis < 0 {
			return nil, &lease.LockHeldError{}
		}
		return &leasepb.Result{Lease: make([]byte, 20), Grants: []*leasepb.Grant{{Namespace: "jobs", Lock: "nightly", Token: 1}}, WaitedMs: waitedMillis}, nil
	}}
	observed := make(chan time.Duration, 1)
	n := start(t, svc, func(c *Config) {
		c.RouteObserver = func(string, string) Observer {
			return func(_ int, took time.Duration) { observed <- took }
		}
	})
	for name, tt := range map[string]struct {
		method, path, body string
		waitedMillis       int64 // -1: the lock stays held
		want               bool
	}{
		"granted at once":         {"POST", acquirePath, `{"wait":"1m"}`, 0, true},
		"granted after a wait":    {"POST", acquirePath, `{"wait":"1m"}`, 5, false},
		"held at once":            {"POST", acquirePath, `{}`, -1, true},
		"held to the end":         {"POST", acquirePath, `{"wait":"1m"}`, -1, false},
		"a read":                  {"GET", "/v1/namespaces/jobs/locks/nightly", "", 0, true},
		"a read after a change":   {"GET", "/v1/namespaces/jobs/locks/nightly?index=1&wait=1m", "", 0, false},
		"the read after a waiter": {"GET", "/v1/namespaces/jobs/locks/nightly", "", 0, true},
	} {
		waitedMillis = tt.waitedMillis
		n.ask(tt.method, tt.path, tt.body)
		if took := <-observed; took > 0 != tt.want {
			t.Errorf("%s: %v, measured: want %v", name, took, tt.want)
		}
	}
}

func TestReadsThatFail(t *testing.T) {
	svc := &fakeService{err: errors.New("x")}
	n := start(t, svc)
	for _, path := range []string{"/v1/namespaces", "/v1/namespaces/jobs/locks", "/v1/leases", "/v1/cluster", "/v1/cluster/ring?namespace=jobs", "/v1/namespaces/jobs/events",
		"/v1/namespaces/jobs/locks/nightly", "/v1/namespaces/jobs/locks/nightly/verify?token=1"} {
		n.ask("GET", path, "").wantProblem(http.StatusInternalServerError, "internal")
	}
}

// The handler also works without the server of NewHTTPServer.
func TestHandlerWithoutAServer(t *testing.T) {
	w := httptest.NewRecorder()
	New(Config{}, new(fakeService)).Handler().ServeHTTP(w, localRequest("POST", acquirePath, ""))
	if w.Code != http.StatusOK || w.Header().Get("Lockd-Lease") != fakeLeaseSecret {
		t.Errorf("got %d %s", w.Code, w.Body)
	}
}
