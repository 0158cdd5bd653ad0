package httpapi

import (
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestCrossOrigin(t *testing.T) {
	n := start(t, new(fakeService), func(c *Config) { c.AllowedHosts = []string{"lockd.example"} })
	self := n.http.Listener.Addr().String()
	for _, test := range []struct {
		headers []string
		allowed bool
	}{
		{nil, true},
		{[]string{"Sec-Fetch-Site", "same-origin"}, true},
		{[]string{"Sec-Fetch-Site", "none"}, true},
		{[]string{"Sec-Fetch-Site", "same-site"}, false},
		{[]string{"Sec-Fetch-Site", "cross-site"}, false},
		{[]string{"Origin", "http://" + self}, true},
		{[]string{"Origin", "https://" + self}, true},
		{[]string{"Origin", "https://lockd.example"}, true},
		{[]string{"Origin", "http://127.0.0.1"}, false},
		{[]string{"Origin", "http://evil.example"}, false},
		{[]string{"Origin", "null"}, false},
		{[]string{"Origin", "%"}, false},
		{[]string{"Origin", "http://evil.example", "Sec-Fetch-Site", "same-origin"}, true},
	} {
		for _, method := range []string{"GET", "POST"} {
			path := map[string]string{"GET": "/v1/namespaces", "POST": acquirePath}[method]
			a := n.ask(method, path, "", test.headers...)
			if test.allowed && a.status != http.StatusOK {
				t.Errorf("%s %v: %d %s", method, test.headers, a.status, a.text)
			}
			if !test.allowed {
				a.wantProblem(http.StatusForbidden, "forbidden")
			}
		}
	}
}

// listenerAt is a listener that has only an address.
type listenerAt struct{ addr net.Addr }

func (l listenerAt) Accept() (net.Conn, error) { return nil, net.ErrClosed }
func (l listenerAt) Close() error              { return nil }
func (l listenerAt) Addr() net.Addr            { return l.addr }

func TestHostNamesThisNode(t *testing.T) {
	n := start(t, new(fakeService), func(c *Config) { c.NodeHostnames, c.AllowedHosts = []string{"n1"}, []string{"lockd.example"} })
	everywhere := &net.TCPAddr{IP: net.IPv4zero, Port: 8080}
	for host, allowed := range map[string]struct{ loopback, elsewhere bool }{
		"127.0.0.1": {true, true}, "127.0.0.1:8080": {true, true}, "127.1.2.3": {true, true}, "[::1]:80": {true, true}, "[::1]": {true, true},
		"localhost": {true, true}, "LOCALHOST:8080": {true, true}, "lockd.example": {true, true}, "Lockd.Example:8080": {true, true},
		"n1:8080": {true, true}, "N1": {true, true},
		"10.0.0.1": {false, true}, "0.0.0.0": {false, true}, "[fd00::7]:8080": {false, true},
		"n2:8080": {}, "evil.example": {}, "localhost.evil.example": {}, "127.0.0.1.evil.example": {}, "n1.evil.example": {}, "2130706433": {},
	} {
		for listener, allowed := range map[net.Addr]bool{n.http.Listener.Addr(): allowed.loopback, everywhere: allowed.elsewhere} {
			r := localRequest("POST", acquirePath, "")
			r.Host = host
			r.Header.Set("User-Agent", "Mozilla/5.0")
			w := httptest.NewRecorder()
			n.server.Handler().ServeHTTP(w, r.WithContext(n.http.Config.BaseContext(listenerAt{listener})))
			if want := map[bool]int{true: http.StatusOK, false: http.StatusForbidden}[allowed]; w.Code != want {
				t.Errorf("%s on %s: %d %s", host, listener, w.Code, w.Body)
			}
		}
	}
	conn := n.raw("GET /healthz HTTP/1.0\r\n\r\n")
	if a := readAnswer(t, conn); a.status != http.StatusOK {
		t.Errorf("HTTP/1.0 without Host: %d %s", a.status, a.text)
	}
}

func TestARefusedHostIsToldTheFlag(t *testing.T) {
	n := start(t, new(fakeService))
	a := n.ask("POST", acquirePath, "", "Host", "host.docker.internal:8080")
	if detail := a.wantProblem(http.StatusForbidden, "forbidden")["detail"].(string); !strings.Contains(detail, `"host.docker.internal:8080"`) || !strings.Contains(detail, "--allowed-hosts host.docker.internal") {
		t.Errorf("detail %q", detail)
	}
}

func TestAPageBehindAProxyIsToldTheFlag(t *testing.T) {
	a := start(t, new(fakeService)).ask("POST", acquirePath, "", "Origin", "http://proxy.example:81")
	detail := a.wantProblem(http.StatusForbidden, "forbidden")["detail"].(string)
	if !strings.Contains(detail, `"proxy.example"`) || !strings.Contains(detail, "--allowed-hosts") {
		t.Errorf("detail %q", detail)
	}
}
