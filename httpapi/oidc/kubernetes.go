package oidc

// A node in a pod gets the URL and the keys of its cluster's issuer from the API server, where every service account
// may read them. Discovery would not do: the API server refuses anonymous callers, and its jwks_uri may name another
// host, which a pod need not be able to reach, and which must not see the node's token.
//
// An API server that leaves the signing to another service may lack that service's keys, as has been reported of EKS.
// The node's own token shows this, because it is a JWT of the same issuer. Only then does the node turn to the issuer's
// URL, by ordinary discovery and without the token. Elsewhere, that URL is often a mere name that nobody serves.

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"lockd/internal/access"
)

const clusterKeysPath = "/openid/v1/jwks"

// serviceAccount is how a pod reaches its API server.
type serviceAccount struct {
	dir    string // has the files token and ca.crt
	getenv func(name string) string
}

var podServiceAccount = serviceAccount{dir: "/var/run/secrets/kubernetes.io/serviceaccount", getenv: os.Getenv}

var apiServerAdvice = map[int]string{
	http.StatusUnauthorized: "the API server does not accept the token of this pod's service account",
	http.StatusForbidden:    "bind this pod's service account to the ClusterRole system:service-account-issuer-discovery",
	http.StatusNotFound:     "the API server publishes its keys only if its --service-account-issuer is an https URL",
}

// fetchClusterKeys returns the keys with which the cluster signs the JWTs of service accounts, and their issuer's URL.
func (a serviceAccount) fetchClusterKeys(ctx context.Context) (*keySet, error) {
	host, port := a.getenv("KUBERNETES_SERVICE_HOST"), a.getenv("KUBERNETES_SERVICE_PORT")
	if host == "" || port == "" {
		return nil, errors.New("this node does not run in a pod, because KUBERNETES_SERVICE_HOST or " +
			"KUBERNETES_SERVICE_PORT is not set: give the issuer a url in place of kubernetes: true")
	}
	server := "https://" + net.JoinHostPort(host, port)
	client, err := a.newClient()
	if err != nil {
		return nil, err
	}
	document, err := client.get(ctx, nil, server+discoveryPath)
	if err != nil {
		return nil, err
	}
	var discovery discoveryDocument
	if err := json.Unmarshal(document.body, &discovery); err != nil {
		return nil, fmt.Errorf("%s is not a discovery document: %w", document.url, err)
	}
	if discovery.Issuer == "" {
		return nil, fmt.Errorf("%s names no issuer", document.url)
	}
	keys, err := client.getKeys(ctx, nil, server+clusterKeysPath)
	if err != nil {
		return nil, err
	}
	if keys.lacksKeyOf(client.token) {
		keys, err = discoverKeys(ctx, &access.Issuer{URL: discovery.Issuer})
		if err != nil {
			return nil, fmt.Errorf("the API server does not publish the key of this pod's own token, so the node "+
				"must be able to reach the issuer %s: %w", quote(discovery.Issuer), err)
		}
	}
	keys.issuerURL = discovery.Issuer
	return keys, nil
}

// lacksKeyOf reports whether a token is a JWT that none of the keys has signed.
func (s *keySet) lacksKeyOf(token string) bool {
	jwt, err := parseJWT(token)
	return err == nil && !s.verifies(jwt)
}

// newClient returns a client for one fetch, because the kubelet replaces both files while the pod runs. The client
// uses no proxy and follows no redirect, so only the API server gets the token.
func (a serviceAccount) newClient() (*documentClient, error) {
	token, err := a.readFile("token")
	if err != nil {
		return nil, err
	}
	ca, err := a.readFile("ca.crt")
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM([]byte(ca)) {
		return nil, fmt.Errorf("%s has no certificate", filepath.Join(a.dir, "ca.crt"))
	}
	transport := newTransport()
	transport.TLSClientConfig = &tls.Config{RootCAs: roots}
	stayAtServer := func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return &documentClient{
		http: &http.Client{Transport: transport, CheckRedirect: stayAtServer}, token: token, advice: apiServerAdvice,
	}, nil
}

func (a serviceAccount) readFile(name string) (string, error) {
	path := filepath.Join(a.dir, name)
	content, err := os.ReadFile(path)
	text := strings.TrimSpace(string(content))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return "", fmt.Errorf("%s is missing: set automountServiceAccountToken: true in this node's pod", path)
	case err != nil:
		return "", err
	case text == "":
		return "", fmt.Errorf("%s is empty", path)
	}
	return text, nil
}
