package main

import (
	"crypto/tls"
	"crypto/x509"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"lockd/internal/testing/proc"
	"lockd/internal/testing/testca"
)

// certificateTest is a certificate in files.
type certificateTest struct {
	config    Config
	t         *testing.T
	authority *testca.Authority
}

func newCertificateTest(t *testing.T) *certificateTest {
	t.Helper()
	dir := t.TempDir()
	c := defaultConfig()
	c.TLS.Cert, c.TLS.Key, c.TLS.ClientCA = filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem"), filepath.Join(dir, "client-ca.pem")
	test := &certificateTest{config: c, t: t, authority: testca.New(t)}
	test.authority.IssueFiles(c.TLS.Cert, c.TLS.Key, testca.Request{DNSNames: []string{"first"}})
	test.write(c.TLS.ClientCA, test.read(test.authority.File()))
	return test
}

func (c *certificateTest) read(file string) string {
	c.t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		c.t.Fatal(err)
	}
	return string(text)
}

func (c *certificateTest) write(file, text string) {
	c.t.Helper()
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		c.t.Fatal(err)
	}
}

func (c *certificateTest) roots() *x509.CertPool {
	c.t.Helper()
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM([]byte(c.read(c.authority.File()))) {
		c.t.Fatal("the authority has no certificate")
	}
	return roots
}

func (c *certificateTest) httpClient() *http.Client {
	return &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: c.roots()}}}
}

// Both listeners for clients speak TLS, and refuse plain HTTP.
func TestNodeServesTLS(t *testing.T) {
	c := newCertificateTest(t)
	consul := proc.FreeAddress(t)
	node := start(t, io.Discard, "--data-dir", t.TempDir(), "--tls-cert", c.config.TLS.Cert, "--tls-key", c.config.TLS.Key, "--consul-listen", consul)
	defer node.Stop()
	client := c.httpClient()
	defer client.CloseIdleConnections()
	for _, url := range []string{node.URL + "/readyz", "https://" + consul + "/v1/agent/self"} {
		resp, err := client.Get(url)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			t.Errorf("%s: %s", url, resp.Status)
		}
		resp, err = client.Get(strings.Replace(url, "https://", "http://", 1))
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != http.StatusBadRequest {
			t.Errorf("plain HTTP: %s: %s", url, resp.Status)
		}
	}
}
