package main

import (
	"crypto/tls"
	"io"
	"net/http"
	"os"
	"syscall"
	"testing"
	"time"

	"lockd/cmd/lockd/cli"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/testca"
)

// The signal would kill this process if the node did not catch it. Package pki tests that the files are read
// immediately.
func TestHangupReloadsCertificates(t *testing.T) {
	c := newCertificateTest(t)
	files := c.config.TLS
	node := start(t, io.Discard, "--data-dir", t.TempDir(), "--tls-cert", files.Cert, "--tls-key", files.Key)
	c.authority.IssueFiles(files.Cert, files.Key, testca.Request{DNSNames: []string{"second"}})
	if err := syscall.Kill(os.Getpid(), syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	client := c.httpClient()
	proc.Eventually(t, time.Minute, "the node serves the new certificate", func() bool {
		defer client.CloseIdleConnections()
		resp, err := client.Head(node.URL + "/healthz")
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		return resp.TLS.PeerCertificates[0].DNSNames[0] == "second"
	})
	if status := node.Stop(); status != cli.ExitOK {
		t.Errorf("exit status %d", status)
	}
}

func TestHangupReloadsClientCABesideAnIssuedCertificate(t *testing.T) {
	c, next := newCertificateTest(t), testca.New(t)
	node := start(t, io.Discard, "--data-dir", t.TempDir(), "--secure", "--client-ca", c.config.TLS.ClientCA)
	defer node.Stop()
	own := next.Issue(testca.Request{DNSNames: []string{"ci"}})
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{
		InsecureSkipVerify:   true,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &own, nil },
	}}}
	isAccepted := func() bool {
		resp, err := client.Head(node.URL + "/healthz")
		return err == nil && resp.Body.Close() == nil
	}
	if isAccepted() {
		t.Fatal("the node accepts a certificate of an unknown CA")
	}
	c.write(c.config.TLS.ClientCA, c.read(next.File()))
	if err := syscall.Kill(os.Getpid(), syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	proc.Eventually(t, time.Minute, "the node accepts the new CA", isAccepted)
}
