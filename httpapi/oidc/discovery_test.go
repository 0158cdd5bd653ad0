package oidc

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"lockd/internal/access"
	"lockd/internal/testing/testissuer"
)

func TestDiscoveryTrustsOnlyTheIssuersCA(t *testing.T) {
	f := newFixture(t, testissuer.NewTLS(t))
	f.wantUnavailable(f.issuer.Sign(nil))
	f.configure(func(i *access.Issuer) { i.CA = f.issuer.CA() })
	f.wantAccepted(f.issuer.Sign(nil))
}

func TestDiscovery(t *testing.T) {
	issuer, plain := testissuer.NewTLS(t), testissuer.New(t)
	document := func(name, keysURL string) string { return fmt.Sprintf(`{"issuer":%q,"jwks_uri":%q}`, name, keysURL) }
	valid, plainKeys := document(issuer.URL, issuer.URL+"/keys"), plain.URL+testissuer.KeysPath
	jwks, tooMany := string(issuer.JWKS()), `{"keys":[`+strings.Repeat("{},", maxKeys)+`{}]}`
	const redirect = "redirect to "
	for name, tt := range map[string]struct{ path, document, keys, wantErr string }{
		"valid":             {document: valid, keys: jwks},
		"URL with a slash":  {path: "/", document: document(issuer.URL+"/", issuer.URL+"/keys"), keys: jwks},
		"redirect":          {document: valid, keys: redirect + "/moved"},
		"other issuer":      {document: document(plain.URL, issuer.URL+"/keys"), wantErr: "describes the issuer"},
		"login page":        {document: "<html>", wantErr: "not a discovery document"},
		"no jwks_uri":       {document: document(issuer.URL, ""), wantErr: "no jwks_uri"},
		"plain jwks_uri":    {document: document(issuer.URL, plainKeys), wantErr: "not an https URL"},
		"plain redirect":    {document: valid, keys: redirect + plainKeys, wantErr: "not an https URL"},
		"endless redirects": {document: valid, keys: redirect + "/keys", wantErr: "more than 3 redirects"},
		"needs a login":     {document: valid, wantErr: "--jwks-file"},
		"no JWKS":           {document: valid, keys: `{"error":"busy"}`, wantErr: "not a JWKS"},
		"too large":         {document: valid, keys: strings.Repeat(" ", maxDocumentBytes+1), wantErr: "1048576"},
		"too many keys":     {document: valid, keys: tooMany, wantErr: "101 keys"},
	} {
		t.Run(name, func(t *testing.T) {
			issuer.Override(func(w http.ResponseWriter, r *http.Request) {
				bodies := map[string]string{discoveryPath: tt.document, "/keys": tt.keys, "/moved": jwks}
				body := bodies[r.URL.Path]
				switch target, isRedirect := strings.CutPrefix(body, redirect); {
				case isRedirect:
					http.Redirect(w, r, target, http.StatusFound)
				case body == "":
					w.WriteHeader(http.StatusForbidden)
				default:
					fmt.Fprint(w, body)
				}
			})
			keys, err := discoverKeys(t.Context(), &access.Issuer{URL: issuer.URL + tt.path, CA: issuer.CA()})
			switch {
			case tt.wantErr == "" && (err != nil || len(keys.keys) != 1):
				t.Errorf("got %v, %v", keys, err)
			case tt.wantErr != "" && (err == nil || !strings.Contains(err.Error(), tt.wantErr)):
				t.Errorf("got %v, want an error with %q", err, tt.wantErr)
			}
		})
	}
	if plain.Requests() != 0 {
		t.Error("HTTPS has led to plain HTTP")
	}
}

func TestPlainHTTPStaysOnLoopback(t *testing.T) {
	referrer := must(url.Parse("http://127.0.0.1:1"))
	for target, want := range map[string]bool{
		"http://127.0.0.1:2/keys": true, "http://[::1]/keys": true, "http://localhost/keys": true,
		"https://issuer.example/keys": true, "http://issuer.example/keys": false, "http://localhost.example/keys": false,
		"http://192.0.2.1/keys": false, "file:///keys": false, "/keys": false,
	} {
		if err := checkURL(referrer, must(url.Parse(target))); (err == nil) != want {
			t.Errorf("%s: %v", target, err)
		}
	}
}
