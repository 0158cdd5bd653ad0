//go:build conformance

package conformance

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"lockd/client"
	"lockd/internal/access"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/testca"
	"lockd/internal/testing/testissuer"
)

// A cluster is shared by many scenes.
type cluster struct {
	urls  []string
	token string // "" unless it is secured
	admin *client.Client

	issuer *testissuer.Issuer // nil unless it is secured

	// These are set if the nodes use TLS. The proxies then do too, with the same certificate.
	caFile      string
	certificate *tls.Certificate
}

// connect gives the cluster its admin.
func (c *cluster) connect(t proc.T) *cluster {
	c.admin = c.newClient()
	t.Cleanup(func() {
		if err := c.admin.Close(); err != nil {
			t.Errorf("close the admin's client: %v", err)
		}
	})
	return c
}

// startOpenCluster starts three nodes without access control.
func startOpenCluster(t proc.T) *cluster {
	c := &cluster{urls: proc.StartCluster(t, proc.Options{NodeArgs: []string{"--groups", "1"}}).NodeURLs()}
	return c.connect(t)
}

// startEncryptedCluster starts three secured nodes that use TLS.
func startEncryptedCluster(t *testing.T) *cluster {
	var random [access.TokenRandomBytes]byte
	rand.Read(random[:])
	ca := testca.New(t)
	c := &cluster{caFile: ca.File(), certificate: new(ca.Issue(testca.Request{}))}
	c.token, _, _ = access.NewToken(random)
	rest := testca.WriteFiles(t, t.TempDir(), *c.certificate)
	nodes := proc.NewCluster(t, proc.Options{ArgsFor: func(name string) []string {
		peer := testca.WriteFiles(t, t.TempDir(), ca.Issue(testca.Request{URIs: []string{"spiffe://test/" + name}}), ca)
		return []string{
			"--groups", "1", "--secure", "--tls-cert", rest.Certificate, "--tls-key", rest.Key, "--peer-ca", peer.Authorities,
			"--peer-cert", peer.Certificate, "--peer-key", peer.Key, "--peer-names", "spiffe://test/*",
			"--create-until", proc.CreateUntil(),
		}
	}})
	for _, n := range nodes.Nodes {
		n.URL = strings.Replace(n.URL, "http:", "https:", 1)
		// The first token of a cluster is that of the node that creates it.
		tokenFile := filepath.Join(n.DataDir, "admin.token")
		if err := errors.Join(os.MkdirAll(n.DataDir, 0o700), os.WriteFile(tokenFile, []byte(c.token), 0o600)); err != nil {
			t.Fatal(err)
		}
		n.Start()
	}
	for _, n := range nodes.Nodes {
		n.AwaitReady(proc.Patience)
	}
	c.urls = nodes.NodeURLs()
	return c.connect(t)
}

// credentialFiles returns the variables with which a client reads its credentials from files, if it needs any.
func (c *cluster) credentialFiles(t proc.T) []string {
	if c.caFile == "" {
		return nil
	}
	tokenFile := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(tokenFile, []byte(c.token), 0o600); err != nil {
		t.Fatal(err)
	}
	return []string{"LOCKD_CACERT=" + c.caFile, "LOCKD_TOKEN_FILE=" + tokenFile}
}

// startSecuredCluster starts a node that needs an access token, and still serves plain HTTP for the proxy.
func startSecuredCluster(t *testing.T) *cluster {
	node := proc.StartCluster(t, proc.Options{NodeCount: 1, NodeArgs: []string{"--groups", "1"}}).Nodes[0]
	for _, args := range [][]string{{"access", "enable", "--yes"}, {"access", "allow", "anyone"}} {
		cmd := exec.Command(proc.BuildBinary(t), append(args, "--data-dir", node.DataDir)...)
		cmd.Env = []string{} // no LOCKD_ADDR
		if output, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", cmd, err, output)
		}
	}
	token, err := os.ReadFile(filepath.Join(node.DataDir, "admin.token"))
	if err != nil {
		t.Fatal(err)
	}
	proc.PostJSON(node.URL, "/v1/leases", nil).RequireStatus(t, http.StatusUnauthorized)
	c := &cluster{urls: []string{node.URL}, token: strings.TrimSpace(string(token))}
	c.connect(t).trust(t, testissuer.New(t))
	return c
}

func (c *cluster) newClient() *client.Client {
	direct := client.New(c.urls...)
	direct.Credentials = client.Credentials{AccessToken: c.token, CACertFile: c.caFile}
	return direct
}

// try sends a request to the nodes until one carries it out or refuses it.
func (c *cluster) try(t proc.T, r client.Request, response any) (err error) {
	t.Helper()
	if r.Method != http.MethodGet {
		r.IdempotencyKey = rand.Text()
	}
	await(t, "a response to "+r.Path, func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), proc.Patience)
		defer cancel()
		err = c.admin.Do(ctx, r, response)
		refusal, ok := errors.AsType[*client.Error](err)
		return err == nil || ok && refusal.Status < http.StatusInternalServerError
	})
	return err
}

// do is try for a request that must succeed.
func (c *cluster) do(t proc.T, r client.Request, response any) {
	t.Helper()
	if err := c.try(t, r, response); err != nil {
		t.Fatalf("%s %s: %v", r.Method, r.Path, err)
	}
}

func post(path string, body any) client.Request {
	return client.Request{Method: http.MethodPost, Path: path, Body: body}
}
