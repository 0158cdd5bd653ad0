package httpapi

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"maps"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"lockd/httpapi/guard"
	"lockd/internal/batchstream"
)

// A busy Go client upgrades a connection to a stream of batches or of multi-locks: see package batchstream. Each frame
// passes serveRequest with the headers of the upgrade, so access, quotas and metrics apply to it as to a request.

const (
	// frameTimeout is for writing a response and reading the next frame. Clients close an idle stream sooner.
	frameTimeout = guard.WriteTimeout
	// lastFrameTimeout is for the response that a stream still owes when the node ends it.
	lastFrameTimeout = time.Second

	// leaderInFrame replaces the leader's address, because a proxy that hides it from clients cannot see into frames.
	// It is no address, so it only makes the client ask again in a request.
	leaderInFrame = "another node"

	switchToFrames = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: " + batchstream.Protocol +
		"\r\n\r\n"
)

// errFrameWithoutLane refuses a batch whose grants the node would have to take back if their frame is not sent (R13).
var errFrameWithoutLane = invalidField("lane", "is required on a stream")

// batchStreams tracks the open streams, which http.Server has forgotten.
type batchStreams struct {
	serving context.Context
	open    sync.WaitGroup

	mu     sync.Mutex
	ctx    context.Context // of the streams since the last call of endAll, or nil
	cancel context.CancelFunc
}

// begin returns the context of a new stream, unless the node is shutting down. The stream must call open.Done.
func (b *batchStreams) begin() (_ context.Context, ok bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.serving.Err() != nil {
		return nil, false
	}
	if b.ctx == nil {
		b.ctx, b.cancel = context.WithCancel(b.serving)
	}
	b.open.Add(1)
	return b.ctx, true
}

// endAll closes the idle streams, and the others after their current frames.
func (b *batchStreams) endAll() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ctx != nil {
		b.cancel()
		b.ctx = nil
	}
}

// CloseStreams calls Drain, and waits until the streams have sent their last responses, as
// http.Server.Shutdown does for requests.
func (s *Server) CloseStreams() {
	s.Drain()
	s.batchStreams.endAll() // its lock orders each call of open.Add before the wait
	s.batchStreams.open.Wait()
}

// asksForStream is false for every request of a web page, which can set neither of these headers for a POST.
func asksForStream(r *http.Request) bool {
	hasStreams := r.URL.Path == batchPath || r.URL.Path == batchstream.ReleasePath
	return hasStreams && r.Method == http.MethodPost && r.ProtoAtLeast(1, 1) &&
		r.Header.Get("Upgrade") == batchstream.Protocol && strings.EqualFold(r.Header.Get("Connection"), "upgrade")
}

// serveUpgrade serves a request, and keeps the connection as a stream only if that has succeeded.
func (s *Server) serveUpgrade(w http.ResponseWriter, r *http.Request) {
	response := &frameResponse{status: http.StatusOK, header: make(http.Header)}
	s.serveRequest(response, r)
	if response.status != http.StatusOK || response.isLast() || !s.tryStream(w, r, response) {
		maps.Copy(w.Header(), response.header)
		w.WriteHeader(response.status)
		if _, err := w.Write(response.body); err != nil {
			s.cfg.Logger.Debug().Err(err).Msg("could not send the response to a request for a stream")
		}
	}
}

// tryStream serves the connection as a stream until that ends. It returns false if it has not touched w.
func (s *Server) tryStream(w http.ResponseWriter, r *http.Request, first *frameResponse) bool {
	ctx, ok := s.batchStreams.begin()
	if !ok {
		return false
	}
	defer s.batchStreams.open.Done()
	conn, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return false // as under HTTP/2
	}
	// net/http cancels r's context after any failed read, even one that a departureWatch has interrupted.
	clientContext, noteDeparture := context.WithCancel(context.WithoutCancel(r.Context()))
	defer noteDeparture()
	stream := &batchStream{
		server: s, conn: conn, reader: buffered.Reader, request: r.Clone(clientContext), response: first,
		hasMultilocks: r.URL.Path == batchstream.ReleasePath, noteDeparture: noteDeparture,
	}
	stream.httpServer, _ = r.Context().Value(http.ServerContextKey).(*http.Server)
	defer stream.setState(http.StateClosed)
	defer conn.Close()
	err = stream.serve(ctx)
	s.cfg.Logger.Debug().AnErr("reason", err).Str("address", r.RemoteAddr).Str("route", r.URL.Path).
		Msg("a stream has ended")
	return true
}

// batchStream is one upgraded connection. It belongs to the goroutine of its request.
type batchStream struct {
	server     *Server
	httpServer *http.Server // may be nil
	conn       net.Conn
	reader     *bufio.Reader
	request    *http.Request
	response   *frameResponse
	body       bytes.Buffer

	hasMultilocks bool
	noteDeparture func() // cancels the context of request
}

// serve sends the current response, and then serves frames until the connection fails or ctx ends.
func (b *batchStream) serve(ctx context.Context) error {
	defer context.AfterFunc(ctx, b.hurry)()
	b.request.Body = io.NopCloser(&b.body)
	b.setState(http.StateActive)
	for frame := []byte(switchToFrames); ; frame = frame[:0] {
		if err := b.conn.SetDeadline(time.Now().Add(frameTimeout)); err != nil {
			return err
		}
		if ctx.Err() != nil { // the new deadline may have replaced those of hurry
			b.hurry()
			b.response.markLast()
		}
		if leader := b.response.header["Lockd-Leader"]; len(leader) > 0 {
			leader[0] = leaderInFrame
		}
		frame = batchstream.AppendResponse(frame, b.response.status, b.response.header, b.response.body)
		if _, err := b.conn.Write(frame); err != nil || b.response.isLast() {
			return err
		}
		if cap(frame) > maxKeptBufferBytes || b.body.Cap() > maxKeptBufferBytes {
			frame, b.response.body, b.body = nil, nil, bytes.Buffer{}
		}
		if err := b.serveFrame(); err != nil {
			return err
		}
	}
}

// serveFrame reads a frame and sets the response. Until the frame is complete, the listener may evict the stream.
func (b *batchStream) serveFrame() error {
	b.setState(http.StateIdle)
	err := batchstream.Read(b.reader, &b.body, maxBatchBodyBytes)
	isTooLarge := errors.Is(err, batchstream.ErrTooLarge)
	if err != nil && !isTooLarge {
		return err
	}
	b.setState(http.StateActive)
	b.response.reset()
	if isTooLarge { // the handler refuses it by its length
		b.request.ContentLength = maxBatchBodyBytes + 1
		b.response.markLast()
		b.server.serveRequest(b.response, b.request)
		return nil
	}
	if b.hasMultilocks {
		path, key, err := batchstream.CutMultilockRequest(&b.body)
		if err != nil {
			return err
		}
		b.request.URL.Path, b.request.Header[idempotencyHeader] = path, []string{key}
		if path == batchstream.AcquirePath {
			defer watchForDeparture(b.conn, b.reader, b.noteDeparture)()
		}
	}
	b.request.ContentLength = int64(b.body.Len())
	b.server.serveRequest(b.response, b.request)
	return nil
}

// hurry ends the wait for a frame, and bounds that for room to write. It is safe for concurrent use.
func (b *batchStream) hurry() {
	now := time.Now()
	if errors.Join(b.conn.SetReadDeadline(now), b.conn.SetWriteDeadline(now.Add(lastFrameTimeout))) != nil {
		b.conn.Close()
	}
}

// setState continues the reports that http.Server ends at an upgrade. The listener needs them to evict idle
// connections, and to forget closed ones.
func (b *batchStream) setState(state http.ConnState) {
	if b.httpServer != nil && b.httpServer.ConnState != nil {
		b.httpServer.ConnState(b.conn, state)
	}
}

// frameResponse is the http.ResponseWriter of a frame.
type frameResponse struct {
	status int
	header http.Header
	body   []byte
}

func (f *frameResponse) Header() http.Header { return f.header }

func (f *frameResponse) WriteHeader(status int) { f.status = status }

func (f *frameResponse) Write(b []byte) (int, error) {
	f.body = append(f.body, b...)
	return len(b), nil
}

func (f *frameResponse) reset() {
	clear(f.header)
	f.status, f.body = http.StatusOK, f.body[:0]
}

func (f *frameResponse) markLast() { f.header.Set("Connection", "close") }

func (f *frameResponse) isLast() bool { return len(f.header["Connection"]) > 0 }
