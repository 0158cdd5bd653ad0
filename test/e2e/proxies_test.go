//go:build browser

package e2e

import (
	"archive/zip"
	"bufio"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	lockclient "lockd/client"
	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/testca"
)

// proxied is a cluster as its clients see it through a proxy.
type proxied struct {
	url         string
	credentials lockclient.Credentials
	namespace   string // that no other proxy uses
}

// env returns the variables that make clients use only the proxy.
func (p proxied) env() []string {
	env := []string{"LOCKD_ADDR=" + p.url, "LOCKD_IGNORE_LEADER_HINTS=1"}
	if c := p.credentials; c.CACertFile != "" {
		env = append(env, "LOCKD_CACERT="+c.CACertFile, "CURL_CA_BUNDLE="+c.CACertFile, "LOCKD_TOKEN="+c.AccessToken)
	}
	return env
}

func (p proxied) shell(t *testing.T) *manual.Shell {
	return manual.NewShell(t, proc.BuildBinary(t), p.env()...)
}

func (p proxied) client(t *testing.T) *lockclient.Client {
	c := lockclient.New(p.url)
	c.Credentials, c.IgnoreLeaderHints = p.credentials, true
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	return c
}

// send sends one request without retries, and requires a status. Cancelling ctx closes the connection.
func (p proxied) send(ctx context.Context, t *testing.T, r lockclient.Request, status int) *http.Response {
	t.Helper()
	response, err := p.client(t).SendTo(ctx, p.url, r)
	if response == nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { response.Body.Close() })
	if response.StatusCode != status {
		t.Fatalf("%s %s: %s (%v), want %d", r.Method, r.Path, response.Status, err, status)
	}
	return response
}

func (p proxied) acquire(lock string, body m) lockclient.Request {
	return lockclient.Request{Method: "POST", Path: acquirePath(p.namespace, lock), Body: body}
}

func (p proxied) check(t *testing.T, config proxyConfig) {
	t.Run("clients", p.checkClients)
	t.Run("backup", p.checkBackup)
	t.Run("largest body", p.checkLargestBody)
	if config.isDocumented {
		t.Run("waits", p.checkWaits)
		t.Run("location", p.checkLocation)
		t.Run("encoded names", p.checkEncodedNames)
	}
	if config.program == "nginx" || config.isTCP() { // the manual warns of haproxy's mode http
		t.Run("closed connections", p.checkClosedConnections)
	}
}

func TestProxies(t *testing.T) {
	t.Parallel()
	c := proc.StartCluster(t, proc.Options{NodeArgs: []string{"--groups", "1"}})
	for _, config := range plainProxyConfigs(t) {
		t.Run(config.name, func(t *testing.T) {
			t.Parallel()
			p := proxied{url: "http://" + config.start(t, c.Nodes[0], c.Nodes[1], ""), namespace: config.name}
			p.check(t, config)
			if config.isDocumented && !config.isTCP() {
				t.Run("leader hints", p.checkNoLeaderHints)
			}
			if config == decodingNginx {
				t.Run("decoded names", p.checkDecodedNames)
			}
		})
	}
}

func TestProxiesOfASecuredCluster(t *testing.T) {
	t.Parallel()
	args := []string{"--secure", "--groups", "1", "--allowed-hosts", "lockd.example.com"}
	n := proc.NewCluster(t, proc.Options{NodeCount: 1, NodeArgs: args}).Nodes[0]
	n.Start()
	certDir := t.TempDir()
	nodeCA, proxyCA := filepath.Join(certDir, "ca.pem"), testca.New(t)
	proxyCA.IssueFiles(filepath.Join(certDir, "proxy.pem"), filepath.Join(certDir, "proxy.key"), testca.Request{})
	var ca []byte
	proc.Eventually(t, proc.Patience, "the node has a CA", func() bool {
		var err error
		ca, err = exec.Command(proc.BuildBinary(t), "access", "ca", "--data-dir", n.DataDir).Output()
		return err == nil
	})
	if err := os.WriteFile(nodeCA, ca, 0o600); err != nil {
		t.Fatal(err)
	}
	token := strings.TrimSpace(readFileOnceWritten(t, filepath.Join(n.DataDir, "admin.token")))
	caFiles := map[string]string{"nginx": proxyCA.File(), "haproxy": nodeCA}
	for _, config := range tlsProxyConfigs(t) {
		t.Run(config.name, func(t *testing.T) {
			t.Parallel()
			p := proxied{url: "https://" + config.start(t, n, n, certDir), namespace: config.name}
			p.credentials = lockclient.Credentials{CACertFile: caFiles[config.program], AccessToken: token}
			p.check(t, config)
			p.credentials.AccessToken = ""
			p.send(t.Context(), t, p.acquire("a", m{}), http.StatusUnauthorized)
		})
	}
}

func readFileOnceWritten(t *testing.T, path string) string {
	t.Helper()
	var text []byte
	proc.Eventually(t, proc.Patience, path+" is written", func() bool {
		var err error
		text, err = os.ReadFile(path)
		return err == nil && len(text) > 0
	})
	return string(text)
}

// oneBackup serializes the backups of parallel tests, because a node refuses a second one.
var oneBackup sync.Mutex

func (p proxied) checkBackup(t *testing.T) {
	shell := p.shell(t)
	oneBackup.Lock()
	defer oneBackup.Unlock()
	shell.Script("lockd cluster backup lockd.zip")
	archive, err := zip.OpenReader(filepath.Join(shell.Dir, "lockd.zip"))
	if err != nil {
		t.Fatal(err)
	}
	defer archive.Close()
	if len(archive.File) == 0 {
		t.Error("the backup is empty")
	}
}

func (p proxied) checkLargestBody(t *testing.T) {
	p.shell(t).Script(fmt.Sprintf(`
		printf '%%-262144s' '{"locks":[{"namespace":"%s","lock":"large"}]}' >body
		curl -fsS -H "Authorization: Bearer ${LOCKD_TOKEN:-}" --data-binary @body "$LOCKD_ADDR/v1/multilock/acquire"`,
		p.namespace))
}

// holdAndWatch takes a lock, and returns a function that waits for an event of that lock.
func (p proxied) holdAndWatch(t *testing.T, lock string) (awaitEvent func(kind string)) {
	ctx, cancel := context.WithTimeout(t.Context(), proc.Patience)
	t.Cleanup(cancel)
	p.send(ctx, t, p.acquire(lock, m{"ttl": "10m"}), http.StatusOK)
	events := lockclient.Request{Path: "/v1/namespaces/" + p.namespace + "/events?prefix=" + lock}
	stream := bufio.NewScanner(p.send(ctx, t, events, http.StatusOK).Body)
	return func(kind string) {
		t.Helper()
		for stream.Scan() {
			if stream.Text() == "event: "+kind {
				return
			}
		}
		t.Fatalf("the stream ended before the event %s: %v", kind, stream.Err())
	}
}

// A wait and a silent stream outlast the proxy's default time-out.
func (p proxied) checkWaits(t *testing.T) {
	awaitEvent := p.holdAndWatch(t, "awaited")
	p.send(t.Context(), t, p.acquire("awaited", m{"wait": "2s"}), http.StatusConflict)
	awaitEvent("cancelled")
}

// A waiter leaves the queue when it closes its connection to the proxy.
func (p proxied) checkClosedConnections(t *testing.T) {
	awaitEvent := p.holdAndWatch(t, "abandoned")
	waiting, leave := context.WithCancel(t.Context())
	defer leave()
	c, left := p.client(t), make(chan error, 1)
	go func() {
		response, err := c.SendTo(waiting, p.url, p.acquire("abandoned", m{"wait": "10m"}))
		if err == nil {
			response.Body.Close()
		}
		left <- err
	}()
	awaitEvent("queued")
	leave()
	if <-left == nil {
		t.Error("the wait ended before the client left")
	}
	awaitEvent("cancelled")
}

func (p proxied) checkLocation(t *testing.T) {
	create := lockclient.Request{Method: "POST", Path: "/v1/leases", Body: m{"namespace": p.namespace, "ttl": "10m"}}
	location, err := p.send(t.Context(), t, create, http.StatusCreated).Location()
	if err != nil {
		t.Fatal(err)
	}
	path, ok := strings.CutPrefix(location.String(), p.url)
	if !ok {
		t.Fatalf("Location %s is not under %s", location, p.url)
	}
	p.send(t.Context(), t, lockclient.Request{Path: path}, http.StatusOK)
}

// checkEncodedNames checks the form that clients of earlier releases use.
func (p proxied) checkEncodedNames(t *testing.T) {
	for _, name := range proxiedNames {
		var state lockclient.State
		read := lockclient.Request{Path: "/v1/namespaces/" + p.namespace + "/locks/" + url.PathEscape(name)}
		if err := p.client(t).Do(t.Context(), read, &state); err != nil || state.Lock != name {
			t.Errorf("%q arrives as %q: %v", name, state.Lock, err)
		}
	}
}

func (p proxied) checkDecodedNames(t *testing.T) {
	shell := p.shell(t)
	output, _ := shell.Script(`curl -sS -X POST "$LOCKD_ADDR/v1/namespaces/jobs/locks/a%2Fb/acquire"`)
	if !strings.Contains(output, "/v1/namespaces/jobs/locks/-/acquire?lock=a%2Fb") {
		t.Errorf("the error does not show the form that works: %s", output)
	}
	output = shell.Run(manual.Blocks(t, "docs/proxies.md", "Lock names")...)
	if !strings.Contains(output, `"lock":"a/b"`) {
		t.Errorf("the manual's command prints %s", output)
	}
}

// The proxy alternates between two nodes, and at most one of them is the leader.
func (p proxied) checkNoLeaderHints(t *testing.T) {
	for i := range 4 {
		response := p.send(t.Context(), t, p.acquire(fmt.Sprint("hint-", i), m{}), http.StatusOK)
		if leader := response.Header.Get("Lockd-Leader"); leader != "" {
			t.Errorf("the response names the leader %s", leader)
		}
	}
}
