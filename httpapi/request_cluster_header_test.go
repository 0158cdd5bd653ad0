package httpapi

import (
	"errors"
	"net/http"
	"sync/atomic"
	"testing"
)

func TestResponsesNameTheCluster(t *testing.T) {
	n := start(t, new(fakeService), func(c *Config) { c.ClusterID = func() string { return "OURS" } })
	for _, path := range []string{"/healthz", "/metrics", "/ui/", "/v1/cluster", "/v1/namespaces/jobs/events", "/no"} {
		for _, headers := range [][]string{nil, {"Authorization", "Bearer lockd_nonsense"}, {"Host", "other.example"}} {
			resp := n.open(t.Context(), http.MethodGet, path, "", headers...)
			resp.Body.Close()
			if got := resp.Header.Get("Lockd-Cluster"); got != "OURS" {
				t.Errorf("%s with %q: status %d names the cluster %q", path, headers, resp.StatusCode, got)
			}
		}
	}
}

func TestRequestNamesItsCluster(t *testing.T) {
	var id atomic.Value
	svc := new(fakeService)
	svc.fail(errors.New("the request has reached the service"))
	n := start(t, svc, func(c *Config) { c.ClusterID = func() string { return id.Load().(string) } })
	for _, tt := range []struct {
		id      string
		headers []string
		status  int
		code    string
	}{
		{"", []string{"Lockd-Cluster", "OURS"}, 503, "unavailable"},
		{"OURS", []string{"Lockd-Cluster", "THEIRS"}, 421, "wrong_cluster"},
		{"OURS", []string{"Lockd-Cluster", "THEIRS", "Authorization", "Bearer lockd_theirs"}, 421, "wrong_cluster"},
		{"OURS", []string{"Lockd-Cluster", ""}, 400, "invalid_request"},
		{"OURS", []string{"Lockd-Cluster", "OURS", "Lockd-Cluster", "THEIRS"}, 400, "invalid_request"},
		{"OURS", []string{"Lockd-Cluster", "OURS"}, 500, "internal"},
		{"OURS", nil, 500, "internal"},
	} {
		id.Store(tt.id)
		a := n.ask(http.MethodPost, acquirePath, "{}", tt.headers...)
		if a.status != tt.status || a.object()["code"] != tt.code || a.header.Get("Lockd-Cluster") != tt.id {
			t.Errorf("%q in cluster %q: %v %s, want %d %s", tt.headers, tt.id, a.header, a.text, tt.status, tt.code)
		}
	}
}
