//go:build conformance

package conformance

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// A request is what a client has sent to the proxy.
type request struct {
	ctx    context.Context // cancelled when the client closes the connection
	node   int
	method string
	url    url.URL
	header http.Header
	body   []byte
}

// is reports whether a request is for an action, such as "acquire", or is a batch with such an operation.
func (r request) is(action string) bool {
	return path.Base(r.url.Path) == action || r.isBatch() && bytes.Contains(r.body, []byte(`"`+action+`"`))
}

type connectionKey struct{}

// connection returns what proxy.connections was when the request's connection had been accepted.
func (r request) connection() int64 { return r.ctx.Value(connectionKey{}).(int64) }

func (r request) isBatch() bool { return strings.HasSuffix(r.url.Path, "/v1/batch") }

func (r request) isWithdrawal() bool { return r.is("acquire") && r.url.Query().Has("cancel") }

type response struct {
	status int
	header http.Header
	body   []byte
}

// A handler returns the response to a request. After an error, the proxy closes the client's connection.
type handler func(request) (response, error)

// A fault handles a request in place of the proxy. It may call forward, which sends the request to its node.
type fault func(r request, forward handler) (response, error)

func noFault(r request, forward handler) (response, error) { return forward(r) }

var leaseSecret = regexp.MustCompile(`[0-9a-z]{32}\.[\w-]{16,}`)

// A proxy has one address for each node, and is the only way from a client to the cluster.
type proxy struct {
	addrs       []string
	requests    atomic.Int64 // received so far
	connections atomic.Int64 // accepted so far
	// exposure is a request with a lease's secret in its URL, which real proxies log.
	exposure atomic.Pointer[request]
	// isFull leaves new connections unanswered, as a proxy at its limit does.
	isFull atomic.Bool

	nodes      []string
	flaw       fault // counts as a part of the client: see wrongClients
	log        *log.Logger
	transport  *http.Transport
	servers    []*httptest.Server
	background sync.WaitGroup
	closed     context.Context
	cancel     context.CancelFunc

	mu    sync.Mutex
	fault fault
}

func startProxy(c *cluster, flaw fault, log *log.Logger) *proxy {
	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}} // the nodes are our own
	p := &proxy{nodes: c.urls, flaw: flaw, fault: noFault, log: log, transport: transport}
	p.closed, p.cancel = context.WithCancel(context.Background())
	for node := range p.nodes {
		server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			p.serve(node, w, r)
		}))
		server.Listener, server.Config.ErrorLog = proxyListener{server.Listener, p}, log
		server.Config.ConnContext = func(ctx context.Context, _ net.Conn) context.Context {
			return context.WithValue(ctx, connectionKey{}, p.connections.Load())
		}
		if c.certificate == nil {
			server.Start()
		} else {
			server.TLS = &tls.Config{Certificates: []tls.Certificate{*c.certificate}}
			server.StartTLS()
		}
		p.servers, p.addrs = append(p.servers, server), append(p.addrs, server.URL)
	}
	return p
}

type proxyListener struct {
	net.Listener
	proxy *proxy
}

// Accept holds a new connection back while the proxy is full. Later ones wait in the kernel's backlog.
func (l proxyListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	l.proxy.connections.Add(1)
	for err == nil && l.proxy.isFull.Load() && l.proxy.closed.Err() == nil {
		time.Sleep(100 * time.Millisecond)
	}
	return conn, err
}

func (p *proxy) close() {
	p.cancel()
	for _, server := range p.servers {
		server.CloseClientConnections()
		server.Close()
	}
	p.background.Wait()
	p.transport.CloseIdleConnections()
}

// inject sets the fault for the requests that arrive from now on.
func (p *proxy) inject(f fault) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.fault = f
}

func (p *proxy) serve(node int, w http.ResponseWriter, in *http.Request) {
	id := p.requests.Add(1)
	p.mu.Lock()
	fault := p.fault
	p.mu.Unlock()

	body, err := io.ReadAll(in.Body)
	var out response
	if err == nil {
		p.log.Printf("request %d to node %d: %s %s %s", id, node+1, in.Method, in.URL, body)
		r := request{in.Context(), node, in.Method, *in.URL, in.Header.Clone(), body}
		out, err = p.flaw(r, func(r request) (response, error) {
			if leaseSecret.MatchString(r.url.Path + " " + r.url.RawQuery) {
				p.exposure.Store(&r)
			}
			return fault(r, p.forward)
		})
	}
	if err != nil {
		p.log.Printf("request %d gets no response: %v", id, err)
		panic(http.ErrAbortHandler)
	}
	p.log.Printf("response %d: %d %s", id, out.status, bytes.TrimSpace(out.body))
	for name, values := range out.header {
		w.Header()[name] = values
	}
	w.Header().Del("Lockd-Leader") // the hint would lead around the proxy
	w.Header().Set("Content-Length", fmt.Sprint(len(out.body)))
	w.WriteHeader(out.status)
	if _, err := w.Write(out.body); err != nil {
		p.log.Printf("response %d: %v", id, err)
	}
}

func (p *proxy) forward(r request) (response, error) {
	out, err := http.NewRequestWithContext(r.ctx, r.method, p.nodes[r.node]+r.url.RequestURI(), bytes.NewReader(r.body))
	if err != nil {
		return response{}, err
	}
	out.Header = r.header.Clone()
	out.Header.Del("Accept-Encoding")
	out.Header.Del("Upgrade") // a stream would hide its batches from the scenario
	out.GetBody = nil         // or else the transport could retry for the client
	in, err := p.transport.RoundTrip(out)
	if err != nil {
		return response{}, err
	}
	body, err := io.ReadAll(in.Body)
	return response{in.StatusCode, in.Header, body}, errors.Join(err, in.Body.Close())
}

// errorPage returns a response of the proxy itself, which has no code.
func errorPage(status int) response {
	text := "<html><body><h1>" + http.StatusText(status) + "</h1></body></html>"
	return response{status, http.Header{"Content-Type": {"text/html"}}, []byte(text)}
}
