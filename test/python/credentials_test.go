//go:build python

package python_test

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"testing"

	"lockd/internal/testing/testca"
)

// startTLSProxy starts an HTTPS server before the node. It lets requests pass that have
// the access token and a certificate of the authority.
func (n *testNode) startTLSProxy(t *testing.T, authority *testca.Authority, certificate, key, token string) (addr string) {
	t.Helper()
	pair, err := tls.LoadX509KeyPair(certificate, key)
	if err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(authority.File())
	if err != nil {
		t.Fatal(err)
	}
	clients := x509.NewCertPool()
	clients.AppendCertsFromPEM(text)
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.Addr()})
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Bearer "+token {
			http.Error(w, "no access", http.StatusUnauthorized)
			return
		}
		proxy.ServeHTTP(w, r)
	}))
	server.TLS = &tls.Config{Certificates: []tls.Certificate{pair}, ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: clients}
	server.StartTLS()
	t.Cleanup(server.Close)
	return server.URL
}

func TestCredentialsFromEnvironment(t *testing.T) {
	n := startNode(t)
	authority := testca.New(t)
	dir := t.TempDir()
	certificate, key, tokenFile := filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem"), filepath.Join(dir, "token")
	authority.IssueFiles(certificate, key, testca.Request{})
	writeToken := func(token string) {
		t.Helper()
		if err := os.WriteFile(tokenFile, []byte(token+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	writeToken("old")
	addr := n.startTLSProxy(t, authority, certificate, key, "secret")
	p := n.startWithAddrs(t, addr, `
client = lockd.Client()
try:
    client.lock("jobs/a")
except lockd.LockdError as e:
    say("refused")
input()
with client.lock("jobs/a"):
    say("locked")
import socket
socket.getaddrinfo = lambda *args, **options: say("connects") or os._exit(1)
os.environ["LOCKD_ADDR"] = "lockd.invalid"
try:
    lockd.Client().lock("jobs/a")
except lockd.LockdError as e:
    say(e)
`, "LOCKD_CACERT="+authority.File(), "LOCKD_CLIENT_CERT="+certificate, "LOCKD_CLIENT_KEY="+key, "LOCKD_TOKEN_FILE="+tokenFile)
	p.want("refused")
	writeToken("secret")
	p.proceed()
	p.want("locked", "lock jobs/a: http://lockd.invalid gets no access token without https")
	p.wantEnd()
}
