package oidc

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"lockd/internal/access"
	"lockd/internal/testing/testca"
	"lockd/internal/testing/testissuer"
)

// pod is a fixture whose issuer has InCluster. The fixture's test issuer signs the JWTs, and acts as the API server.
type pod struct {
	*fixture
	// elsewhere is the issuer's URL and has its jwks_uri, as on EKS and GKE. It has the API server's certificate, so
	// only the node's own care keeps the token from it.
	elsewhere *testissuer.Issuer
	token     string // the node's own
}

func newPod(t *testing.T) *pod {
	p := &pod{fixture: newFixture(t, testissuer.NewTLS(t)), elsewhere: testissuer.NewTLS(t)}
	p.configure(func(i *access.Issuer) { i.URL, i.InCluster = "", true })
	host, port, err := net.SplitHostPort(strings.TrimPrefix(p.issuer.URL, "https://"))
	if err != nil {
		t.Fatal(err)
	}
	variables := map[string]string{"KUBERNETES_SERVICE_HOST": host, "KUBERNETES_SERVICE_PORT": port}
	p.fetcher.account = serviceAccount{dir: t.TempDir(), getenv: func(name string) string { return variables[name] }}
	p.mount("ca.crt", string(p.issuer.CA()))
	p.replaceToken(p.issuer)
	p.serveAPI(p.elsewhere.URL)
	t.Cleanup(func() {
		if n := p.elsewhere.Requests(); n > 0 {
			t.Errorf("%d requests have gone to another server than the API server", n)
		}
	})
	return p
}

func (p *pod) mount(name, content string) {
	if err := os.WriteFile(filepath.Join(p.fetcher.account.dir, name), []byte(content), 0o600); err != nil {
		p.t.Fatal(err)
	}
}

func (p *pod) unmount(name string) {
	if err := os.Remove(filepath.Join(p.fetcher.account.dir, name)); err != nil {
		p.t.Fatal(err)
	}
}

// replaceToken gives the node a new token, which the API server accepts after the next serveAPI.
func (p *pod) replaceToken(signer *testissuer.Issuer) {
	p.token = signer.Sign(claims{"iss": p.elsewhere.URL, "aud": "api-server"})
	p.mount("token", p.token+"\n")
}

// serveAPI makes the API server name an issuer, and accept only the node's current token.
func (p *pod) serveAPI(issuerURL string) {
	token := p.token
	p.issuer.Override(func(w http.ResponseWriter, r *http.Request) {
		var mediaType, body string
		switch r.URL.Path {
		case "/.well-known/openid-configuration":
			mediaType = "application/json"
			body = fmt.Sprintf(`{"issuer":%q,"jwks_uri":%q}`, issuerURL, p.elsewhere.URL+testissuer.KeysPath)
		case "/openid/v1/jwks":
			mediaType, body = "application/jwk-set+json", string(p.issuer.JWKS())
		}
		switch {
		case r.Header.Get("Authorization") != "Bearer "+token:
			w.WriteHeader(http.StatusUnauthorized)
		case body == "":
			w.WriteHeader(http.StatusForbidden)
		case !strings.Contains(r.Header.Get("Accept"), mediaType):
			w.WriteHeader(http.StatusNotAcceptable)
		default:
			fmt.Fprint(w, body)
		}
	})
}

// jwt returns a new JWT of a service account.
func (p *pod) jwt() string { return p.issuer.Sign(claims{"iss": p.elsewhere.URL}) }

func TestPodNeedsOnlyItsServiceAccount(t *testing.T) {
	p := newPod(t)
	const subject = "system:serviceaccount:reports:nightly"
	p.policy.Grants[0].Name = "ci:" + subject
	jwt := p.issuer.Sign(claims{"iss": p.elsewhere.URL, "sub": subject, "aud": []string{testissuer.Audience}})
	if c, err := p.Verify(t.Context(), p.policy, jwt, time.Now()); err != nil || c.Name != "ci:"+subject {
		t.Errorf("got %+v, %v", c, err)
	}
	p.wantAccepted(p.issuer.Sign(claims{"iss": p.elsewhere.URL, "sub": subject}))
	if got := p.issuer.Requests(); got != 2 {
		t.Errorf("%d requests, want one for each document", got)
	}
	if got := p.Status(&p.policy.Issuers[0]); got.IssuerURL != p.elsewhere.URL || got.Keys != 1 || got.Fault != nil {
		t.Errorf("the status is %+v", got)
	}
}

func TestJWTsThatAreNotTheClusters(t *testing.T) {
	p := newPod(t)
	sharedKey := p.issuer.Sign(claims{"iss": "https://other.example"})
	p.wantRefused(p.issuer.Sign(claims{"iss": nil}), `issuer "" is unknown`) // while the URL is unknown too
	p.wantRefused(sharedKey, `issuer "https://other.example" is unknown`)
	p.wantRefused(p.elsewhere.Sign(nil), "no usable key")
	p.wantRefused(p.token, `for the audience "lockd"`)
	if refused, ok := errors.AsType[*RefusedError](p.verify(sharedKey)); !ok || !refused.IsForeign {
		t.Errorf("an open cluster would not ignore another issuer's JWT: %v", refused)
	}
	if own, other := p.FormerName(p.policy, p.jwt()), p.FormerName(p.policy, sharedKey); own != "ci:job" || other != "" {
		t.Errorf("the former names are %q and %q", own, other)
	}
}

func TestOtherIssuersDoNotNeedTheAPIServer(t *testing.T) {
	p, other := newPod(t), testissuer.New(t)
	p.policy.Issuers = append(p.policy.Issuers,
		access.Issuer{Name: "other", URL: other.URL, Audience: testissuer.Audience, NameClaim: "sub"})
	p.policy.Grants = append(p.policy.Grants, access.Grant{Name: "other:job", Rules: access.Rules{{Verb: access.Read}}})
	if c, err := p.Verify(t.Context(), p.policy, other.Sign(nil), time.Now()); err != nil || c.Name != "other:job" {
		t.Errorf("got %+v, %v", c, err)
	}
	p.wantRefused(other.Sign(claims{"iss": "https://proxy.example", "aud": "proxy"}), "is unknown")
	if n := p.issuer.Requests(); n > 0 {
		t.Errorf("the API server got %d requests", n)
	}
}

func TestClusterChangesItsKeyAndTheNodesToken(t *testing.T) {
	p := newPod(t)
	old := p.jwt()
	p.wantAccepted(old)
	p.issuer.Rotate()
	p.wantAccepted(p.jwt()) // the node's own token still has the old key
	p.issuer.Rotate()
	p.replaceToken(p.issuer)
	p.serveAPI(p.elsewhere.URL)
	p.wantAccepted(p.jwt())
	p.wantAccepted(old)
	p.issuer.RetireOldKeys()
	p.refresh()
	p.wantRefused(old, "no usable key")
}

func TestOnlyTheIssuerPublishesTheSigningKey(t *testing.T) {
	p, signer := newPod(t), testissuer.New(t)
	p.replaceToken(signer)
	p.serveAPI(signer.URL)
	signer.Override(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "" {
			t.Error("the issuer got the node's token")
		}
		if r.URL.Path == testissuer.KeysPath {
			w.Write(signer.JWKS())
			return
		}
		fmt.Fprintf(w, `{"issuer":%q,"jwks_uri":%q}`, signer.URL, signer.URL+testissuer.KeysPath)
	})
	p.wantAccepted(signer.Sign(nil))
	signer.Rotate()
	p.wantAccepted(signer.Sign(nil))

	signer.GoDown()
	p.refresh()
	p.wantAccepted(signer.Sign(nil)) // the API server's keys have not replaced the known ones
	if fault := p.Status(&p.policy.Issuers[0]).Fault; !strings.Contains(fmt.Sprint(fault), "reach the issuer") {
		t.Errorf("the fault is %v", fault)
	}
}

func TestClusterChangesItsIssuersURL(t *testing.T) {
	p := newPod(t)
	old := p.jwt()
	p.wantAccepted(old)
	p.serveAPI(p.elsewhere.URL + "/new")
	p.wantAccepted(p.issuer.Sign(claims{"iss": p.elsewhere.URL + "/new"}))
	p.wantRefused(old, "is unknown")
}

// A client gives up its locks if its JWT is refused, and tries another node if the keys are unavailable.
func TestAPIServerIsDown(t *testing.T) {
	p := newPod(t)
	var results []bool
	p.fetcher.cfg.CountFetch = func(_ string, ok bool) { results = append(results, ok) }
	p.issuer.GoDown()
	p.wantUnavailable(p.jwt()) // the node has just started, and does not even know the URL
	p.serveAPI(p.elsewhere.URL)
	p.refresh()
	p.issuer.GoDown()
	p.refresh()
	p.wantAccepted(p.jwt())
	p.issuer.Rotate()
	p.wantUnavailable(p.jwt())
	p.fetcher.running.Wait()
	if want := []bool{false, true, false, false}; !slices.Equal(results, want) {
		t.Errorf("the counted fetches are %v, want %v", results, want)
	}
}

func TestRenewalDoesNotWaitForTheAPIServer(t *testing.T) {
	p := newPod(t)
	p.issuer.Override(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	_, err := p.Verify(WithoutWaiting(t.Context()), p.policy, p.jwt(), time.Now())
	if !errors.As(err, new(*KeysUnavailableError)) || !p.Status(&p.policy.Issuers[0]).IsPending {
		t.Errorf("got %v, want unavailable keys while the fetch continues", err)
	}
}

func TestFaultsOfAPod(t *testing.T) {
	otherCA := string(must(os.ReadFile(testca.New(t).File())))
	respond := func(status int, body string) func(*pod) {
		return func(p *pod) {
			p.issuer.Override(func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Location", p.elsewhere.URL+discoveryPath)
				w.WriteHeader(status)
				fmt.Fprint(w, body)
			})
		}
	}
	for name, tt := range map[string]struct {
		cause func(*pod)
		want  string
	}{
		"no pod":      {func(p *pod) { p.fetcher.account.getenv = func(string) string { return "" } }, "not run in a pod"},
		"no token":    {func(p *pod) { p.unmount("token") }, "token is missing: set automountServiceAccountToken"},
		"empty token": {func(p *pod) { p.mount("token", "\n") }, "token is empty"},
		"two tokens":  {func(p *pod) { p.mount("token", p.token+"\n"+p.token) }, "invalid header"},
		"stale token": {func(p *pod) { p.replaceToken(p.issuer) }, "does not accept the token"},
		"no CA":       {func(p *pod) { p.unmount("ca.crt") }, "ca.crt is missing"},
		"damaged CA":  {func(p *pod) { p.mount("ca.crt", "text") }, "ca.crt has no certificate"},
		"other CA":    {func(p *pod) { p.mount("ca.crt", otherCA) }, "unknown authority"},
		"no binding":  {respond(http.StatusForbidden, ""), "system:service-account-issuer-discovery"},
		"no routes":   {respond(http.StatusNotFound, ""), "--service-account-issuer"},
		"redirect":    {respond(http.StatusTemporaryRedirect, ""), "responds with 307"},
		"no JSON":     {respond(http.StatusOK, "<html>"), "not a discovery document"},
		"no issuer":   {respond(http.StatusOK, "{}"), "names no issuer"},
		"no JWKS":     {respond(http.StatusOK, `{"issuer":"https://a.example"}`), "not a JWKS"},
		"too large":   {respond(http.StatusOK, strings.Repeat(" ", maxDocumentBytes+1)), "1048576"},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPod(t)
			var log strings.Builder
			p.fetcher.cfg.Logger = zerolog.New(&log)
			tt.cause(p)
			p.wantUnavailable(p.jwt())
			p.fetcher.running.Wait()
			for _, text := range []string{fmt.Sprint(p.Status(&p.policy.Issuers[0]).Fault), log.String()} {
				if !strings.Contains(text, tt.want) || strings.Contains(text, p.token) {
					t.Errorf("got %s, want %q and no token", text, tt.want)
				}
			}
		})
	}
}
