package client

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// writeTestFile writes a file of the test and returns its path.
func writeTestFile(t *testing.T, name, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func pemText(kind string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}

// The variables of the environment are enough to reach a cluster with TLS and access
// control.
func TestCredentialsFromEnvironment(t *testing.T) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Bearer lockd_secret" || len(r.TLS.PeerCertificates) != 1 {
			w.WriteHeader(http.StatusUnauthorized)
		}
		io.WriteString(w, "{}")
	}))
	server.TLS = &tls.Config{ClientAuth: tls.RequestClientCert}
	server.StartTLS()
	defer server.Close()
	key, err := x509.MarshalPKCS8PrivateKey(server.TLS.Certificates[0].PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	certificate := writeTestFile(t, "cert.pem", pemText("CERTIFICATE", server.Certificate().Raw))
	t.Setenv("LOCKD_ADDR", server.URL)
	t.Setenv("LOCKD_CACERT", certificate)
	t.Setenv("LOCKD_CLIENT_CERT", certificate)
	t.Setenv("LOCKD_CLIENT_KEY", writeTestFile(t, "key.pem", pemText("PRIVATE KEY", key)))
	t.Setenv("LOCKD_TOKEN", "lockd_secret")
	c := New()
	defer c.Close()
	if err := c.Do(t.Context(), Request{Path: "/"}, nil); err != nil {
		t.Error(err)
	}

	// A node that the client does not trust gets no request, so the client does not go on
	// asking it.
	t.Setenv("LOCKD_CACERT", "")
	c = New()
	defer c.Close()
	calls := 0
	c.ObserveCall = func(Call) { calls++ }
	if err := c.Do(t.Context(), Request{Path: "/"}, nil); err == nil || !strings.Contains(err.Error(), "LOCKD_CACERT") || calls != 1 {
		t.Errorf("after %d requests: %v", calls, err)
	}

	for name, wrong := range map[string]Credentials{
		"LOCKD_CACERT":      {CACertFile: "missing.pem"},
		"LOCKD_CLIENT_KEY":  {ClientCertFile: certificate},
		"LOCKD_CLIENT_CERT": {ClientCertFile: certificate, ClientKeyFile: certificate},
		"LOCKD_TOKEN_FILE":  {AccessTokenFile: writeTestFile(t, "token", "\n")},
	} {
		c := New()
		c.Credentials = wrong
		if err := c.Do(t.Context(), Request{Path: "/"}, nil); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// roundTripFunc is a network for an http.Client.
type roundTripFunc func(*http.Request) *http.Response

func (f roundTripFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r), nil }

func answerWith(r *http.Request, status int, header http.Header) *http.Response {
	return &http.Response{StatusCode: status, Header: header, Body: io.NopCloser(strings.NewReader("{}")), Request: r}
}

// sentTokens returns a client that notes the address and the token of each request.
func sentTokens(header http.Header, status int, addrs ...string) (c *Client, sent *[]string) {
	sent = new([]string)
	c = New(addrs...)
	c.HTTPClient = &http.Client{Transport: roundTripFunc(func(r *http.Request) *http.Response {
		*sent = append(*sent, r.URL.Host+" "+strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer "))
		return answerWith(r, status, header)
	})}
	return c, sent
}

func TestTokenStaysConfidential(t *testing.T) {
	for addr, isSent := range map[string]bool{
		"https://lockd.example": true, "http://127.0.0.1:8080": true, "localhost:8080": true, "[::1]:8080": true,
		"10.0.0.1:8080": false, "http://lockd.example": false, "http://127.0.0.1.example": false, "http://localhost.example": false,
	} {
		c, sent := sentTokens(nil, http.StatusOK, addr)
		c.Credentials = Credentials{AccessToken: "secret"}
		err := c.Do(t.Context(), Request{Path: "/"}, nil)
		if isSent != (err == nil) || isSent != (len(*sent) == 1) || err != nil && !strings.Contains(err.Error(), "https://") {
			t.Errorf("%s: sent to %q, %v", addr, *sent, err)
		}
	}
}

// A token follows neither a redirect nor the address of a leader to where others can read
// it.
func TestTokenIsNotLedElsewhere(t *testing.T) {
	c, sent := sentTokens(http.Header{"Location": {"https://elsewhere.example/"}}, http.StatusTemporaryRedirect, "https://lockd.example")
	c.Credentials = Credentials{AccessToken: "secret"}
	if err := c.Do(t.Context(), Request{Path: "/"}, nil); err == nil || len(*sent) != 1 {
		t.Errorf("sent to %q, %v", *sent, err)
	}
	hint := http.Header{"Lockd-Leader": {"10.0.0.1:8080"}, clusterHeader: {"ours"}}
	c, sent = sentTokens(hint, http.StatusOK, "localhost:8080")
	c.Credentials = Credentials{AccessToken: "secret"}
	for range 2 {
		if err := c.Do(t.Context(), Request{Path: "/", namespace: "jobs"}, nil); err != nil {
			t.Error(err)
		}
	}
	if (*sent)[1] != "localhost:8080 secret" {
		t.Errorf("sent to %q", *sent)
	}
}

// A program goes on with a new token, also if it looks while the file is written.
func TestTokenFileIsReadAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file := writeTestFile(t, "token", "first\n")
		c, sent := sentTokens(nil, http.StatusOK, "localhost")
		c.Credentials = Credentials{AccessTokenFile: file, AccessToken: "less important"}
		for _, text := range []string{"first\n", "", "second"} {
			if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
			if err := c.Do(t.Context(), Request{Path: "/"}, nil); err != nil {
				t.Error(err)
			}
			time.Sleep(fileInterval)
		}
		if got := strings.Join(*sent, ", "); got != "localhost first, localhost first, localhost second" {
			t.Error(got)
		}
	})
}
