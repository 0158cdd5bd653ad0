package httpapi

import (
	"bytes"
	"net/http"
	"testing"

	"lockd/api"
	"lockd/client/python"
)

func TestHealth(t *testing.T) {
	svc := new(fakeService)
	n := start(t, svc)
	n.ask("GET", "/healthz", "").wantJSON(http.StatusOK, `{"status":"ok"}`)
	n.ask("GET", "/readyz", "").wantJSON(http.StatusOK, `{"status":"ready"}`)
	svc.notReady = []api.GroupNotReady{{Group: 3, Reason: "no leader"}}
	n.ask("GET", "/healthz", "").wantJSON(http.StatusOK, `{"status":"ok"}`)
	a := n.ask("GET", "/readyz", "")
	p := a.wantProblem(http.StatusServiceUnavailable, "unavailable")
	if groups := p["groups"].([]any); len(groups) != 1 || groups[0].(map[string]any)["group"] != 3.0 || groups[0].(map[string]any)["reason"] != "no leader" {
		t.Errorf("problem %s", a.text)
	}
}

func TestEmbeddedFiles(t *testing.T) {
	n := start(t, new(fakeService))
	for _, test := range []struct {
		path, contentType string
		content           []byte
	}{
		{"/openapi.yaml", "application/yaml", api.OpenAPI},
		{"/clients/lockd.py", "text/x-python; charset=utf-8", python.Client},
		{"/clients/lockd_asyncio.py", "text/x-python; charset=utf-8", python.AsyncioClient},
	} {
		a := n.ask("GET", test.path, "")
		if a.status != http.StatusOK || a.header.Get("Content-Type") != test.contentType || !bytes.Equal([]byte(a.text), test.content) {
			t.Errorf("%s: got %d %s, %d bytes", test.path, a.status, a.header.Get("Content-Type"), len(a.text))
		}
		if got := a.header.Get("Content-Length"); got != itoa(len(test.content)) {
			t.Errorf("%s: Content-Length %q", test.path, got)
		}
	}
}

func TestMetricsPage(t *testing.T) {
	if a := start(t, new(fakeService)).ask("GET", "/metrics?name[]=up", ""); a.status != http.StatusOK || a.text != "up 1\n" {
		t.Errorf("got %d %q", a.status, a.text)
	}
	start(t, new(fakeService), func(c *Config) { c.MetricsPage = nil }).ask("GET", "/metrics", "").wantProblem(http.StatusNotFound, "not_found")
}
