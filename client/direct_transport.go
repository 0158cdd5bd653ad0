package client

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/http/httptrace"
	"strings"
	"sync/atomic"
	"unicode"
)

// An http.Transport has two goroutines for each connection, and passes every request and response through them. For
// the small requests of a lock, that is a fifth of the client's CPU time. A directTransport writes and reads in the
// goroutine of its caller instead. Package http still does the encoding and the parsing.

// maxHeaderBytes bounds what precedes the body of a response.
const maxHeaderBytes = 1 << 20

// directTransport sends HTTP/1.1 requests to the nodes that need no proxy, and leaves the others to an http.Transport.
// Of an httptrace.ClientTrace, it calls only GotConn.
type directTransport struct {
	standard *http.Transport // also has the settings
	conns    connCache
}

// RoundTrip implements http.RoundTripper. The body of the request must be in memory.
func (t *directTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	if !t.isDirect(req) {
		return t.standard.RoundTrip(req)
	}
	for {
		conn, err := t.conns.get(req.Context(), t.standard, endpointOf(req.URL))
		if err != nil {
			return nil, err
		}
		isReused := conn.isReused
		if trace := httptrace.ContextClientTrace(req.Context()); trace != nil && trace.GotConn != nil {
			trace.GotConn(httptrace.GotConnInfo{Conn: conn.Conn, Reused: isReused})
		}
		resp, hasResponded, err := t.exchange(conn, req)
		// The server may have closed an idle connection while the request was on its way.
		if hasResponded || !isReused || !isReplayable(req) || req.Context().Err() != nil {
			return resp, err
		}
		if req.GetBody != nil {
			retry := *req
			if retry.Body, err = req.GetBody(); err != nil {
				return nil, err
			}
			req = &retry
		}
	}
}

func (t *directTransport) isDirect(req *http.Request) bool {
	if !canProbeSockets || req.URL.Scheme != "http" && req.URL.Scheme != "https" {
		return false
	}
	if strings.ContainsFunc(req.URL.Host, func(r rune) bool { return r > unicode.MaxASCII }) {
		return false // only package http can convert the name for DNS
	}
	if t.standard.Proxy == nil {
		return true
	}
	proxy, err := t.standard.Proxy(req)
	return proxy == nil && err == nil // the standard transport reports the error
}

// isReplayable has the rule of http.Transport for which requests may be sent twice.
func isReplayable(req *http.Request) bool {
	_, hasKey := req.Header["Idempotency-Key"]
	return hasKey || req.Method == http.MethodGet || req.Method == http.MethodHead
}

// exchange sends a request once. hasResponded reports whether any byte has come back. The connection is closed after
// an error, and otherwise belongs to the body of the response.
func (t *directTransport) exchange(conn *directConn, req *http.Request) (_ *http.Response, hasResponded bool, _ error) {
	body := &directBody{ctx: req.Context(), conn: conn, cache: &t.conns}
	body.stopWatching = context.AfterFunc(body.ctx, conn.abort)
	writeErr := req.Write(conn.writer)
	if writeErr == nil {
		writeErr = conn.writer.Flush()
	}
	if writeErr != nil && !conn.hasInput() {
		return nil, false, body.fail(writeErr)
	}
	// After a failed write, the server may have explained why it has closed the connection.
	conn.input.N = maxHeaderBytes
	if _, err := conn.reader.Peek(1); err != nil {
		return nil, false, body.fail(err)
	}
	resp, err := readFinalResponse(conn.reader, req)
	if err != nil {
		return nil, true, body.fail(fmt.Errorf("read the response: %w", err))
	}
	conn.input.N = math.MaxInt64
	body.isReusable = writeErr == nil && !resp.Close
	if resp.Body == http.NoBody {
		body.finish(true)
	} else {
		body.content, resp.Body = resp.Body, body
	}
	return resp, true, nil
}

// readFinalResponse skips informational responses, which a proxy may send.
func readFinalResponse(reader *bufio.Reader, req *http.Request) (*http.Response, error) {
	for {
		resp, err := http.ReadResponse(reader, req)
		if err != nil || resp.StatusCode >= http.StatusOK {
			return resp, err
		}
		if resp.StatusCode == http.StatusSwitchingProtocols {
			return nil, errors.New("the server has switched to another protocol")
		}
	}
}

// directBody is the body of a response. Close may be called while Read blocks.
type directBody struct {
	ctx          context.Context // of the request
	conn         *directConn
	cache        *connCache
	stopWatching func() bool // returns false if ctx has aborted the connection
	isReusable   bool
	content      io.Reader
	readErr      error // ends all further reads, because the connection may serve another request by then
	isFinished   atomic.Bool
}

// Read implements io.Reader.
func (b *directBody) Read(p []byte) (n int, err error) {
	if b.readErr != nil {
		return 0, b.readErr
	}
	n, err = b.content.Read(p)
	if err == io.EOF {
		b.finish(true)
	} else if err != nil {
		err = b.fail(err)
	}
	b.readErr = err
	return n, err
}

// Close implements io.Closer. It does not wait for the rest of the body, which may be an endless stream.
func (b *directBody) Close() error {
	b.finish(false)
	return nil
}

// fail closes the connection, and returns the error for the caller.
func (b *directBody) fail(err error) error {
	b.finish(false)
	if b.ctx.Err() != nil {
		return context.Cause(b.ctx)
	}
	return err
}

// finish gives up the connection. Only a complete response leaves it ready for the next request.
func (b *directBody) finish(isComplete bool) {
	if b.isFinished.Swap(true) {
		return
	}
	if b.stopWatching() && isComplete && b.isReusable {
		b.cache.put(b.conn)
	} else {
		b.conn.abort()
	}
}

// CloseIdleConnections is called by http.Client. The connections that are in use close when their requests complete.
func (t *directTransport) CloseIdleConnections() {
	t.standard.CloseIdleConnections()
	t.conns.close()
}
