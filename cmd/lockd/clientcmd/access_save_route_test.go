package clientcmd

import (
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
)

func TestClientsKeepToTheCallersProxy(t *testing.T) {
	const proxy = "https://me:hunter2@proxy.invalid/lockd"
	c := new(accessCall)
	c.nodes.addrLists, c.callTimeout = []string{proxy}, defaultCallTimeout
	c.client = c.nodes.newClient(func(text string) { t.Error(text) })
	defer c.client.Close()
	c.client.HTTPClient = &http.Client{Transport: handlerTransport(func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, `{"nodes": [{"name": "n1", "listen": "n1.invalid:8080"}]}`)
	})}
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
