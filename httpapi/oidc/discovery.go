package oidc

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"time"

	"lockd/internal/access"
)

const (
	discoveryPath    = "/.well-known/openid-configuration"
	discoveryTimeout = 20 * time.Second // for both documents
	maxDocumentBytes = 1 << 20
	maxHeaderBytes   = 64 << 10
	maxRedirects     = 3
)

// discoverKeys fetches an issuer's discovery document, and then the JWKS that it names.
func discoverKeys(ctx context.Context, issuer *access.Issuer) (*keySet, error) {
	ctx, cancel := context.WithTimeout(ctx, discoveryTimeout)
	defer cancel()
	client, err := newClient(issuer)
	if err != nil {
		return nil, err
	}
	address := strings.TrimSuffix(issuer.URL, "/") + discoveryPath
	document, err := getDocument(ctx, client, nil, address)
	if err != nil {
		return nil, err
	}
	var discovery struct {
		Issuer  string `json:"issuer"`
		JWKSURI string `json:"jwks_uri"`
	}
	switch err := json.Unmarshal(document.body, &discovery); {
	case err != nil:
		return nil, fmt.Errorf("%s is not a discovery document: %w", address, err)
	case discovery.Issuer != issuer.URL:
		return nil, fmt.Errorf("%s describes the issuer %s, not %s",
			address, quote(discovery.Issuer), quote(issuer.URL))
	case discovery.JWKSURI == "":
		return nil, fmt.Errorf("%s has no jwks_uri", address)
	}
	if document, err = getDocument(ctx, client, document.url, discovery.JWKSURI); err != nil {
		return nil, err
	}
	keys, err := parseKeySet(document.body)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", quote(discovery.JWKSURI), err)
	}
	return keys, nil
}

func newClient(issuer *access.Issuer) (*http.Client, error) {
	transport := &http.Transport{
		Proxy:                  http.ProxyFromEnvironment,
		DisableKeepAlives:      true, // fetches are minutes apart
		MaxResponseHeaderBytes: maxHeaderBytes,
	}
	if len(issuer.CA) > 0 {
		roots := x509.NewCertPool()
		if !roots.AppendCertsFromPEM(issuer.CA) {
			return nil, errors.New("the issuer's CA file has no certificate")
		}
		transport.TLSClientConfig = &tls.Config{RootCAs: roots}
	}
	checkRedirect := func(next *http.Request, earlier []*http.Request) error {
		if len(earlier) > maxRedirects {
			return fmt.Errorf("more than %d redirects", maxRedirects)
		}
		return checkURL(earlier[len(earlier)-1].URL, next.URL)
	}
	return &http.Client{Transport: transport, CheckRedirect: checkRedirect}, nil
}

// checkURL returns an error if someone on the network could replace the document at target. referrer is the URL that
// has led to it, or nil. Plain HTTP is for an issuer on the node's machine, and HTTPS never leads to it.
func checkURL(referrer, target *url.URL) error {
	mayBePlain := isLoopback(target.Hostname()) && (referrer == nil || referrer.Scheme == "http")
	if target.Scheme == "https" || target.Scheme == "http" && mayBePlain {
		return nil
	}
	return fmt.Errorf("%s is not an https URL", quote(target.Redacted()))
}

func isLoopback(host string) bool {
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.IsLoopback() || strings.EqualFold(host, "localhost")
}

type response struct {
	url  *url.URL // after redirects
	body []byte
}

func getDocument(ctx context.Context, client *http.Client, referrer *url.URL, address string) (*response, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, err
	}
	if err := checkURL(referrer, req.URL); err != nil {
		return nil, err
	}
	req.Header.Set("Accept", "application/json, application/jwk-set+json")
	req.Header.Set("User-Agent", "lockd")
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusOK:
	case http.StatusUnauthorized, http.StatusForbidden:
		return nil, fmt.Errorf("%s responds with %d: make it public, or add the issuer with --jwks-file",
			quote(address), resp.StatusCode)
	default:
		return nil, fmt.Errorf("%s responds with %d", quote(address), resp.StatusCode)
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxDocumentBytes+1))
	if err != nil {
		return nil, fmt.Errorf("reading %s: %w", quote(address), err)
	}
	if len(body) > maxDocumentBytes {
		return nil, fmt.Errorf("%s has more than %d bytes", quote(address), maxDocumentBytes)
	}
	return &response{resp.Request.URL, body}, nil
}
