package client

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptrace"
	"slices"
	"strings"
	"sync"
	"time"

	"lockd/internal/batchstream"
)

// A busy client upgrades connections to streams, on which a batch costs a write and a read: see package batchstream.
// A frame has the timeout and the hedge of a request, so a slow node costs a stream its connection no sooner than it
// would cost a request. Its response passes the same checks, and is reported to ObserveCall.
// What this file says of batches also holds for the requests of multi-locks (batch_stream_multilock.go).

const (
	// A client is busy after busyBatches batches, each within busyInterval of the last. So many frames save about what
	// the handshake of a stream costs.
	busyBatches  = 32
	busyInterval = time.Second
	// streamIdleTimeout is less than that of a node.
	streamIdleTimeout = 20 * time.Second
	// requestInterval is how often a node still gets a batch as a request. That keeps a connection open for
	// keepalives, which cannot use a stream.
	requestInterval = idleConnTimeout / 4
	// streamPause is how long a client opens no stream after one was refused, or has failed.
	streamPause = time.Minute
	// briefPause takes its place if the node is not at fault, or only slow to accept a connection.
	briefPause = 10 * time.Second
	// After a batch that took slowBatch, a client opens no stream for slowPause. The node may be overloaded, and a
	// handshake would cost it more than a stream saves for a while.
	slowBatch = 200 * time.Millisecond
	slowPause = time.Second
	// leaderQueryInterval is the least time between two batches that are sent as requests only to learn a leader. Behind
	// a proxy that hides it, they never do.
	leaderQueryInterval = 100 * time.Millisecond
)

// streamPolicy decides when a client opens a stream.
type streamPolicy struct {
	mu          sync.Mutex
	streak      int
	lastBatchAt time.Duration
	busyUntil   time.Duration
	pausedUntil time.Duration
	isOpening   bool

	misrouted     string // the leaderKey of the last group that a frame has found at another node, or ""
	leaderQueryAt time.Duration
}

func (p *streamPolicy) noteMisrouted(leaderKey string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.misrouted = leaderKey
}

// takeLeaderQuery reports whether a group's batch should be sent as a request, whose response can name the leader.
func (p *streamPolicy) takeLeaderQuery(leaderKey string, now time.Duration) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.misrouted == "" || p.misrouted != leaderKey || now < p.leaderQueryAt {
		return false
	}
	p.misrouted, p.leaderQueryAt = "", now+leaderQueryInterval
	return true
}

// noteBatch reports whether the client is busy.
func (p *streamPolicy) noteBatch(now time.Duration) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if now-p.lastBatchAt > busyInterval {
		p.streak = 0
	}
	p.streak, p.lastBatchAt = min(p.streak+1, busyBatches+1), now
	if p.streak > busyBatches {
		// A pause, such as that of an election, must not turn a whole fleet to requests while its streams are open.
		p.busyUntil = now + streamIdleTimeout
	}
	return now < p.busyUntil
}

// beginOpening reports whether a batch should open a stream, and must then call endOpening. Only one does so at a
// time: if a node is swamped with handshakes, the others and its own hedge use the connections that are open.
func (p *streamPolicy) beginOpening(now time.Duration) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.isOpening || now < p.pausedUntil {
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

func (p *streamPolicy) pauseUntil(end time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.pausedUntil = max(p.pausedUntil, end)
}

func (p *streamPolicy) noteResponse(sentAt, answeredAt time.Duration) {
	if answeredAt-sentAt >= slowBatch {
		p.pauseUntil(answeredAt + slowPause)
	}
}

// sendOnStream is sendTraced for a batch with a lane, or a multi-lock with a key. After trouble with a stream, it sends
// an ordinary request, which the lane or the key makes safe (R31, R8).
func (c *Client) sendOnStream(
	ctx context.Context, node string, r *Request, timeout time.Duration, answer any,
) (sentAt time.Duration, wasResent bool, err error) {
	s := streamedRequest{
		client: c, policy: c.streamPolicyFor(r), node: node, request: r, timeout: timeout, answer: answer,
		sentAt: c.clock(),
	}
	pool, wantsStream := s.choosePool()
	if !wantsStream {
		return c.sendTraced(ctx, node, r, timeout, answer)
	}
	key, hasKey := s.resolveKey()
	if !hasKey {
		return c.sendTraced(ctx, node, r, timeout, answer) // which reports the error
	}
	stream := pool.streams.take(key)
	if stream == nil {
		return s.sendWithoutStream(ctx, pool, key)
	}
	c.refreshNames(lookupInterval)
	frame, err := stream.roundTrip(ctx, timeout, r)
	if err != nil {
		wasResent, err = s.handleStreamFailure(ctx, err)
		return s.sentAt, wasResent, err
	}
	return s.sentAt, false, s.handleFrame(ctx, frame)
}

// streamedRequest is the state of one call of sendOnStream.
type streamedRequest struct {
	client  *Client
	policy  *streamPolicy
	node    string
	request *Request
	timeout time.Duration
	answer  any
	sentAt  time.Duration

	wantedCluster, hintedCluster string // set by resolveKey
}

// choosePool returns the pool with the node's streams, or false if the batch should be sent as a plain request. It
// counts the batch, and consumes a request or a leader query that is due.
func (s *streamedRequest) choosePool() (*connectionPool, bool) {
	c := s.client
	isBusy := s.policy.noteBatch(s.sentAt)
	pool, err := c.transports.pool(&c.Credentials, s.node)
	if err != nil {
		return nil, false // the request reports the error
	}
	if pool.takeDueRequest(s.sentAt) || !isBusy || s.policy.takeLeaderQuery(s.request.namespace, s.sentAt) {
		return nil, false
	}
	return pool, true
}

// resolveKey returns the key of the streams that may carry the batch, or false if the access token or the wanted
// cluster cannot be determined.
func (s *streamedRequest) resolveKey() (streamKey, bool) {
	token, tokenErr := s.client.accessToken()
	wantedCluster, clusterErr := s.client.clusterAt(s.node)
	if tokenErr != nil || clusterErr != nil {
		return streamKey{}, false
	}
	s.wantedCluster = wantedCluster
	s.hintedCluster = s.client.nodes.clusterFor(s.node)
	return streamKey{s.policy, token, cmp.Or(s.wantedCluster, s.hintedCluster)}, true
}

// sendWithoutStream sends the batch as a request because no stream is idle. If the policy allows, it opens one.
func (s *streamedRequest) sendWithoutStream(
	ctx context.Context, pool *connectionPool, key streamKey,
) (sentAt time.Duration, wasResent bool, err error) {
	c := s.client
	request := *s.request
	request.opensStream = request.Path != batchstream.AcquirePath && s.policy.beginOpening(s.sentAt)
	if request.opensStream {
		defer s.policy.endOpening()
	}
	if pool.streams.closeOutdated(key) { // a token that changes for each batch must not cost a handshake each time
		s.policy.pauseUntil(s.sentAt + briefPause)
	}
	return c.sendTraced(ctx, s.node, &request, s.timeout, s.answer)
}

// handleFrame checks and decodes a response frame like the response to a request.
func (s *streamedRequest) handleFrame(ctx context.Context, frame *http.Response) error {
	c := s.client
	if cutLeader(frame) && !c.IgnoreLeaderHints {
		s.policy.noteMisrouted(s.request.namespace)
	}
	resp, err := c.checkResponse(s.node, s.wantedCluster, frame)
	status, err := c.readResponse(s.node, s.hintedCluster, s.request, resp, err, s.answer)
	if foreign, _ := errors.AsType[foreignError](err); foreign.isRefusal {
		err = unsentError{err}
	}
	return c.noteOutcome(ctx, s.node, s.request, s.sentAt, status, err)
}

// handleStreamFailure pauses the opening of streams. It resends the batch as a request, unless the call was cancelled
// or has timed out.
func (s *streamedRequest) handleStreamFailure(ctx context.Context, failure error) (wasResent bool, err error) {
	c := s.client
	now := c.clock()
	if ctx.Err() != nil {
		s.policy.pauseUntil(now + briefPause)
		return false, c.noteOutcome(ctx, s.node, s.request, s.sentAt, 0, context.Cause(ctx))
	}
	s.policy.pauseUntil(now + streamPause)
	if errors.Is(failure, errSilentNode) {
		c.closeIdleConnectionsTo(s.node)
		return false, c.noteOutcome(ctx, s.node, s.request, s.sentAt, 0, failure)
	}
	request := *s.request
	request.isAfterFrame = true
	// The request's own send time is dropped: the frame may have caused a grant, whose TTL counts from s.sentAt.
	_, _, err = c.sendTraced(ctx, s.node, &request, s.timeout-(now-s.sentAt), s.answer)
	return true, err
}

// cutLeader removes leaderHeader from a frame, and reports whether it had one. Its value must not be used: a proxy that
// removes the header, so that clients do not bypass it, cannot see into frames.
func cutLeader(frame *http.Response) bool {
	_, isSet := frame.Header[leaderHeader]
	delete(frame.Header, leaderHeader)
	return isSet
}

// takeDueRequest reports whether a batch should be sent as a request, because none was for requestInterval.
func (p *connectionPool) takeDueRequest(now time.Duration) bool {
	dueAt := p.requestDueAt.Load()
	return int64(now) >= dueAt && p.requestDueAt.CompareAndSwap(dueAt, int64(now+requestInterval))
}

// doAndOpenStream is plain.Do for a request that is safe to retry, but keeps the connection as a stream if it can.
func (c *Client) doAndOpenStream(
	node string, r *Request, plain *http.Client, req *http.Request, body []byte,
) (*http.Response, error) {
	policy := c.streamPolicyFor(r)
	// The batch does not wait long for the new connection. Its hedge would overtake it, and then close the others.
	ctx, cancel := context.WithCancelCause(req.Context())
	patience := time.AfterFunc(slowBatch, func() { cancel(errSlowToConnect) })
	defer patience.Stop()
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { patience.Stop() }})
	resp, err := c.upgrade(node, policy, req.WithContext(ctx), body)
	if err == nil {
		return resp, nil
	}
	pause := streamPause
	if ctx.Err() != nil {
		pause = briefPause
	}
	policy.pauseUntil(c.clock() + pause)
	if err := context.Cause(req.Context()); err != nil {
		return nil, err
	}
	return plain.Do(req)
}

var (
	errUpgradeRefused = errors.New("a proxy has refused the upgrade")
	errSlowToConnect  = errors.New("the connection for a stream is not ready in time")
)

// upgrade sends a batch as a request that asks for a stream. It leaves req unused.
func (c *Client) upgrade(node string, policy *streamPolicy, req *http.Request, body []byte) (*http.Response, error) {
	pool, err := c.transports.pool(&c.Credentials, node)
	if err != nil {
		return nil, err
	}
	asking := req.Clone(req.Context())
	asking.Body = io.NopCloser(bytes.NewReader(body))
	asking.Header.Set("Connection", "Upgrade")
	asking.Header.Set("Upgrade", batchstream.Protocol)
	resp, err := pool.httpClient(connectionChoice{leavesBest: true}).Do(asking) // keepalives cannot use a stream
	if err != nil {
		return nil, err
	}
	conn, isUpgraded := resp.Body.(io.ReadWriteCloser)
	switch {
	case isUpgraded:
		token := strings.TrimPrefix(req.Header.Get("Authorization"), "Bearer ")
		stream := &batchStream{
			key: streamKey{policy, token, req.Header.Get(clusterHeader)}, request: &http.Request{Header: req.Header},
			home: &pool.streams, conn: conn, reader: bufio.NewReader(conn),
		}
		first, err := stream.exchange(req.Context(), c.paced(callTimeout), nil)
		if err == nil {
			cutLeader(first)
		}
		return first, err
	case resp.StatusCode == http.StatusOK: // a proxy has dropped the headers, or the node has no such streams
		policy.pauseUntil(c.clock() + streamPause)
	case resp.Header.Get(clusterHeader) == "":
		resp.Body.Close()
		return nil, errUpgradeRefused
	}
	return resp, nil
}

// streamKey has what can differ between the requests of one pool. A stream has the headers of its upgrade for ever, so
// a new access token needs a new stream.
type streamKey struct {
	policy         *streamPolicy // tells streams of batches from those of multi-locks
	token, cluster string
}

// batchStream is an upgraded connection. It has one batch in flight, so that a stalled group delays no other.
type batchStream struct {
	key     streamKey
	request *http.Request // with the headers of the upgrade
	home    *idleStreams
	conn    io.ReadWriteCloser
	reader  *bufio.Reader
	frame   []byte
	content bytes.Buffer
	timeout *time.Timer
	expiry  *time.Timer // guarded by home.mu
}

// roundTrip sends a request as a frame. It returns errSilentNode after the timeout.
func (s *batchStream) roundTrip(ctx context.Context, timeout time.Duration, r *Request) (*http.Response, error) {
	raw, err := json.Marshal(r.Body)
	if err != nil {
		s.close()
		return nil, err
	}
	if r.Path == batchPath {
		s.frame = batchstream.AppendRequest(s.frame[:0], raw)
	} else {
		s.frame = batchstream.AppendMultilockRequest(s.frame[:0], r.Path, r.IdempotencyKey, raw)
	}
	return s.exchange(ctx, timeout, s.frame)
}

// exchange writes a frame, if any, and reads a response. The stream is then idle again, or closed.
func (s *batchStream) exchange(ctx context.Context, timeout time.Duration, frame []byte) (*http.Response, error) {
	if s.timeout == nil {
		s.timeout = time.AfterFunc(timeout, s.close)
	} else {
		s.timeout.Reset(timeout)
	}
	stop := context.AfterFunc(ctx, s.close)
	resp, err := s.writeAndRead(frame)
	isInTime, isWanted := s.timeout.Stop(), stop()
	if isInTime && isWanted && err == nil && len(resp.Header["Connection"]) == 0 {
		s.home.put(s)
		return resp, nil
	}
	s.close()
	if err != nil && !isInTime {
		return nil, errSilentNode
	}
	return resp, err
}

func (s *batchStream) writeAndRead(frame []byte) (*http.Response, error) {
	if frame != nil {
		if _, err := s.conn.Write(frame); err != nil {
			return nil, err
		}
	}
	if err := batchstream.Read(s.reader, &s.content, maxResponseBytes); err != nil {
		return nil, err
	}
	status, header, body, err := batchstream.ParseResponse(s.content.Bytes())
	if err != nil {
		return nil, err
	}
	// The next batch may use the stream before this body is read.
	ownBody := io.NopCloser(bytes.NewReader(bytes.Clone(body)))
	return &http.Response{StatusCode: status, Header: header, Body: ownBody, Request: s.request}, nil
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

// closeOutdated closes the streams of the same kind that have another key. It reports whether there were any.
func (idle *idleStreams) closeOutdated(key streamKey) bool {
	idle.mu.Lock()
	defer idle.mu.Unlock()
	before := len(idle.streams)
	idle.streams = slices.DeleteFunc(idle.streams, func(s *batchStream) bool {
		if s.key == key || s.key.policy != key.policy {
			return false
		}
		s.expiry.Stop()
		s.close()
		return true
	})
	return len(idle.streams) < before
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
	idle.isClosed = true
	idle.mu.Unlock()
	idle.closeIdle()
}

func (idle *idleStreams) closeIdle() {
	idle.mu.Lock()
	defer idle.mu.Unlock()
	for _, s := range idle.streams {
		s.expiry.Stop()
		s.close()
	}
	idle.streams = nil
}
