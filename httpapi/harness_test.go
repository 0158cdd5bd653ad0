package httpapi

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/rs/zerolog"

	"lockd/httpapi/guard"
	"lockd/httpapi/webui"
	"lockd/internal/audit"
)

// node is the server under test, with its logs.
type node struct {
	t      *testing.T
	server *Server
	http   *httptest.Server
	logs   *lockedBuffer
	audit  *lockedBuffer
}

// lockedBuffer is a bytes.Buffer that is safe for concurrent use.
type lockedBuffer struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (b *lockedBuffer) Reset() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.buf.Reset()
}

func (b *lockedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.Write(p)
}

func (b *lockedBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.String()
}

func start(t *testing.T, svc Service, configure ...func(*Config)) *node {
	t.Helper()
	n := prepare(t, svc, configure...)
	n.http.Start()
	return n
}

// startTLS starts a server that asks for certificates of an authority.
func startTLS(t *testing.T, svc Service, clients *x509.CertPool) *node {
	t.Helper()
	n := prepare(t, svc)
	n.http.TLS = &tls.Config{ClientAuth: tls.VerifyClientCertIfGiven, ClientCAs: clients}
	n.http.StartTLS()
	return n
}

// prepare returns a server that does not listen yet.
func prepare(t *testing.T, svc Service, configure ...func(*Config)) *node {
	t.Helper()
	n := &node{t: t, logs: new(lockedBuffer), audit: new(lockedBuffer)}
	cfg := Config{
		Config: guard.Config{Logger: zerolog.New(n.logs)}, AuditLog: audit.New(zerolog.New(n.audit).With().Str("node", "n1").Logger()), // as in cmd/lockd
		MetricsPage: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "up 1\n") }),
		WebPages:    webPages,
		Activity:    activityOf(svc),
	}
	for _, f := range configure {
		f(&cfg)
	}
	n.server = New(cfg, svc)
	n.http = httptest.NewUnstartedServer(nil)
	n.http.Config = NewHTTPServer(n.server)
	t.Cleanup(n.stop)
	return n
}

// localRequest returns a request for calling a handler directly. The default Host of
// httptest, example.com, would be refused.
func localRequest(method, path, body string) *http.Request {
	r := httptest.NewRequest(method, path, strings.NewReader(body))
	r.Host = "localhost"
	return r
}

// newContext returns the context of a request that needs no caller.
func newContext() *requestContext {
	return &requestContext{server: &Server{guard: new(guard.Guard)}}
}

func (n *node) stop() {
	n.server.Drain()
	n.http.CloseClientConnections()
	n.http.Close()
}

// answered is a complete response.
type answered struct {
	t      *testing.T
	status int
	header http.Header
	text   string
}

// ask sends a request and reads the response. headers are pairs of name and value, which
// may include Host.
func (n *node) ask(method, path, body string, headers ...string) *answered {
	n.t.Helper()
	res := n.open(context.Background(), method, path, body, headers...)
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if err != nil {
		n.t.Fatalf("%s %s: %v", method, path, err)
	}
	return &answered{n.t, res.StatusCode, res.Header, string(text)}
}

// call is ask without a socket, for tests in virtual time. The server need not listen.
func (n *node) call(method, path, body string, headers ...string) *answered {
	r, w := localRequest(method, path, body), httptest.NewRecorder()
	r.RemoteAddr = "127.0.0.1:1234"
	for i := 0; i < len(headers); i += 2 {
		r.Header.Add(headers[i], headers[i+1])
	}
	n.server.Handler().ServeHTTP(w, r)
	return &answered{n.t, w.Code, w.Header(), w.Body.String()}
}

func (n *node) open(ctx context.Context, method, path, body string, headers ...string) *http.Response {
	n.t.Helper()
	r, err := http.NewRequestWithContext(ctx, method, n.http.URL+path, strings.NewReader(body))
	if err != nil {
		n.t.Fatal(err)
	}
	for i := 0; i < len(headers); i += 2 {
		if headers[i] == "Host" {
			r.Host = headers[i+1]
		}
		r.Header.Add(headers[i], headers[i+1])
	}
	res, err := n.http.Client().Do(r)
	if err != nil {
		n.t.Fatalf("%s %s: %v", method, path, err)
	}
	return res
}

// raw sends bytes on a new connection and returns it.
func (n *node) raw(text string) net.Conn {
	n.t.Helper()
	conn, err := net.Dial("tcp", n.http.Listener.Addr().String())
	if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() { conn.Close() })
	if _, err := io.WriteString(conn, text); err != nil {
		n.t.Fatal(err)
	}
	return conn
}

func (a *answered) object() map[string]any {
	a.t.Helper()
	var object map[string]any
	if err := json.Unmarshal([]byte(a.text), &object); err != nil {
		a.t.Fatalf("%q is no JSON object: %v", a.text, err)
	}
	return object
}

// wantJSON checks the status and the complete body.
// wantStatus returns the text of an answer that must have the status.
func (a *answered) wantStatus(status int) string {
	a.t.Helper()
	if a.status != status {
		a.t.Fatalf("status %d: %s, want %d", a.status, a.text, status)
	}
	return a.text
}

func (a *answered) wantJSON(status int, body string) {
	a.t.Helper()
	if a.status != status || strings.TrimSuffix(a.text, "\n") != body {
		a.t.Errorf("got %d\n%s\nwant %d\n%s", a.status, a.text, status, body)
	}
	if got := a.header.Get("Content-Type"); got != "application/json" {
		a.t.Errorf("Content-Type %q", got)
	}
}

// wantProblem checks the status, the code and the members that every problem has.
func (a *answered) wantProblem(status int, code string) map[string]any {
	a.t.Helper()
	if a.status != status {
		a.t.Fatalf("status %d, want %d %s: %s", a.status, status, code, a.text)
	}
	if got := a.header.Get("Content-Type"); got != "application/problem+json" {
		a.t.Errorf("Content-Type %q", got)
	}
	p := a.object()
	if p["code"] != code || p["type"] != "urn:lockd:error:"+code || p["status"] != float64(status) {
		a.t.Errorf("problem %s, want code %s", a.text, code)
	}
	for _, name := range []string{"title", "detail"} {
		if text, _ := p[name].(string); text == "" {
			a.t.Errorf("problem without %s: %s", name, a.text)
		}
	}
	return p
}

// wantInvalid checks that the response is a 400 for the given field.
func (a *answered) wantInvalid(field string) {
	a.t.Helper()
	if p := a.wantProblem(http.StatusBadRequest, "invalid_request"); p["field"] != field {
		a.t.Errorf("field %v, want %q: %s", p["field"], field, a.text)
	}
}

const acquirePath = "/v1/namespaces/jobs/locks/nightly/acquire"

var fakeLeaseSecret = newLeaseProofs(fakeLeaseKeys).leaseSecret(fakeID)

// readAnswer reads a response from a raw connection.
func readAnswer(t *testing.T, conn net.Conn) *answered {
	t.Helper()
	res, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if err != nil {
		t.Fatal(err)
	}
	return &answered{t, res.StatusCode, res.Header, string(text)}
}

func itoa(n int) string { return strconv.Itoa(n) }

func webPages(rest http.Handler) http.Handler { return webui.New(rest, func() bool { return false }) }
