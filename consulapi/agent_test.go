package consulapi

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"lockd/internal/access"
)

func TestAgentHasTheAddressOfTheConnection(t *testing.T) {
	s := newTestServer(new(fakeService))
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.ServeHTTP(w, r.WithContext(access.WithCaller(r.Context(), access.Operator(access.Anyone))))
	}))
	defer server.Close()
	response, err := server.Client().Get(server.URL + "/v1/agent/self")
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	var agent struct{ Member struct{ Name, Addr string } }
	if err := json.NewDecoder(response.Body).Decode(&agent); err != nil {
		t.Fatal(err)
	}
	if agent.Member.Name != "n1" || agent.Member.Addr != "127.0.0.1" {
		t.Errorf("the member is %+v", agent.Member)
	}
}

func TestOnlyNodesCanBeRegistered(t *testing.T) {
	for _, tt := range []struct {
		body   string
		status int
		want   string
	}{
		{`{"node": "n1", "address": "127.0.0.1"}`, 200, "true"},
		{`{"Node": "n1", "Datacenter": "dc1", "Service": null, "Check": null, "Checks": null}`, 200, "true"},
		{`{"Node": "n1", "Service": {"Service": "web"}}`, 400, "no services"},
		{`{"Node": "n1", "check": {"Name": "disk"}}`, 400, "no health checks"},
		{`{"Node": "n1", "Checks": [{"Name": "disk"}]}`, 400, "no health checks"},
		{`{"Node": "n1", "datacenter": "west"}`, 400, "field Datacenter"},
		{`{"Node": "n1", "Partition": "team"}`, 400, "field Partition"},
		{`{"Node"`, 400, "decode failed"},
	} {
		response := send(t, newTestServer(new(fakeService)), "PUT /v1/catalog/register", tt.body)
		if got := readBody(t, response); response.StatusCode != tt.status || !strings.Contains(got, tt.want) {
			t.Errorf("%s: %d %s, want %d %s", tt.body, response.StatusCode, got, tt.status, tt.want)
		}
	}
}
