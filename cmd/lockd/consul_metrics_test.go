package main

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"lockd/internal/testing/proc"
)

func TestConsulRequestsCountInTheHTTPMetrics(t *testing.T) {
	t.Parallel()
	consul := proc.FreeAddress(t)
	node := start(t, io.Discard, "--data-dir", t.TempDir(), "--consul-listen", consul)
	defer node.Stop()
	send := func(method, url, origin, content string) string {
		t.Helper()
		r, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(content))
		if err != nil {
			t.Fatal(err)
		}
		if origin != "" {
			r.Header.Set("Origin", origin)
		}
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		if err != nil {
			t.Fatal(err)
		}
		return string(body)
	}
	base := "http://" + consul + "/v1/"
	send("PUT", base+"session/create", "", `{"TTL":"1h"}`)
	send("GET", base+"kv/a/b", "", "")
	send("GET", base+"kv/c?index=1&wait=1ms", "", "")
	send("GET", base+"catalog/nodes", "", "")
	send("GET", base+"kv/a", "null", "")
	page := send("GET", node.URL+"/metrics", "", "")
	for _, want := range []string{
		`lockd_http_requests_total{code="200",method="PUT",route="/v1/session/create"} 1`,
		`lockd_http_requests_total{code="404",method="GET",route="/v1/kv/{key}"} 2`,
		`lockd_http_request_duration_seconds_count{method="GET",route="/v1/kv/{key}"} 1`,
		`lockd_http_requests_total{code="404",method="any",route="unmatched"} 1`,
		`lockd_http_requests_total{code="403",method="any",route="unmatched"} 1`,
	} {
		if !strings.Contains(page, want+"\n") {
			t.Errorf("no %s", want)
		}
	}
}
