package client

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
)

func TestCAFileIsReadAgain(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, "{}")
	}))
	defer server.Close()
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, public, private)
	if err != nil {
		t.Fatal(err)
	}
	right, wrong := pemText("CERTIFICATE", server.Certificate().Raw), pemText("CERTIFICATE", der)
	c := New(server.URL)
	defer c.Close()
	c.Credentials = Credentials{CACertFile: writeTestFile(t, "ca.pem", "")}
	for i, step := range []struct {
		file      string
		isTrusted bool
	}{
		{"", false}, {wrong, false}, {right, true}, {"", true}, {wrong, false},
		{"\ufeff" + right, true},
	} {
		if err := os.WriteFile(c.Credentials.CACertFile, []byte(step.file), 0o600); err != nil {
			t.Fatal(err)
		}
		c.transports.checkedAt = c.transports.checkedAt.Add(-fileInterval)
		if err := c.Do(t.Context(), Request{Path: "/"}, nil); (err == nil) != step.isTrusted {
			t.Errorf("step %d: %v", i, err)
		}
	}
}

func TestUnchangedCAFileIsNotParsedAgain(t *testing.T) {
	server := httptest.NewTLSServer(nil)
	server.Close()
	const certificates = 200
	bundle := strings.Repeat(pemText("CERTIFICATE", server.Certificate().Raw), certificates)
	credentials := &Credentials{CACertFile: writeTestFile(t, "ca.pem", bundle)}
	var pools transports
	get := func() {
		pools.expireCAs()
		if _, err := pools.pool(credentials, ""); err != nil {
			t.Fatal(err)
		}
	}
	get()
	if allocations := testing.AllocsPerRun(10, get); allocations >= certificates {
		t.Errorf("%.0f allocations to check an unchanged file of %d certificates", allocations, certificates)
	}
}
