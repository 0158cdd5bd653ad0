package accesscmd

import (
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"lockd/cmd/lockd/clientcmd/connect"
)

func TestClientsKeepToTheCallersProxy(t *testing.T) {
	const proxy = "https://me:hunter2@proxy.invalid/lockd"
	c := new(accessCall)
	c.Nodes.AddrLists, c.CallTimeout = []string{proxy}, connect.DefaultCallTimeout
	c.Client = c.Nodes.NewClient(func(text string) { t.Error(text) })
	defer c.Client.Close()
	node := httptest.NewTestServer(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, `{"nodes": [{"name": "n1", "listen": "n1.invalid:8080"}]}`)
	}))
	c.Client.HTTPClient = node.Client()
	route, err := c.findClientRoute(t.Context())
	if err != nil || !slices.Equal(route.addrs, []string{proxy}) || route.ca != nil {
		t.Fatalf("%+v, %v", route, err)
	}
	var out strings.Builder
	route.describe(&out, "job")
	if got := out.String(); !strings.Contains(got, "proxy.invalid/lockd") || strings.Contains(got, "hunter2") {
		t.Errorf("want the address without its password: %s", got)
	}
}
