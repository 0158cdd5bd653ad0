package guard

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"lockd/internal/access"
)

func TestTokensOfConsulClients(t *testing.T) {
	const refused = "(refused)"
	token, id, hash := access.NewToken([access.TokenRandomBytes]byte{1})
	unknown, _, _ := access.NewToken([access.TokenRandomBytes]byte{2})
	for name, tt := range map[string]struct {
		query, header, certificate string
		anyone                     []string // rules
		isOpen                     bool
		want                       string // the name of the caller
	}{
		"query":                      {query: token, want: "ci"},
		"query with a newline":       {query: token + "\n", want: "ci"},
		"query from a Windows file":  {query: "\ufeff" + token + "\r\n", want: "ci"},
		"query with quotes":          {query: `"bearer ` + token + `"`, want: "ci"},
		"header with quotes":         {header: "'" + token + "'", want: "ci"},
		"header with Bearer":         {header: "Bearer " + token, want: "ci"},
		"header with one quote":      {header: `"`, want: refused},
		"unknown token":              {query: unknown, want: refused},
		"truncated token":            {query: token[:len(token)-1], want: refused},
		"token of Consul":            {query: "b1gs33cr3t", anyone: []string{"read"}, want: access.Anyone},
		"header before query":        {header: token, query: unknown, want: "ci"},
		"wrong header before query":  {header: unknown, query: token, want: refused},
		"certificate before query":   {certificate: "web", query: token, want: "web"},
		"anyone may lock":            {query: token, anyone: []string{"lock:old"}, want: access.Anyone},
		"anyone may lock elsewhere":  {query: token, anyone: []string{"lock:jobs"}, want: "ci"},
		"anyone may read":            {query: token, anyone: []string{"read"}, want: "ci"},
		"open cluster, query":        {query: unknown, isOpen: true, want: access.Anyone},
		"open cluster, other header": {header: `"` + unknown + `"`, isOpen: true, want: access.Anyone},
	} {
		t.Run(name, func(t *testing.T) {
			rules, err := access.ParseRules(tt.anyone)
			if err != nil {
				t.Fatal(err)
			}
			var policies fixedPolicy
			policies.policy.Store(&access.Policy{
				Open:   tt.isOpen,
				Tokens: []access.Token{{ID: id, Name: "ci", Hash: hash, ExpiresAt: time.Now().Add(time.Hour)}},
				Grants: []access.Grant{{Name: access.Anyone, Rules: rules}},
			})
			g := New(t.Context(), Config{ConsulNamespace: "old"}, &policies)
			r := httptest.NewRequest("GET", "http://localhost/v1/kv/a?token="+url.QueryEscape(tt.query), nil)
			r.Header.Set("X-Consul-Token", tt.header)
			if tt.certificate != "" {
				chain := []*x509.Certificate{{DNSNames: []string{tt.certificate}}}
				r.TLS = &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{chain}}
			}

			var got string
			serve := func(_ http.ResponseWriter, r *http.Request) {
				c, _ := access.CallerOf(r.Context())
				got = c.Name
			}
			refuse := func(_ http.ResponseWriter, _ *http.Request, _ *Caller, err error) {
				got = refused
				if strings.Contains(err.Error(), "lockd_") {
					t.Errorf("the error shows the token: %v", err)
				}
			}
			g.ProtectConsul(http.HandlerFunc(serve), refuse).ServeHTTP(httptest.NewRecorder(), r)
			if got != tt.want {
				t.Errorf("the caller is %q, want %q", got, tt.want)
			}
		})
	}
}
