package client

import (
	"io"
	"net/http"
	"net/http/httptrace"
	"sync"
	"time"
)

// poolTransport sends requests on the connections of a pool. It adds what an http.Transport does and an http.ClientConn
// does not: it reports each connection to httptrace, and resends a request that is safe to retry if an old connection
// breaks.
type poolTransport struct {
	pool   *connectionPool
	choice connectionChoice
}

func (p *connectionPool) httpClient(choice connectionChoice) *http.Client {
	return &http.Client{Transport: poolTransport{p, choice}, CheckRedirect: refuseRedirect}
}

// RoundTrip implements http.RoundTripper. The body of req must be in memory, because it may stay unclosed.
func (t poolTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	conn, err := t.pool.take(req.Context(), t.choice)
	if err != nil {
		return nil, err
	}
	// This must precede the first byte: without it, sendTraced would count a request as unsent that a node has applied.
	if trace := httptrace.ContextClientTrace(req.Context()); trace != nil && trace.GotConn != nil {
		trace.GotConn(httptrace.GotConnInfo{Reused: conn.isReused})
	}
	sentAt := time.Now()
	resp, err := conn.RoundTrip(req)
	if err == nil {
		return t.handleResponse(conn, sentAt, resp)
	}
	// sendTraced relies on this too: only a connection that was reported as reused is followed by another.
	mayResend := conn.isReused && conn.Err() != nil && isSafeToResend(req)
	t.pool.put(conn)
	if !mayResend {
		return nil, err
	}
	again := req.Clone(req.Context())
	if req.GetBody != nil {
		if again.Body, err = req.GetBody(); err != nil {
			return nil, err
		}
	}
	t.choice.silentSince = sentAt // the others may have broken too
	return t.RoundTrip(again)
}

func isSafeToResend(req *http.Request) bool {
	_, hasKey := req.Header["Idempotency-Key"]
	canRewind := req.GetBody != nil || req.Body == nil || req.Body == http.NoBody
	return canRewind && (hasKey || req.Method == http.MethodGet || req.Method == http.MethodHead)
}

// handleResponse records how a connection has worked, and has it put back at the end of the response.
func (t poolTransport) handleResponse(conn *connection, sentAt time.Time, resp *http.Response) (*http.Response, error) {
	if resp.StatusCode == http.StatusSwitchingProtocols {
		return resp, nil // the body is the connection, and belongs to the caller
	}
	if !conn.isReused {
		conn.isReused = true
		t.pool.closeIf(func(old *connection) bool { return old.isReplaced })
	}
	if resp.StatusCode < http.StatusBadRequest {
		conn.workedAt, conn.gatewayErrors = sentAt, 0
		resp.Body = &pooledBody{ReadCloser: resp.Body, putBack: sync.OnceFunc(func() { t.pool.put(conn) })}
		return resp, nil
	}
	defer t.pool.put(conn)
	resp, failure := readFailure(resp) // only the body shows whether it comes from a node
	if resp == nil {
		return nil, failure
	}
	if codeOf(failure) == "" {
		conn.gatewayErrors++
	} else {
		conn.workedAt, conn.gatewayErrors = sentAt, 0
	}
	return resp, nil
}

// pooledBody puts its connection back at its end.
type pooledBody struct {
	io.ReadCloser
	putBack func()
}

// Read implements io.Reader.
func (b *pooledBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err != nil {
		b.putBack()
	}
	return n, err
}

// Close implements io.Closer.
func (b *pooledBody) Close() error {
	defer b.putBack()
	return b.ReadCloser.Close()
}
