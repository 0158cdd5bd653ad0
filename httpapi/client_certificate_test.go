package httpapi

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"lockd/internal/testing/testca"
)

// A client's certificate names the caller, also in the audit log. Its name has to be the only
// one of its kind.
func TestClientCertificateNames(t *testing.T) {
	authority := testca.New(t)
	text, err := os.ReadFile(authority.File())
	if err != nil {
		t.Fatal(err)
	}
	clients := x509.NewCertPool()
	clients.AppendCertsFromPEM(text)
	n := startTLS(t, new(fakeService), clients)
	const uri = "spiffe://prod/ns/ci/deploy"
	for name, test := range map[string]struct {
		leaf *testca.Request // nil: no certificate
		want string
	}{
		"no certificate":       {nil, "anyone"},
		"a URI":                {&testca.Request{URIs: []string{uri}, DNSNames: []string{"ci.example"}}, uri},
		"a DNS name":           {&testca.Request{DNSNames: []string{"ci.example"}}, "ci.example"},
		"only the common name": {&testca.Request{}, ""},
		"two URIs":             {&testca.Request{URIs: []string{uri, uri + "2"}, DNSNames: []string{"ci.example"}}, ""},
		"two DNS names":        {&testca.Request{DNSNames: []string{"ci.example", "cd.example"}}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			n.audit.Reset()
			config := &tls.Config{InsecureSkipVerify: true}
			if test.leaf != nil {
				config.Certificates = []tls.Certificate{issue(t, authority, *test.leaf)}
			}
			transport := &http.Transport{TLSClientConfig: config}
			defer transport.CloseIdleConnections()
			resp, err := (&http.Client{Transport: transport}).Get(n.http.URL + "/v1/cluster/backup")
			if err != nil {
				t.Fatal(err)
			}
			resp.Body.Close()
			if test.want == "" {
				if resp.StatusCode != http.StatusUnauthorized {
					t.Errorf("answered %d", resp.StatusCode)
				}
				return
			}
			if line := n.audit.String(); !strings.Contains(line, `"caller":"`+test.want+`"`) || !strings.Contains(line, `"action":"backup"`) {
				t.Errorf("want %q in %s", test.want, line)
			}
		})
	}
}

// A certificate of another authority is an error, and does not count as none.
func TestClientCertificateOfAnotherAuthority(t *testing.T) {
	n := startTLS(t, new(fakeService), x509.NewCertPool())
	stranger := issue(t, testca.New(t), testca.Request{DNSNames: []string{"ci.example"}})
	transport := &http.Transport{TLSClientConfig: &tls.Config{
		InsecureSkipVerify:   true,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &stranger, nil },
	}}
	resp, err := (&http.Client{Transport: transport}).Get(n.http.URL + "/healthz")
	if err == nil {
		resp.Body.Close()
		t.Errorf("the server answers: %s", resp.Status)
	}
}

func issue(t *testing.T, authority *testca.Authority, leaf testca.Request) tls.Certificate {
	t.Helper()
	certificate, key := filepath.Join(t.TempDir(), "cert.pem"), filepath.Join(t.TempDir(), "key.pem")
	authority.IssueFiles(certificate, key, leaf)
	pair, err := tls.LoadX509KeyPair(certificate, key)
	if err != nil {
		t.Fatal(err)
	}
	return pair
}
