//go:build browser

package e2e

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"lockd/internal/testing/proc"
)

const stubLock = "/v1/namespaces/jobs/locks/"

var keepalivePaths = []string{
	"/v1/leases/keepalive", "/v1/leases/id.secret/keepalive", "/v1/multilock/keepalive",
	stubLock + "a/keepalive", stubLock + "a%2Fb/keepalive", stubLock + "-/keepalive?lock=a%2Facquire",
}

// stubbedNginx is one of our configurations for nginx, in front of two nodes that are stubs.
type stubbedNginx struct {
	t      *testing.T
	url    string
	client *http.Client
}

// forEachNginx runs a parallel test for each of our configurations for nginx.
func forEachNginx(t *testing.T, test func(*testing.T, proxyConfig)) {
	for _, config := range []proxyConfig{
		{"plain", "nginx", documentedConfig(t, "nginx.conf"), "", true},
		{"sub-path", "nginx", documentedConfig(t, "nginx-sub-path.conf"), "/lockd", true},
		{"tls", "nginx", documentedConfig(t, "nginx-tls.conf"), "", true},
		{"tls-sub-path", "nginx", tlsNginxUnderSubPath(t), "/lockd", true},
	} {
		t.Run(config.name, func(t *testing.T) {
			t.Parallel()
			test(t, config)
		})
	}
}

func startStubbedNginx(t *testing.T, config proxyConfig, first, second http.HandlerFunc) stubbedNginx {
	// TestProxiesOfASecuredCluster covers TLS, which does not affect where a request goes.
	config.text = strings.NewReplacer("443 ssl", "80", "https://", "http://", "ssl_certificate", "#",
		"proxy_ssl_", "#").Replace(config.text)
	stub := func(handler http.HandlerFunc) *proc.Node {
		server := httptest.NewServer(handler)
		t.Cleanup(server.Close)
		return &proc.Node{URL: server.URL}
	}
	client := &http.Client{Transport: &http.Transport{}, Timeout: proc.Patience}
	t.Cleanup(client.CloseIdleConnections)
	return stubbedNginx{t, "http://" + config.start(t, stub(first), stub(second), ""), client}
}

// status sends a request such as "GET /healthz", and returns 0 if ctx is cancelled first.
func (n stubbedNginx) status(ctx context.Context, request string) int {
	method, path, _ := strings.Cut(request, " ")
	r, err := http.NewRequestWithContext(ctx, method, n.url+path, nil)
	if err != nil {
		n.t.Error(err)
		return 0
	}
	response, err := n.client.Do(r)
	if err == nil {
		defer response.Body.Close()
		_, err = io.Copy(io.Discard, response.Body)
	}
	if ctx.Err() != nil {
		return 0
	}
	if err != nil {
		n.t.Error(err)
		return 0
	}
	return response.StatusCode
}

func (n stubbedNginx) expect(want int, request string) {
	if got := n.status(n.t.Context(), request); got != want {
		n.t.Errorf("%s: status %d, want %d", request, got, want)
	}
}

// A short timeout would find a hung node, but would cost all holders their locks in this case.
func TestNginxAwaitsKeepalivesIfAllNodesAreSlow(t *testing.T) {
	t.Parallel()
	slow := func(http.ResponseWriter, *http.Request) { time.Sleep(5 * time.Second) }
	forEachNginx(t, func(t *testing.T, config proxyConfig) {
		n := startStubbedNginx(t, config, slow, slow)
		var requests sync.WaitGroup
		for _, path := range keepalivePaths {
			requests.Go(func() { n.expect(http.StatusOK, "POST "+path) })
		}
		requests.Wait()
	})
}

// More requests want to wait than Debian's worker_connections could hold. It takes two crowds to fill nginx.
func TestNginxRefusesOnlyWaitsWhenFull(t *testing.T) {
	t.Parallel()
	const crowd, bound, boundOfLock = 400, 300, 240
	forEachNginx(t, func(t *testing.T, config proxyConfig) {
		arrived := make(chan struct{}, crowd)
		node := func(_ http.ResponseWriter, r *http.Request) {
			if strings.Contains(r.RequestURI, "crowded") {
				arrived <- struct{}{}
				<-r.Context().Done()
			}
		}
		n := startStubbedNginx(t, config, node, node)
		n.client.Timeout = 10 * proc.Patience
		var waiters sync.WaitGroup
		t.Cleanup(waiters.Wait)
		gather := func(lock string, room int) {
			spellings := []string{lock + "/acquire", "-/acquire?lock=" + lock}
			for i := range crowd {
				ended := make(chan int, 1)
				waiters.Go(func() { ended <- n.status(t.Context(), "POST "+stubLock+spellings[i%2]) })
				select {
				case <-arrived:
					if i >= room {
						t.Fatalf("%d requests wait for %s", i+1, lock)
					}
				case status := <-ended:
					if i < room || status != http.StatusTooManyRequests {
						t.Fatalf("request %d for %s has the status %d", i+1, lock, status)
					}
				}
			}
		}
		gather("crowded", boundOfLock)
		for _, request := range []string{
			"POST " + stubLock + "free/acquire", "POST " + stubLock + "-/acquire?lock=free",
			"POST /v1/multilock/acquire", "GET /v1/namespaces/jobs/events",
		} {
			n.expect(http.StatusOK, request)
		}
		n.expect(http.StatusTooManyRequests, "GET "+stubLock+"crowded?index=1&wait=60s")
		gather("crowded-too", bound-boundOfLock)
		for _, request := range []string{
			"POST " + stubLock + "a%2Frelease/acquire", "POST " + stubLock + "-/acquire?lock=a?cancel=true",
			"POST /v1/multilock/acquire", "GET " + stubLock + "a?index=1&wait=60s", "GET /v1/namespaces/jobs/events",
		} {
			n.expect(http.StatusTooManyRequests, request)
		}
		for _, path := range keepalivePaths {
			n.expect(http.StatusOK, "POST "+path)
		}
		for _, request := range []string{
			"POST " + stubLock + "acquire/release", "POST " + stubLock + "a%2Facquire%3F/release",
			"POST " + stubLock + "-/release?lock=a/acquire", "POST " + stubLock + "-/release?lock=a?wait=1",
			"POST " + stubLock + "a/acquire?cancel=true", "POST " + stubLock + "-/acquire?lock=a%2Fb&cancel=true",
			"POST " + stubLock + "a/verify", "GET " + stubLock + "-/verify?token=1&lock=a%2Fevents",
			"POST " + stubLock + "a/force-release", "POST /v1/multilock/acquire?cancel=true",
			"POST /v1/multilock/release", "POST /v1/batch", "POST /v1/leases/revoke", "DELETE /v1/leases/id.secret",
			"GET /healthz", "GET /readyz",
		} {
			n.expect(http.StatusOK, request)
		}
	})
}
