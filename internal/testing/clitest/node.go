package clitest

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"lockd/cmd/lockd/datadir"
	"lockd/internal/testing/testenv"
)

// Node is a running "lockd serve". Package lockdtest is quicker for a test that needs none of its flags.
type Node struct {
	URL         string
	Authorities string // the file with the CA of its certificate, or ""
	// Wait returns the exit status, once the node has exited.
	Wait   func() int
	cancel context.CancelFunc
}

// Start runs "lockd serve" on free ports, and returns when the node is ready. The node stops when the test ends.
func Start(t *testing.T, stderr io.Writer, flags ...string) *Node {
	t.Helper()
	serve := Prepare(t, append([]string{
		"serve", "--listen=127.0.0.1:0", "--peer-listen=127.0.0.1:0", "--heartbeat=20ms", "--election=100ms",
	}, flags...)...)
	ctx, cancel := context.WithCancel(context.Background())
	status := make(chan int, 1)
	node := &Node{cancel: cancel, Wait: sync.OnceValue(func() int { return <-status })}
	read, stdout := io.Pipe()
	go func() {
		status <- serve(ctx, stdout, stderr)
		stdout.Close()
	}()
	t.Cleanup(func() { node.Stop() })
	in := bufio.NewReader(read)
	defer func() { go io.Copy(io.Discard, in) }() // or further lines would block the end of the command
	line, err := in.ReadString('\n')
	if err != nil {
		t.Fatalf("no start line: %v, status %d", err, node.Wait())
	}
	_, node.URL, _ = strings.Cut(strings.TrimSpace(line), " serves ")
	line, err = in.ReadString('\n')
	want := `-d '{"ttl":"5m","owner":"me"}' ` + node.URL + "/v1/namespaces/demo/locks/hello/acquire\n"
	if err != nil || !strings.HasPrefix(line, "try: ") || !strings.HasSuffix(line, want) {
		t.Fatalf("%q, %v, want %q", line, err, want)
	}
	return node
}

// Stop stops the node as SIGTERM does, and returns its exit status.
func (n *Node) Stop() int {
	n.cancel()
	return n.Wait()
}

// StartLocalSecured starts a node that commands find as on its machine, and returns its data directory.
func StartLocalSecured(t *testing.T) (*Node, string) {
	dir := filepath.Join(testenv.ShortTempDir(t), "data")
	node := Start(t, io.Discard, "--data-dir", dir, "--secure")
	t.Cleanup(func() { node.Stop() })
	node.Authorities = filepath.Join(dir, datadir.Authorities)
	t.Setenv("LOCKD_ADDR", node.URL)
	t.Setenv("LOCKD_DATA_DIR", dir)
	return node, dir
}

// Acquire acquires a lock and returns the status and the decoded response.
func (n *Node) Acquire(t *testing.T, body string) (int, map[string]any) {
	t.Helper()
	resp, err := http.Post(n.URL+"/v1/namespaces/jobs/locks/nightly/acquire", "application/json", strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	var answer map[string]any
	if err := json.NewDecoder(resp.Body).Decode(&answer); err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, answer
}

// StatusAs sends a request with a token and returns the status of the response.
func (n *Node) StatusAs(t *testing.T, token, method, path string) int {
	t.Helper()
	r, err := http.NewRequest(method, n.URL+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	if token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	resp, err := n.HTTPClient(t).Do(r)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	return resp.StatusCode
}

// HTTPClient returns a client that trusts only the authority in the node's data directory.
func (n *Node) HTTPClient(t *testing.T) *http.Client {
	t.Helper()
	if n.Authorities == "" {
		return http.DefaultClient
	}
	encoded, err := os.ReadFile(n.Authorities)
	trusted := x509.NewCertPool()
	if err != nil || !trusted.AppendCertsFromPEM(encoded) {
		t.Fatalf("%s: %v", n.Authorities, err)
	}
	return &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: trusted}, DisableKeepAlives: true}}
}

// ReadAdminToken returns the token in a data directory, which only its user can read.
func ReadAdminToken(t *testing.T, dir string) string {
	t.Helper()
	path := filepath.Join(dir, datadir.AdminToken)
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the mode is %v, %v", info.Mode(), err)
	}
	return strings.TrimSpace(string(text))
}

// ReadSaved returns the text of a file in a directory, without the white space around it.
func ReadSaved(t *testing.T, dir, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(dir, name))
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(string(text))
}
