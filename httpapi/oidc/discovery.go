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

	"lockd/internal/access"
)

const (
	discoveryPath    = "/.well-known/openid-configuration"
	maxDocumentBytes = 1 << 20
	maxHeaderBytes   = 64 << 10
	maxRedirects     = 3
)

// discoveryDocument has the members of an issuer's discovery document that a node uses.
type discoveryDocument struct {
	Issuer  string `json:"issuer"`
	JWKSURI string `json:"jwks_uri"`
}

// discoverKeys fetches an issuer's discovery document, and then the JWKS that it names.
func discoverKeys(ctx context.Context, issuer *access.Issuer) (*keySet, error) {
	client, err := newClient(issuer)
	if err != nil {
		return nil, err
	}
	address := strings.TrimSuffix(issuer.URL, "/") + discoveryPath
	document, err := client.get(ctx, nil, address)
	if err != nil {
		return nil, err
	}
	var discovery discoveryDocument
	switch err := json.Unmarshal(document.body, &discovery); {
	case err != nil:
		return nil, fmt.Errorf("%s is not a discovery document: %w", address, err)
	case discovery.Issuer != issuer.URL:
		return nil, fmt.Errorf("%s describes the issuer %s, not %s",
			address, quote(discovery.Issuer), quote(issuer.URL))
	case discovery.JWKSURI == "":
		return nil, fmt.Errorf("%s has no jwks_uri", address)
	}
	return client.getKeys(ctx, document.url, discovery.JWKSURI)
}

// documentClient fetches the documents of one issuer.
type documentClient struct {
	http   *http.Client
	token  string         // is sent with every request, unless it is empty
	advice map[int]string // what the operator can do about a status
}

func newTransport() *http.Transport {
	return &http.Transport{
		DisableKeepAlives:      true, // fetches are minutes apart
		MaxResponseHeaderBytes: maxHeaderBytes,
	}
}

func newClient(issuer *access.Issuer) (*documentClient, error) {
	transport := newTransport()
	transport.Proxy = http.ProxyFromEnvironment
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
	const needsLogin = "make it public, or add the issuer with --jwks-file"
	return &documentClient{
		http:   &http.Client{Transport: transport, CheckRedirect: checkRedirect},
		advice: map[int]string{http.StatusUnauthorized: needsLogin, http.StatusForbidden: needsLogin},
	}, nil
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

func (c *documentClient) getKeys(ctx context.Context, referrer *url.URL, address string) (*keySet, error) {
	document, err := c.get(ctx, referrer, address)
	if err != nil {
		return nil, err
	}
	keys, err := parseKeySet(document.body)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", quote(address), err)
	}
	return keys, nil
}

func (c *documentClient) get(ctx context.Context, referrer *url.URL, address string) (*response, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, err
	}
	if err := checkURL(referrer, req.URL); err != nil {
		return nil, err
	}
	req.Header.Set("Accept", "application/json, application/jwk-set+json")
	req.Header.Set("User-Agent", "lockd")
	if c.token != "" {
		req.Header.Set("Authorization", "Bearer "+c.token)
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if advice := c.advice[resp.StatusCode]; advice != "" {
		return nil, fmt.Errorf("%s responds with %d: %s", quote(address), resp.StatusCode, advice)
	}
	if resp.StatusCode != http.StatusOK {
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
