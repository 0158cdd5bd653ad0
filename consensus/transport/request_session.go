package transport

import (
	"context"
	"errors"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

var errSlowReader = errors.New("the peer does not read its answers")

// requestSession processes the requests that a process sends over one stream.
type requestSession struct {
	transport   *Transport
	clientHello Hello
	replyQueue  *frameQueue
	watchdog    watchdog
	endSession  context.CancelCauseFunc

	mu              sync.Mutex
	pendingRequests map[uint64]*incomingRequest // by id; nil after close
}

// incomingRequest is a request without an answer.
type incomingRequest struct {
	session *requestSession
	id      uint64
	cancel  func(linkLost bool) // may be nil; guarded by requestSession.mu
}

// serveRequests returns when the stream is broken or dead. Blocked calls on the stream
// only end after this return, so sending and receiving run in their own goroutines.
func (t *Transport) serveRequests(stream grpc.ServerStream, from Hello) error {
	ctx, end := context.WithCancelCause(stream.Context())
	s := &requestSession{transport: t, clientHello: from, replyQueue: newFrameQueue(maxReplyBytes), endSession: end, pendingRequests: make(map[uint64]*incomingRequest)}
	t.wg.Go(func() { end(sendFrames(ctx, stream, s.replyQueue)) })
	t.wg.Go(func() {
		up, err := s.receiveRequests(stream)
		if errors.Is(err, errBadFrame) || errors.Is(err, errBadKind) {
			t.refusals.recordRefusal(addressOf(stream), err)
		}
		end(err)
		s.close()
		if up {
			t.inboundStreams.add(from.Node, -1)
			t.connectionCounter.streamClosed(from)
		}
	})
	// The first ping arrives only after two round trips, because the client opens its other stream first.
	s.watchdog.silentTicks = -t.timeouts.silentTicks
	s.watchdog.run(ctx, t, end, func() {})
	return status.Error(codes.Aborted, context.Cause(ctx).Error())
}

// receiveRequests processes requests until the stream ends. up reports whether
// connectionCounter has counted the stream.
func (s *requestSession) receiveRequests(stream grpc.ServerStream) (up bool, err error) {
	var in incomingFrame
	for {
		in.data = nil // the handler keeps the requests of the last frame
		if err := stream.RecvMsg(&in); err != nil {
			return up, plainError(err)
		}
		s.watchdog.noteActivity()
		for frame := in.data; len(frame) > 0; {
			var r streamRecord
			if r, frame, err = cutRecord(frame); err != nil {
				return up, err
			}
			if r.kind == kindRefuse {
				s.transport.handler.RefusedByPeer(s.clientHello.Node, string(r.payload))
				return up, errPeerClosed
			}
			if !up {
				up = true
				s.transport.inboundStreams.add(s.clientHello.Node, 1)
				s.transport.connectionCounter.streamOpened(s.clientHello)
				if p := s.transport.lookupPeer(s.clientHello.Node); p != nil {
					p.notePeerAlive()
				}
			}
			if err := s.handleRecord(r); err != nil {
				return up, err
			}
		}
	}
}

func (s *requestSession) handleRecord(r streamRecord) error {
	switch r.kind {
	case kindRequest:
		return s.startRequest(r)
	case kindCancel:
		if req := s.takeRequest(r.id); req != nil && req.cancel != nil {
			req.cancel(false)
		}
		return nil
	case kindPing:
		s.queueReply(streamRecord{kind: kindPong, id: r.id, payload: s.transport.pongPayload()})
		return nil
	default:
		return errBadKind
	}
}

func (s *requestSession) startRequest(r streamRecord) error {
	req := &incomingRequest{session: s, id: r.id}
	s.mu.Lock()
	_, twice := s.pendingRequests[r.id]
	accepted := !twice && len(s.pendingRequests) < maxPendingCalls
	if accepted {
		s.pendingRequests[r.id] = req
	}
	s.mu.Unlock()
	if !accepted {
		return errBadFrame // pendingCalls of the client keeps both rules
	}
	cancel := s.transport.handler.ReceiveRequest(s.clientHello, r.payload, req.sendReply)
	s.mu.Lock()
	req.cancel = cancel
	s.mu.Unlock()
	return nil
}

// sendReply sends the answer, unless the client has cancelled the request or
// disconnected.
func (r *incomingRequest) sendReply(payload []byte) {
	s := r.session
	if s.takeRequest(r.id) == nil {
		return
	}
	if maxRecordHeaderBytes+len(payload) > maxRecordBytes {
		s.transport.cfg.Logger.Error().Uint64("peer", s.clientHello.Node).Int("bytes", len(payload)).Msg("answer too large to send")
		s.queueReply(streamRecord{kind: kindLostReply, id: r.id})
		return
	}
	s.queueReply(streamRecord{kind: kindReply, id: r.id, payload: payload})
}

// queueReply queues an answer. It ends the session if the client does not read its
// answers.
func (s *requestSession) queueReply(r streamRecord) {
	if !s.replyQueue.enqueueRecord(r) {
		s.endSession(errSlowReader)
	}
}

// takeRequest removes and returns a request. It returns nil if the request was answered
// or cancelled.
func (s *requestSession) takeRequest(id uint64) *incomingRequest {
	s.mu.Lock()
	defer s.mu.Unlock()
	req := s.pendingRequests[id]
	delete(s.pendingRequests, id)
	return req
}

// close cancels all requests without an answer. The goroutine that has received them
// calls it.
func (s *requestSession) close() {
	s.replyQueue.close()
	s.mu.Lock()
	pending := s.pendingRequests
	s.pendingRequests = nil
	s.mu.Unlock()
	for _, req := range pending {
		if req.cancel != nil {
			req.cancel(true)
		}
	}
}
