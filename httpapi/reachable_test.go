package httpapi

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"lockd/internal/access"
)

const (
	loopbackClient = "127.0.0.1:4000"
	privateClient  = "10.0.0.9:4000"
	publicClient   = "203.0.113.9:4000"
)

// serveOnAllAddresses returns the response of a server to a request that has come through a listener on all addresses.
// The request's context has ended, so that streams do not wait.
func serveOnAllAddresses(s *http.Server, client string, r *http.Request) *httptest.ResponseRecorder {
	ctx, cancel := context.WithCancel(s.BaseContext(listenerAt{&net.TCPAddr{IP: net.IPv4zero, Port: 8080}}))
	defer cancel()
	if strings.HasSuffix(r.URL.Path, "/events") {
		cancel()
	}
	r.RemoteAddr = client
	w := httptest.NewRecorder()
	s.Handler.ServeHTTP(w, r.WithContext(ctx))
	return w
}

func refusesSource(w *httptest.ResponseRecorder) bool {
	text := w.Body.String()
	return w.Code == http.StatusForbidden && strings.Contains(text, "--secure") && strings.Contains(text, "--insecure")
}

// The test tells privileged routes by their paths, and the server by their needs, so a new route with the wrong need
// fails here.
func TestRestrictedListenerOnEveryRoute(t *testing.T) {
	for _, isRestricted := range []bool{true, false} {
		n := start(t, new(fakeService), func(c *Config) { c.RestrictSources = isRestricted })
		for _, rt := range append(n.server.allRoutes(), &route{method: "GET", path: "/no-such-route"}) {
			isPrivileged := strings.HasPrefix(rt.path, "/v1/access") || strings.Contains(rt.path, "backup") ||
				strings.HasPrefix(rt.path, "/v1/cluster") && rt.method != http.MethodGet
			refused := map[string]bool{loopbackClient: false, privateClient: isPrivileged, publicClient: true}
			for client, isRefused := range refused {
				r := localRequest(rt.method, pathVariable.ReplaceAllString(rt.path, "1"), "")
				r.Header.Set("X-Forwarded-For", "127.0.0.1")
				if w := serveOnAllAddresses(n.http.Config, client, r); refusesSource(w) != (isRefused && isRestricted) {
					t.Errorf("restricted %v: %s %s from %s: %d %s", isRestricted, rt.method, rt.path, client, w.Code, w.Body)
				}
			}
		}
	}
}

func TestRestrictedListenerOfConsul(t *testing.T) {
	n := start(t, new(fakeService), func(c *Config) { c.RestrictSources = true })
	consul := n.server.NewConsulServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	for client, isServed := range map[string]bool{loopbackClient: true, privateClient: true, publicClient: false} {
		w := serveOnAllAddresses(consul, client, localRequest("PUT", "/v1/session/create", ""))
		if (w.Code == http.StatusOK) != isServed || refusesSource(w) == isServed {
			t.Errorf("%s: %d %s", client, w.Code, w.Body)
		}
	}
}

func TestUnknownHostBeyondLoopback(t *testing.T) {
	n := start(t, new(fakeService), func(c *Config) { c.AllowedHosts = []string{"lockd.example"} })
	consul := n.server.NewConsulServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	const nodeFetch = "User-Agent: node|Accept: */*|Accept-Language: *|Accept-Encoding: gzip, deflate"
	for headers, isServed := range map[string]bool{
		"Accept: */*": true,
		"User-Agent: Go-http-client/1.1|Accept-Encoding: gzip":                             true,
		"User-Agent: Python-urllib/3.11|Accept-Encoding: identity":                         true,
		"User-Agent: python-requests/2.32|Accept-Encoding: gzip, deflate|Accept: */*":      true,
		"User-Agent: curl/7.88.1|Accept: */*|X-Forwarded-For: 10.0.0.7":                    true,
		"User-Agent: Prometheus/3.0.0|X-Prometheus-Scrape-Timeout-Seconds: 10|Accept: */*": true,
		nodeFetch + "|Sec-Fetch-Mode: cors":                                                true,

		nodeFetch: false, // a page that imitates it as far as it can
		nodeFetch + "|Sec-Fetch-Mode: cors|Sec-Fetch-Site: same-origin":  false,
		nodeFetch + "|Sec-Fetch-Mode: cors|Origin: http://locks.example": false,
		"User-Agent: curl/7.88.1|Accept-Language: ":                      false,
		"User-Agent: Mozilla/5.0":                                        false,
		"Referer: http://locks.example/":                                 false,
		"Sec-Fetch-Dest: empty":                                          false,
		"Upgrade-Insecure-Requests: 1":                                   false,
	} {
		for host, isServed := range map[string]bool{"locks.example": isServed, "lockd.example": true} {
			for api, server := range map[string]*http.Server{"REST": n.http.Config, "Consul": consul} {
				r := localRequest("GET", "/v1/namespaces", "")
				r.Host = host
				for line := range strings.SplitSeq(strings.ReplaceAll(headers, "locks.example", host), "|") {
					name, value, _ := strings.Cut(line, ": ")
					r.Header.Set(name, value)
				}
				w := serveOnAllAddresses(server, privateClient, r)
				if (w.Code == http.StatusOK) != isServed || strings.Contains(w.Body.String(), "--allowed-hosts") == isServed {
					t.Errorf("%s at %s with %s: %d %s", api, host, headers, w.Code, w.Body)
				}
			}
		}
	}
}

func TestBackupOfAnOpenClusterNeedsAKnownHost(t *testing.T) {
	secured := &access.Policy{Grants: []access.Grant{{Name: access.Anyone, Rules: access.Rules{{Verb: access.Backup}}}}}
	for _, tt := range []struct {
		policy *access.Policy // nil: open
		host   string
		want   int
	}{
		{nil, "locks.example", http.StatusForbidden},
		{nil, "10.0.0.1:8080", http.StatusOK},
		{secured, "locks.example", http.StatusOK},
	} {
		n := start(t, &fakeService{policy: tt.policy})
		for _, method := range []string{"GET", "HEAD"} {
			r := localRequest(method, "/v1/cluster/backup", "")
			r.Host = tt.host
			if w := serveOnAllAddresses(n.http.Config, loopbackClient, r); w.Code != tt.want {
				t.Errorf("%s %+v: %d %s", method, tt, w.Code, w.Body)
			}
		}
	}
}
