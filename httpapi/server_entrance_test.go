package httpapi

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestTheBareAddressLeadsABrowserToThePages(t *testing.T) {
	const html = "text/html,application/xhtml+xml,*/*;q=0.8"
	n := prepare(t, new(fakeService))
	for _, test := range []struct {
		method, path, accept, site string
		status                     int
	}{
		{"GET", "/", html, "none", http.StatusFound},
		{"GET", "/", html, "cross-site", http.StatusFound}, // a link in a chat
		{"GET", "/ui", html, "none", http.StatusFound},
		{"GET", "/", "*/*", "none", http.StatusNotFound},
		{"POST", "/", html, "none", http.StatusNotFound},
		{"POST", "/", html, "cross-site", http.StatusForbidden},
		{"GET", "/v1", html, "none", http.StatusNotFound},
	} {
		r := localRequest(test.method, test.path, "")
		r.Header = http.Header{
			"Accept": {test.accept}, "Sec-Fetch-Site": {test.site}, "Sec-Fetch-Mode": {"navigate"}, "Sec-Fetch-Dest": {"document"},
		}
		w := httptest.NewRecorder()
		n.server.Handler().ServeHTTP(w, r)
		if to := w.Header().Get("Location"); w.Code != test.status || (to == "./ui/") != (w.Code == http.StatusFound) {
			t.Errorf("%+v: status %d, location %q", test, w.Code, to)
		}
	}
}

func TestThePagesNameTheCluster(t *testing.T) {
	n := start(t, new(fakeService), func(c *Config) { c.ClusterID = func() string { return "0123456789abcdef" } })
	for _, path := range []string{"/ui/", "/ui/runbook", "/ui/missing"} {
		if text := n.ask("GET", path, "").text; !strings.Contains(text, ">cluster 01234567<") {
			t.Errorf("%s: %s", path, text)
		}
	}
}
