//go:build chaos

package e2e

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"lockd/internal/testing/proc"
	"lockd/internal/testing/testca"
)

// startExposed starts nodes that listen on all addresses and reach each other through peerIP. Node i, from 1, has the
// ports 808i, 708i and 850i. A connection to one of the machine's addresses has that address as its source.
func startExposed(t *testing.T, nodes int, peerIP string, args ...string) *proc.Cluster {
	c := proc.NewCluster(t, proc.Options{NodeCount: nodes})
	var members []string
	for i, n := range c.Nodes {
		members = append(members, fmt.Sprintf("%s=%s:%d", n.Name, peerIP, 7081+i))
	}
	for i, n := range c.Nodes {
		n.URL = fmt.Sprint("http://127.0.0.1:", 8081+i)
		n.Args = append([]string{
			"serve", "--name", n.Name, "--data-dir", n.DataDir, "--cluster", strings.Join(members, ","),
			"--listen", fmt.Sprint("0.0.0.0:", 8081+i), "--peer-listen", fmt.Sprint("0.0.0.0:", 7081+i),
			"--consul-listen", fmt.Sprint("0.0.0.0:", 8501+i),
		}, args...)
		n.Start()
	}
	return c
}

// sendThrough returns the status and the body of the response to a request.
func sendThrough(t *testing.T, transport *http.Transport, method, url, body string) (int, string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	resp, err := transport.RoundTrip(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(text)
}

// wantResponse fails the test unless the response to a request has a status and some texts.
func wantResponse(t *testing.T, method, url, body string, status int, texts ...string) {
	t.Helper()
	got, text := sendThrough(t, new(http.Transport), method, url, body)
	if got != status || !containsEach(text, texts...) {
		t.Errorf("%s %s: %d %.500q; want %d with %q", method, url, got, text, status, texts)
	}
}

func containsEach(text string, parts ...string) bool {
	return !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(text, part) })
}

// runToEnd returns the output of a lockd command, and whether it has succeeded.
func runToEnd(t *testing.T, args ...string) (output string, ok bool) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	out, err := exec.CommandContext(ctx, proc.BuildBinary(t), args...).CombinedOutput()
	return string(out), err == nil
}

func awaitOutput(t *testing.T, n *proc.Node, parts ...string) {
	t.Helper()
	proc.Eventually(t, time.Minute, fmt.Sprintf("%s prints %q", n.Name, parts), func() bool {
		return containsEach(n.OutputTail(), parts...)
	})
}

// startJoiner starts a node on loopback that asks to join through an address.
func startJoiner(t *testing.T, name, through string) *proc.Node {
	n := proc.NewCluster(t, proc.Options{NodeCount: 1}).Nodes[0]
	n.Args = []string{
		"serve", "--name", name, "--data-dir", n.DataDir, "--listen", strings.TrimPrefix(n.URL, "http://"),
		"--peer-listen", n.PeerAddr(), "--join", through,
	}
	n.Start()
	return n
}

func wantInsecureNotices(t *testing.T) {
	t.Helper()
	wantResponse(t, "GET", "http://"+privateIP+":8081/metrics", "", 200, "\nlockd_insecure 1\n")
	wantResponse(t, "GET", "http://"+privateIP+":8081/ui/locks", "", 200, "This node is insecure")
	if out, ok := runToEnd(t, "cluster", "status", "--addr", privateIP+":8081"); !ok || !strings.Contains(out, "INSECURE") {
		t.Errorf("cluster status:\n%s", out)
	}
}

// These are the settings of three containers without --secure or --insecure.
func TestExposedClusterIsRestricted(t *testing.T) {
	t.Parallel()
	inOwnNetwork(t, func() {
		c := startExposed(t, 3, privateIP)
		for _, n := range c.Nodes {
			n.AwaitReady(time.Minute)
		}
		awaitOutput(t, c.Nodes[0], "only to loopback", "--secure", "--insecure", "the cluster is open")
		wantInsecureNotices(t)

		private, public, flags := "http://"+privateIP, "http://"+publicIP, []string{"--secure", "--insecure"}
		wantResponse(t, "POST", private+":8081"+acquirePath("jobs", "a"), "{}", 200)
		wantResponse(t, "PUT", private+":8501/v1/session/create", `{"TTL":"1h"}`, 200)
		wantResponse(t, "POST", public+":8081"+acquirePath("jobs", "b"), "{}", 403, flags...)
		wantResponse(t, "PUT", public+":8501/v1/session/create", `{"TTL":"1h"}`, 403, flags...)
		wantResponse(t, "GET", private+":8081/v1/cluster/backup", "", 403, flags...)
		wantResponse(t, "GET", c.Nodes[0].URL+"/v1/cluster/backup", "", 200)
		// Two of the nodes forward the change to the leader, through its restricted peer listener.
		for _, n := range c.Nodes {
			weight := n.URL + "/v1/cluster/nodes/" + n.Name + "/weight"
			wantResponse(t, "PUT", strings.Replace(weight, "127.0.0.1", privateIP, 1), `{"weight":2}`, 403, flags...)
			wantResponse(t, "PUT", weight, `{"weight":2}`, 202)
		}

		for _, ip := range []string{privateIP, publicIP} {
			awaitOutput(t, startJoiner(t, "stranger", ip+":7081"), "refuses", "--secure", "--insecure")
		}
		startJoiner(t, "n4", "127.0.0.1:7081").AwaitReady(time.Minute)
		if out, ok := runToEnd(t, "cluster", "status", "--addr", c.Nodes[0].URL); !ok || strings.Contains(out, "stranger") {
			t.Errorf("cluster status:\n%s", out)
		}
	})
}

func TestExposedPeersRefusePublicMembers(t *testing.T) {
	t.Parallel()
	inOwnNetwork(t, func() {
		c := startExposed(t, 2, publicIP)
		proc.Eventually(t, time.Minute, "a node learns why it is refused", func() bool {
			return slices.ContainsFunc(c.Nodes, func(n *proc.Node) bool {
				return containsEach(n.OutputTail(), "refuses this node: this listener has no encryption")
			})
		})
	})
}

func TestExposedClusterWithInsecureServesEverybody(t *testing.T) {
	t.Parallel()
	inOwnNetwork(t, func() {
		c := startExposed(t, 2, publicIP, "--insecure")
		c.Nodes[0].AwaitReady(time.Minute)
		awaitOutput(t, c.Nodes[0], "--insecure: everybody")
		wantInsecureNotices(t)
		wantResponse(t, "GET", "http://"+publicIP+":8081/v1/cluster/backup", "", 200)
		wantResponse(t, "PUT", "http://"+publicIP+":8501/v1/session/create", `{"TTL":"1h"}`, 200)
		startJoiner(t, "n3", publicIP+":7081").AwaitReady(time.Minute)
	})
}

// TLS alone is no access control. The node says so until the cluster is secured.
func TestExposedNodeWithTLSIsInsecureWhileOpen(t *testing.T) {
	t.Parallel()
	inOwnNetwork(t, func() {
		ca := testca.New(t)
		files := testca.WriteFiles(t, t.TempDir(), ca.Issue(testca.Request{DNSNames: []string{"localhost"}}), ca)
		n := proc.NewCluster(t, proc.Options{NodeCount: 1, NodeArgs: []string{
			"--listen", "0.0.0.0:8081", "--tls-cert", files.Certificate, "--tls-key", files.Key,
		}}).Nodes[0]
		n.Start()
		awaitOutput(t, n, "the cluster is open", "try: curl")
		admin := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", filepath.Join(n.DataDir, "admin.sock"))
		}}
		wantNotices := func(isInsecure bool) {
			t.Helper()
			for path, notice := range map[string]string{
				"/metrics": "\nlockd_insecure 1\n", "/v1/cluster": `"insecure":true`, "/ui/": "This node is insecure",
			} {
				status, text := sendThrough(t, admin, "GET", "http://localhost"+path, "")
				if status != 200 || strings.Contains(text, notice) != isInsecure {
					t.Errorf("%s, want insecure %v: %d %.500s", path, isInsecure, status, text)
				}
			}
		}
		wantNotices(true)
		if out, ok := runToEnd(t, "access", "enable", "--yes", "--data-dir", n.DataDir); !ok {
			t.Fatal(out)
		}
		wantNotices(true) // anyone may still take every lock
		if out, ok := runToEnd(t, "access", "allow", "anyone", "--data-dir", n.DataDir); !ok {
			t.Fatal(out)
		}
		wantNotices(false)
	})
}
