package client

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptrace"
	"slices"
	"sync"
	"time"

	"lockd/internal/batchstream"
)

// A busy client upgrades connections to streams, on which a batch costs a write and a read: see package batchstream.
// A stream only replaces http.Client.Do. So timeouts, hedges, hints, the check of the cluster and ObserveCall treat a
// frame like a request, and a slow node costs a stream its connection no sooner than it would cost a request.

const (
	// A client is busy after busyBatches batches, each within busyInterval of the last.
	busyBatches  = 8
	busyInterval = time.Second
	// streamIdleTimeout is less than that of a node.
	streamIdleTimeout = 20 * time.Second
	// requestInterval is how often a node still gets a batch as a request. That keeps a connection open which
	// keepalives can adopt, as they cannot use a stream.
	requestInterval = idleConnTimeout / 4
	// streamPause is how long a client opens no stream after one was refused, or has failed.
	streamPause = time.Minute
)

// streamPolicy decides when a client opens a stream.
type streamPolicy struct {
	isOff bool

	mu          sync.Mutex
	streak      int
	lastBatchAt time.Duration
	pausedUntil time.Duration
	isOpening   bool
}

func (p *streamPolicy) noteBatch(now time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if now-p.lastBatchAt > busyInterval {
		p.streak = 0
	}
	p.streak, p.lastBatchAt = min(p.streak+1, busyBatches+1), now
}

// beginOpening reports whether a batch should open a stream, and must then call endOpening. Only one does so at a
// time: if a node is swamped with handshakes, the others and its own hedge use the connections that are open.
func (p *streamPolicy) beginOpening(now time.Duration) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.isOpening || p.streak <= busyBatches || now < p.pausedUntil {
		return false
	}
	p.isOpening = true
	return true
}

func (p *streamPolicy) endOpening() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.isOpening = false
}

func (p *streamPolicy) pause(now time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.pausedUntil = now + streamPause
}

// doBatch is http.Client.Do for a batch with a lane. After trouble with a stream, it sends the batch again as a
// request, which the lane makes safe (R31).
func (c *Client) doBatch(node string, req *http.Request, body []byte) (*http.Response, error) {
	now, key := c.clock(), c.poolKey(node)
	c.streamPolicy.noteBatch(now)
	pool, err := c.transports.pool(&c.Credentials, key)
	if err != nil {
		return nil, err
	}
	if int64(now) >= pool.requestDueAt.Load() {
		pool.requestDueAt.Store(int64(now + requestInterval))
		return pool.Do(req)
	}
	upgraded, err := c.transports.pool(&c.Credentials, streamPoolKey(key))
	if err != nil {
		return nil, err
	}
	var resp *http.Response
	if stream := upgraded.streams.take(streamKeyOf(req)); stream != nil {
		resp, err = stream.roundTrip(req, body)
	} else if c.streamPolicy.beginOpening(now) {
		resp, err = c.upgrade(upgraded, req, body)
		c.streamPolicy.endOpening()
	} else {
		return pool.Do(req)
	}
	if err == nil {
		return resp, nil
	}
	c.streamPolicy.pause(c.clock())
	if err := context.Cause(req.Context()); err != nil {
		return nil, err
	}
	return pool.Do(req)
}

var errUpgradeRefused = errors.New("a proxy has refused the upgrade")

// upgrade sends a batch as a request that asks for a stream. It leaves req unused.
func (c *Client) upgrade(pool *connectionPool, req *http.Request, body []byte) (*http.Response, error) {
	asking := req.Clone(req.Context())
	asking.Body = io.NopCloser(bytes.NewReader(body))
	asking.Header.Set("Connection", "Upgrade")
	asking.Header.Set("Upgrade", batchstream.Protocol)
	resp, err := pool.Do(asking)
	if err != nil {
		return nil, err
	}
	conn, isUpgraded := resp.Body.(io.ReadWriteCloser)
	switch {
	case isUpgraded:
		stream := &batchStream{key: streamKeyOf(req), home: &pool.streams, conn: conn, reader: bufio.NewReader(conn)}
		return stream.exchange(req, nil)
	case resp.StatusCode == http.StatusOK: // the node is older, or a proxy has dropped the headers
		c.streamPolicy.pause(c.clock())
	case resp.Header.Get(clusterHeader) == "":
		resp.Body.Close()
		return nil, errUpgradeRefused
	}
	return resp, nil
}

// streamKey has what can differ between the requests of one pool. A stream has the headers of its upgrade for ever, so
// a new access token needs a new stream.
type streamKey struct{ host, path, authorization, cluster string }

func streamKeyOf(req *http.Request) streamKey {
	return streamKey{req.URL.Host, req.URL.Path, req.Header.Get("Authorization"), req.Header.Get(clusterHeader)}
}

// batchStream is an upgraded connection. It has one batch in flight, so that a stalled group delays no other.
type batchStream struct {
	key    streamKey
	home   *idleStreams
	conn   io.ReadWriteCloser
	reader *bufio.Reader
	frame  []byte
	expiry *time.Timer // guarded by home.mu
}

// roundTrip sends the body of req as a frame.
func (s *batchStream) roundTrip(req *http.Request, body []byte) (*http.Response, error) {
	// By counting connections, sendTraced learns that a request after this frame is a second send.
	if trace := httptrace.ContextClientTrace(req.Context()); trace != nil && trace.GotConn != nil {
		trace.GotConn(httptrace.GotConnInfo{Reused: true})
	}
	s.frame = batchstream.AppendRequest(s.frame[:0], body)
	return s.exchange(req, s.frame)
}

// exchange writes a frame, if any, and reads a response. The stream is then idle again, or closed.
func (s *batchStream) exchange(req *http.Request, frame []byte) (*http.Response, error) {
	stop := context.AfterFunc(req.Context(), s.close)
	resp, err := s.writeAndRead(frame)
	if stop() && err == nil && len(resp.Header["Connection"]) == 0 {
		s.home.put(s)
	} else {
		s.close()
	}
	if err != nil {
		return nil, err
	}
	resp.Request = req
	return resp, nil
}

func (s *batchStream) writeAndRead(frame []byte) (*http.Response, error) {
	if frame != nil {
		if _, err := s.conn.Write(frame); err != nil {
			return nil, err
		}
	}
	var content bytes.Buffer
	if err := batchstream.Read(s.reader, &content, maxResponseBytes); err != nil {
		return nil, err
	}
	status, header, body, err := batchstream.ParseResponse(content.Bytes())
	if err != nil {
		return nil, err
	}
	return &http.Response{StatusCode: status, Header: header, Body: io.NopCloser(bytes.NewReader(body))}, nil
}

func (s *batchStream) close() { s.conn.Close() }

// idleStreams are the streams of a connectionPool that have no batch in flight.
type idleStreams struct {
	mu       sync.Mutex
	streams  []*batchStream // the most recently used last
	isClosed bool
}

// take returns the most recently used stream with a key, so that spare ones expire. It returns nil if there is none.
func (idle *idleStreams) take(key streamKey) *batchStream {
	idle.mu.Lock()
	defer idle.mu.Unlock()
	for i, s := range slices.Backward(idle.streams) {
		if s.key == key && s.expiry.Stop() {
			idle.streams = slices.Delete(idle.streams, i, i+1)
			return s
		}
	}
	return nil
}

func (idle *idleStreams) put(s *batchStream) {
	idle.mu.Lock()
	defer idle.mu.Unlock()
	if idle.isClosed {
		s.close()
		return
	}
	idle.streams = append(idle.streams, s)
	if s.expiry == nil {
		s.expiry = time.AfterFunc(streamIdleTimeout, func() { idle.expire(s) })
	} else {
		s.expiry.Reset(streamIdleTimeout)
	}
}

func (idle *idleStreams) expire(s *batchStream) {
	s.close()
	idle.mu.Lock()
	defer idle.mu.Unlock()
	idle.streams = slices.DeleteFunc(idle.streams, func(other *batchStream) bool { return other == s })
}

// close closes the idle streams, and the others when they become idle.
func (idle *idleStreams) close() {
	idle.mu.Lock()
	defer idle.mu.Unlock()
	for _, s := range idle.streams {
		s.expiry.Stop()
		s.close()
	}
	idle.streams, idle.isClosed = nil, true
}
