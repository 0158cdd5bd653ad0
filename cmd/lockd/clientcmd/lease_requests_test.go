package clientcmd_test

import (
	"crypto/rand"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	"lockd/client/lockdtest"
	"lockd/cmd/lockd/cli"
)

// A proxyFault reports whether it has responded to a request in place of the node.
type proxyFault func(http.ResponseWriter, *http.Request) bool

// respondOnce returns a fault for the first request to a path.
func respondOnce(path string, status int, body string) proxyFault {
	var hasResponded atomic.Bool
	return func(w http.ResponseWriter, r *http.Request) bool {
		if r.URL.Path != path || hasResponded.Swap(true) {
			return false
		}
		w.WriteHeader(status)
		io.WriteString(w, body)
		return true
	}
}

func TestCommandsKeepTheSecretOutOfURLs(t *testing.T) {
	const batch, single, revoke = "/v1/leases/keepalive", "/v1/multilock/keepalive", "/v1/leases/revoke"
	cutOff := func() proxyFault { return respondOnce(batch, 200, `{"results":[{"code":"unavailable"}]}`) }
	node := &url.URL{Scheme: "http", Host: strings.TrimPrefix(lockdtest.Start(t).Addr(), "http://")}
	for name, tt := range map[string]struct {
		command string
		faults  []proxyFault
		hasLoss bool
		status  int
		output  string // a part of it
	}{
		"keepalive":    {command: "keepalive", output: "renewed for"},
		"release":      {command: "release --output json", output: `"lock": "b"`},
		"lock-delay":   {command: "release --lock-delay 1ms --output json", output: `"lock": "b"`},
		"show":         {command: "leases SECRET", output: "/b"},
		"end":          {command: "leases end SECRET --reason test --now --output json", output: `"lock": "b"`},
		"failed batch": {command: "keepalive", faults: []proxyFault{cutOff()}, output: "renewed for"},
		"failed batch and a loss": {
			command: "keepalive --output json", faults: []proxyFault{cutOff()}, hasLoss: true,
			status: cli.ExitFailed, output: `"lost"`,
		},
		"failed batch and a proxy's page": {
			command: "keepalive", faults: []proxyFault{cutOff(), respondOnce(single, 404, "<h1>Not here</h1>")},
			status: cli.ExitFailed, output: "Not here",
		},
		"release and a proxy's page": {
			command: "release", faults: []proxyFault{respondOnce(revoke, 405, "<h1>Not allowed</h1>")},
			status: cli.ExitFailed, output: "Not allowed",
		},
	} {
		t.Run(name, func(t *testing.T) {
			must := func(args ...string) string {
				status, stdout, stderr := lockd(t, append(args, "--addr", node.Host)...)
				if status != cli.ExitOK {
					t.Fatal(stderr)
				}
				return strings.TrimSpace(stdout)
			}
			namespace := strings.ToLower(rand.Text())
			secret := must("acquire", "--ttl=30s", namespace+"/a", namespace+"/b")
			t.Setenv("LOCKD_LEASE", secret)
			if tt.hasLoss {
				must("take", namespace+"/a", "--reason", "test", "--now")
			}
			var isExposed atomic.Bool
			forward := httputil.NewSingleHostReverseProxy(node)
			proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if strings.Contains(r.RequestURI, secret) {
					isExposed.Store(true)
				}
				for _, fault := range tt.faults {
					if fault(w, r) {
						return
					}
				}
				forward.ServeHTTP(w, r)
			}))
			defer proxy.Close()
			line := strings.Replace(tt.command, "SECRET", secret, 1) + " --ignore-leader-hints --addr " + proxy.URL
			status, stdout, stderr := lockd(t, strings.Fields(line)...)
			if status != tt.status || !strings.Contains(stdout+stderr, tt.output) {
				t.Errorf("status %d, want %d and %q: %s%s", status, tt.status, tt.output, stdout, stderr)
			}
			if isExposed.Load() {
				t.Error("a URL has the secret")
			}
		})
	}
}
