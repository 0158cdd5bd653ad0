// Package pageproxy is the server of "lockd ui". It serves a cluster's web pages to a browser that has neither the
// cluster's CA nor an access token, and adds the credentials of the user who started it.
//
// Every user of the machine can connect to a loopback port, and so can every site that the browser shows. The pages
// are therefore under a secret path. guard.go decides which requests are forwarded, and proxy.go forwards them.
package pageproxy

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"
)

const (
	// responseTimeout is how long one node may take for a page. A page makes several calls, and in an outage each of
	// them can take seconds.
	responseTimeout = 16 * time.Second
	maxPageBytes    = 16 << 20
)

// Config says how a Proxy reaches the cluster. Its functions are called from many goroutines.
type Config struct {
	// Nodes are tried in this order. There is at least one. A URL may have a proxy's sub-path, user and password.
	Nodes []*url.URL
	// Authorize adds the credentials to a request.
	Authorize func(*http.Request) error
	// Send sends a request once, and follows no redirect.
	Send func(*http.Request) (*http.Response, error)
}

// Proxy is the handler for a listener on loopback.
type Proxy struct {
	config  Config
	secret  string
	current atomic.Int64 // the index of the node that gets the next request
}

// New returns a Proxy with a new secret.
func New(config Config) *Proxy { return &Proxy{config: config, secret: rand.Text()} }

// StartPath returns the path of the start page. Whoever knows it can use the credentials.
func (p *Proxy) StartPath() string { return "/" + p.secret + pagesPath }

func (p *Proxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	uri, refused := p.admit(r)
	if refused != nil {
		refused.write(w, r)
		return
	}
	response, err := p.forward(r, uri)
	switch {
	case err != nil && r.Method == http.MethodPost:
		detail := "the form may or may not have taken effect, so reload the page before you try again: " + err.Error()
		(&refusal{http.StatusBadGateway, detail}).write(w, r)
	case err != nil:
		(&refusal{http.StatusBadGateway, "lockd ui reaches no node: " + err.Error()}).write(w, r)
	case response.status == http.StatusUnauthorized:
		// The node's page would ask for a token, which would never be forwarded.
		refusedCredentials.write(w, r)
	default:
		response.write(w)
	}
}

// forward returns the first response that is no failure of its node. If there is none, it prefers a page that
// explains the outage to an error. A form goes to one node only: it may have taken effect there, and only a person can
// decide whether to send it again.
func (p *Proxy) forward(r *http.Request, uri string) (*page, error) {
	nodes := p.config.Nodes
	attempts := len(nodes)
	if r.Method == http.MethodPost {
		attempts = 1
	}
	var failurePage *page
	var failures []string
	first := int(p.current.Load())
	for i := range attempts {
		index := (first + i) % len(nodes)
		response, err := p.fetch(r, nodes[index], uri)
		if err == nil && !response.isNodeFailure() {
			p.current.Store(int64(index))
			return response, nil
		}
		// Also if the browser has given up: otherwise a frozen node would get every request.
		p.current.Store(int64((index + 1) % len(nodes)))
		if err != nil {
			failures = append(failures, fmt.Sprintf("%s: %v", nodes[index].Host, err))
		} else {
			failurePage = response
		}
		if r.Context().Err() != nil {
			break
		}
	}
	if failurePage != nil {
		return failurePage, nil
	}
	return nil, errors.New(strings.Join(failures, "; "))
}

// fetch sends the browser's request to one node. It reads the whole response, so that another node can take over if
// this one dies halfway.
func (p *Proxy) fetch(r *http.Request, node *url.URL, uri string) (*page, error) {
	ctx, cancel := context.WithTimeout(r.Context(), responseTimeout)
	defer cancel()
	request, err := newNodeRequest(ctx, r, node, uri)
	if err != nil {
		return nil, err
	}
	if err := p.config.Authorize(request); err != nil {
		return nil, err
	}
	response, err := p.config.Send(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(http.MaxBytesReader(nil, response.Body, maxPageBytes))
	if err != nil {
		return nil, fmt.Errorf("read the page: %w", err)
	}
	// The error page of a proxy in front of the node may quote the request.
	if _, credentials, _ := strings.Cut(request.Header.Get("Authorization"), " "); credentials != "" {
		body = bytes.ReplaceAll(body, []byte(credentials), []byte("(hidden)"))
	}
	return &page{response.StatusCode, response.Header, body}, nil
}

// newNodeRequest passes on none of the browser's headers but the type of a form. Referer has the secret, and the
// cookies are those of every other program on 127.0.0.1.
func newNodeRequest(ctx context.Context, r *http.Request, node *url.URL, uri string) (*http.Request, error) {
	base := node.Scheme + "://" + node.Host + strings.TrimRight(node.EscapedPath(), "/")
	request, err := http.NewRequestWithContext(ctx, r.Method, base+uri, nil)
	if err != nil {
		return nil, err
	}
	if r.Method == http.MethodPost {
		request.Body, request.ContentLength = r.Body, r.ContentLength
		request.Header["Content-Type"] = r.Header["Content-Type"]
	}
	if node.User != nil { // an access token replaces it, as in the client
		password, _ := node.User.Password()
		request.SetBasicAuth(node.User.Username(), password)
	}
	return request, nil
}

// page is a node's response.
type page struct {
	status int
	header http.Header
	body   []byte
}

// isNodeFailure reports whether another node may do better. A node of another cluster responds with 421.
func (p *page) isNodeFailure() bool {
	return p.status >= http.StatusBadGateway || p.status == http.StatusMisdirectedRequest
}

func (p *page) write(w http.ResponseWriter) {
	maps.Copy(w.Header(), p.header)
	// A browser would send a cookie to every port of 127.0.0.1. The others describe the connection to the node.
	for _, name := range []string{"Set-Cookie", "Connection", "Keep-Alive", "Content-Length"} {
		w.Header().Del(name)
	}
	protectSecret(w.Header())
	w.WriteHeader(p.status)
	w.Write(p.body) // fails only if the browser has gone
}
