//go:build slow

package e2e

import (
	"context"
	"crypto/tls"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	lockclient "lockd/client"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/testca"
)

// tlsCluster is a cluster whose nodes serve the REST API with one certificate.
type tlsCluster struct {
	*proc.Cluster
	t                    *testing.T
	authority            *testca.Authority
	certificate, keyFile string
	inspector            *http.Client // trusts every certificate
}

func startTLSCluster(t *testing.T) *tlsCluster {
	t.Helper()
	dir := t.TempDir()
	c := &tlsCluster{
		t: t, authority: testca.New(t), certificate: filepath.Join(dir, "cert.pem"), keyFile: filepath.Join(dir, "key.pem"),
		inspector: &http.Client{Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}},
	}
	c.issue("first", time.Hour)
	c.Cluster = proc.NewCluster(t, proc.Options{NodeArgs: []string{"--tls-cert", c.certificate, "--tls-key", c.keyFile}})
	for _, n := range c.Nodes {
		n.URL = strings.Replace(n.URL, "http://", "https://", 1)
		n.Start()
	}
	for _, n := range c.Nodes {
		c.awaitReady(n)
	}
	return c
}

func (c *tlsCluster) issue(name string, lifetime time.Duration) {
	c.t.Helper()
	c.authority.IssueFiles(c.certificate, c.keyFile, testca.Request{DNSNames: []string{name}, Lifetime: lifetime})
}

func (c *tlsCluster) awaitReady(n *proc.Node) {
	c.t.Helper()
	proc.Eventually(c.t, proc.Patience, n.Name+" is ready", func() bool {
		resp, err := c.inspector.Get(n.URL + "/readyz")
		if err != nil {
			return false
		}
		resp.Body.Close()
		return resp.StatusCode == http.StatusOK
	})
}

// servedName returns the name in the certificate that a node serves.
func (c *tlsCluster) servedName(n *proc.Node) string {
	conn, err := tls.Dial("tcp", strings.TrimPrefix(n.URL, "https://"), &tls.Config{InsecureSkipVerify: true})
	if err != nil {
		return err.Error()
	}
	defer conn.Close()
	return conn.ConnectionState().PeerCertificates[0].DNSNames[0]
}

var expiryMetric = regexp.MustCompile(`(?m)^lockd_tls_certificate_expires_seconds\{use="rest"\} (\S+)$`)

func (c *tlsCluster) secondsToExpiry(n *proc.Node) float64 {
	c.t.Helper()
	resp, err := c.inspector.Get(n.URL + "/metrics")
	if err != nil {
		c.t.Fatal(err)
	}
	defer resp.Body.Close()
	page, err := io.ReadAll(resp.Body)
	if err != nil {
		c.t.Fatal(err)
	}
	found := expiryMetric.FindSubmatch(page)
	if found == nil {
		c.t.Fatalf("%s has no metric for its certificate", n.Name)
	}
	seconds, err := strconv.ParseFloat(string(found[1]), 64)
	if err != nil {
		c.t.Fatal(err)
	}
	return seconds - float64(time.Now().Unix())
}

// lockUntil takes and releases locks until ctx ends, each with a new connection, and
// returns how many there were. Each request has to succeed at the first node.
func (c *tlsCluster) lockUntil(ctx context.Context, name string) (count int) {
	for ; ctx.Err() == nil; count++ {
		locker := lockclient.New(c.Nodes[count%len(c.Nodes)].URL)
		locker.Credentials.CACertFile = c.authority.File()
		locker.ObserveCall = func(call lockclient.Call) {
			if call.Err != nil {
				c.t.Errorf("%s %s: %v", call.Method, call.Addr, call.Err)
			}
		}
		l, err := locker.TryLock(context.WithoutCancel(ctx), lockclient.Exclusive(name))
		if err == nil {
			err = l.Unlock()
		}
		if err != nil {
			c.t.Error(err)
			return count
		}
		locker.Close()
		throttle(200 * time.Millisecond)
	}
	return count
}

// The command line reaches nodes with TLS by the variables of the environment.
func TestTLSCommandLine(t *testing.T) {
	t.Parallel()
	c := startTLSCluster(t)
	binary := proc.BuildBinary(t)
	run := func(environ []string, args ...string) (string, error) {
		cmd := exec.Command(binary, args...)
		cmd.Env = append(os.Environ(), environ...)
		output, err := cmd.CombinedOutput()
		return string(output), err
	}
	nodes := []string{"LOCKD_ADDR=" + strings.Join(c.NodeURLs(), ","), "LOCKD_CACERT=" + c.authority.File()}
	// The command asks the cluster with what lockd run has passed on.
	output, err := run(nodes[:1], "run", "--cacert", c.authority.File(), "jobs/nightly", "--", binary, "status", "jobs/nightly")
	if err != nil || !strings.Contains(output, "HOLDER") {
		t.Errorf("%v: %s", err, output)
	}
	output, err = run(nodes, "cluster", "status")
	if err != nil || !strings.Contains(output, "n3") {
		t.Errorf("%v: %s", err, output)
	}
	output, err = run(nodes, "bench", "--clients=2", "--duration=100ms", "--warmup=0s")
	if err != nil || !strings.Contains(output, "errors: none") {
		t.Errorf("%v: %s", err, output)
	}
	output, err = run(nodes[:1], "locks")
	if err == nil || !strings.Contains(output, "LOCKD_CACERT") {
		t.Errorf("an unknown authority: %v: %s", err, output)
	}
	listen := strings.TrimPrefix(c.Nodes[0].URL, "https://")
	output, err = run(nil, "health", "--listen", listen, "--tls-cert", c.certificate, "--tls-key", c.keyFile)
	if err != nil || output != "ready\n" {
		t.Errorf("health: %v: %s", err, output)
	}
	if lines := c.Nodes[0].OutputLines("serves " + c.Nodes[0].URL); len(lines) != 1 {
		t.Errorf("the start line is %q", lines)
	}
}
