package main

import (
	"io"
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
		resp, err := client.Head(node.url + "/healthz")
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		return resp.TLS.PeerCertificates[0].DNSNames[0] == "second"
	})
	if status := node.stop(); status != cli.ExitOK {
		t.Errorf("exit status %d", status)
	}
}
