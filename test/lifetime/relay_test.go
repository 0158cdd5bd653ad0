package lifetime

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"lockd/api"
	"lockd/client"
)

// copyLifetime is well below the two minutes for which lockd remembers a key.
const copyLifetime = 30 * time.Second

// A relay is a proxy that can do two things that networks do: deliver a second copy of a request
// much later, and make the address of the leader mean another server.
type relay struct {
	route route
	nodes []string

	batchedGrants atomic.Int64

	mu       sync.Mutex
	requests int
	copies   []requestCopy
	hint     string // replaces the address of the leader; "" hides it
}

// A requestCopy is a request with an Idempotency-Key that has succeeded, or a batch whose results are all final. A copy
// of any other request may rightly take effect.
type requestCopy struct {
	request client.Request
	sent    time.Duration
}

func (w *world) startRelay() *relay {
	r := &relay{nodes: w.cluster.addrs(restPort)}
	transport := &http.Transport{MaxIdleConnsPerHost: 8}
	server := httptest.NewServer(http.HandlerFunc(func(out http.ResponseWriter, in *http.Request) {
		body, err := io.ReadAll(in.Body)
		if err != nil {
			http.Error(out, err.Error(), http.StatusBadGateway)
			return
		}
		in.Body = io.NopCloser(bytes.NewReader(body))
		in.Header.Del("Upgrade") // it could copy no batch of a stream
		duplicate := requestCopy{sent: now(), request: client.Request{
			Method: in.Method, Path: in.RequestURI, IdempotencyKey: in.Header.Get("Idempotency-Key"),
			Body: json.RawMessage(body),
		}}
		proxy := httputil.ReverseProxy{
			Transport: transport,
			ErrorLog:  w.log,
			Rewrite:   func(p *httputil.ProxyRequest) { p.SetURL(&url.URL{Scheme: "http", Host: r.nextNode()}) },
			ModifyResponse: func(response *http.Response) error {
				return r.handleResponse(duplicate, response)
			},
		}
		proxy.ServeHTTP(out, in)
	}))
	w.t.Cleanup(func() {
		server.CloseClientConnections()
		server.Close()
		transport.CloseIdleConnections()
	})
	r.route = route{"relay", []string{server.Listener.Addr().String()}}
	return r
}

func (r *relay) nextNode() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.requests++
	return r.nodes[r.requests%len(r.nodes)]
}

func (r *relay) handleResponse(duplicate requestCopy, response *http.Response) (err error) {
	isRemembered := duplicate.request.IdempotencyKey != ""
	if duplicate.request.Path == batchPath && response.StatusCode == http.StatusOK {
		if isRemembered, err = r.inspectBatch(response); err != nil {
			return err
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	response.Header.Del("Lockd-Leader")
	if r.hint != "" {
		response.Header.Set("Lockd-Leader", r.hint)
	}
	if isRemembered && response.StatusCode == http.StatusOK {
		r.copies = append(slices.DeleteFunc(r.copies, requestCopy.isTooOld), duplicate)
	}
	return nil
}

// inspectBatch counts the grants in the response to a batch, and reports whether all results are final.
func (r *relay) inspectBatch(response *http.Response) (isFinal bool, err error) {
	body, err := io.ReadAll(response.Body)
	if err := errors.Join(err, response.Body.Close()); err != nil {
		return false, err
	}
	response.Body = io.NopCloser(bytes.NewReader(body))
	var batch api.BatchResults
	if err := json.Unmarshal(body, &batch); err != nil {
		return false, err
	}
	isFinal = true
	for _, result := range batch.Results {
		isFinal = isFinal && result.IsFinal()
		if result.Lease != "" {
			r.batchedGrants.Add(1)
		}
	}
	return isFinal, nil
}

func (c requestCopy) isTooOld() bool { return now()-c.sent > copyLifetime }

func (r *relay) setHint(addr string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.hint = addr
}

// copiesOf returns the requests for an action, such as "release", that were sent after a time.
func (r *relay) copiesOf(action string, since time.Duration) (requests []client.Request) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, c := range r.copies {
		if c.sent > since && !c.isTooOld() && strings.HasSuffix(c.request.Path, "/"+action) {
			requests = append(requests, c.request)
		}
	}
	return requests
}
