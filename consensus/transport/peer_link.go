package transport

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"lockd/consensus/links"
)

var (
	errSilent     = errors.New("no message received for too long: one of the nodes is overloaded or paused, or the network fails")
	errPeerClosed = errors.New("closed by the peer")
)

// peerLink is a connection to a peer with two streams: one for messages, and one for
// requests and their answers. If one stream fails, the link ends.
type peerLink struct {
	peer          *peer
	startedAt     time.Time
	messageQueue  *messageQueue
	pendingCalls  *pendingCalls
	watchdog      watchdog
	isDiskStalled atomic.Bool                  // at the peer
	hasLostData   atomic.Bool                  // at the peer
	reportedLinks atomic.Int32                 // by the peer, or links.Unreported
	clock         atomic.Pointer[clockReading] // of the peer; nil if it is unknown
}

// connectAndRun connects to the peer and runs the link until it breaks. It returns the
// cause, and whether the link was ever up.
func (p *peer) connectAndRun() (wasUp bool, err error) {
	c, err := p.connect()
	if err != nil {
		return false, err
	}
	defer c.close()
	ctx, cancel, requests, messages := c.ctx, c.cancel, c.requests, c.messages

	l := &peerLink{peer: p, startedAt: time.Now(), messageQueue: &messageQueue{frameQueue: newFrameQueue(maxMessageBytes)}}
	l.pendingCalls = newPendingCalls(func(pong streamRecord) { l.handlePong(c.hello, pong) })
	l.reportedLinks.Store(links.Unreported)
	p.activeLink.Store(l)
	p.log.Info().Msg("link to peer is up")
	if onLinkUp := p.transport.cfg.OnLinkUp; onLinkUp != nil {
		onLinkUp(p.node)
	}
	var wg sync.WaitGroup
	for _, carry := range []func() error{
		func() error { return sendFrames(ctx, messages, l.messageQueue.frameQueue) },
		func() error { return sendFrames(ctx, requests, l.pendingCalls.frameQueue) },
		func() error { return l.receiveNothing(messages) },
		func() error { return l.receiveReplies(requests) },
	} {
		wg.Go(func() { cancel(carry()) })
	}
	l.sendPing()
	l.watchdog.run(ctx, p.transport, cancel, l.sendPing)
	p.activeLink.Store(nil)
	wg.Wait()
	p.countDropped(l.messageQueue.close())
	l.pendingCalls.close()
	return true, context.Cause(ctx)
}

// openStream opens a stream, exchanges hellos, and returns the Hello of the peer.
func (p *peer) openStream(ctx context.Context, cc *clientConn, method string) (grpc.ClientStream, Hello, error) {
	var other Hello
	t := p.transport
	to := addressee{node: p.node, name: t.handler.PeerName(p.node), cluster: t.currentHello().ClusterID}
	stream, err := cc.NewStream(to.appendTo(ctx), &streamDesc, method)
	if err == nil {
		other, err = p.exchangeHellos(stream)
	}
	if err == nil {
		return stream, other, nil
	}
	if cause := context.Cause(ctx); cause != nil {
		return nil, Hello{}, cause
	}
	return nil, Hello{}, plainError(err)
}

func (p *peer) exchangeHellos(stream grpc.ClientStream) (Hello, error) {
	t := p.transport
	own := t.helloForNode(p.node)
	h, err := t.greet(stream, own)
	if status.Code(err) == codes.FailedPrecondition {
		return h, &RefusedError{Reason: status.Convert(err).Message()}
	}
	if err != nil {
		return h, err
	}
	// Before the cluster has an id, the server checks only the addressee's name.
	if err := (addressee{node: p.node, cluster: own.ClusterID}).check(h); err != nil {
		return h, fmt.Errorf("%w: node %q (raft id %d)", err, h.Name, h.Node)
	}
	if err := t.handler.AcceptPeer(h); err != nil {
		if !errors.Is(err, ErrNotKnownYet) {
			sendRefusal(stream, err)
		}
		return h, fmt.Errorf("refused the peer: %w", err)
	}
	return h, nil
}

// greet sends a Hello and returns the server's. If the server has a certificate, its Hello must
// name the node for which that stands.
func (t *Transport) greet(stream grpc.ClientStream, own Hello) (Hello, error) {
	// If the server has ended the stream, SendMsg returns io.EOF, and only RecvMsg
	// returns the cause.
	if err := sendFrame(stream, appendHello(nil, own)); err != nil && err != io.EOF {
		return Hello{}, err
	}
	var in incomingFrame
	if err := stream.RecvMsg(&in); err != nil {
		return Hello{}, err
	}
	h, err := parseHello(in.data)
	if err != nil {
		return Hello{}, err
	}
	return h, t.identityOfPeer(stream.Context()).CheckNode(h.Name, h.Node)
}

// sendRefusal sends the peer the reason of the refusal, and waits until the peer ends the
// stream.
func sendRefusal(stream grpc.ClientStream, reason error) {
	err := sendFrame(stream, appendRecord(nil, streamRecord{kind: kindRefuse, payload: []byte(reason.Error())}))
	for err == nil {
		err = stream.RecvMsg(&incomingFrame{})
	}
}

// sendPing sends a ping. Its id is the time since the start of the link.
func (l *peerLink) sendPing() {
	l.pendingCalls.enqueueRecord(streamRecord{kind: kindPing, id: uint64(time.Since(l.startedAt))})
}

// The flags of a pong.
const (
	pongDiskStalled = 1 << iota
	pongDataLost
)

// pongPayload returns Handler.LastSyncedCommit as a uvarint, a byte of flags, the number of this node's links as a
// uvarint, and its time of day in Unix milliseconds as a varint. The receiver ignores any further fields.
func (t *Transport) pongPayload() []byte {
	payload := binary.AppendUvarint(nil, t.handler.LastSyncedCommit())
	var flags byte
	if t.cfg.IsDiskStalled != nil && t.cfg.IsDiskStalled() {
		flags |= pongDiskStalled
	}
	if t.cfg.HasLostData != nil && t.cfg.HasLostData() {
		flags |= pongDataLost
	}
	payload = binary.AppendUvarint(append(payload, flags), uint64(len(t.Links())))
	return binary.AppendVarint(payload, time.Now().UnixMilli())
}

// pongStatus is what follows the commit in a pong.
type pongStatus struct {
	flags     byte
	linkCount int32
	timeOfDay time.Time // zero if the pong is malformed
}

// parsePongStatus decodes a pongStatus. A malformed one reports nothing.
func parsePongStatus(b []byte) pongStatus {
	if len(b) == 0 {
		return pongStatus{linkCount: links.Unreported}
	}
	count, rest, ok := cutUvarint(b[1:])
	if !ok || count > math.MaxInt32 {
		return pongStatus{linkCount: links.Unreported}
	}
	s := pongStatus{flags: b[0], linkCount: int32(count)}
	if millis, n := binary.Varint(rest); n > 0 {
		s.timeOfDay = time.UnixMilli(millis)
	}
	return s
}

// handlePong reports the answer to a ping to the handler.
func (l *peerLink) handlePong(by Hello, pong streamRecord) {
	h := l.peer.transport.handler
	sinceSent := func() time.Duration { return max(0, time.Since(l.startedAt)-time.Duration(pong.id)) }
	if commit, n := binary.Uvarint(pong.payload); n > 0 {
		h.PeerSynced(by, commit)
		s := parsePongStatus(pong.payload[n:])
		l.isDiskStalled.Store(s.flags&pongDiskStalled != 0)
		l.hasLostData.Store(s.flags&pongDataLost != 0)
		l.reportedLinks.Store(s.linkCount)
		l.clock.Store(newClockReading(s.timeOfDay, sinceSent()))
	}
	h.PingAnswered(by, sinceSent())
}

// receiveNothing waits for the end of the message stream, on which the server never
// sends.
func (l *peerLink) receiveNothing(stream grpc.ClientStream) error {
	if err := stream.RecvMsg(&incomingFrame{}); err != nil {
		return plainError(err)
	}
	return errBadFrame
}

// receiveReplies ends calls with their answers until the request stream ends.
func (l *peerLink) receiveReplies(stream grpc.ClientStream) error {
	var in incomingFrame
	for {
		in.data = nil // callers keep the answers of the last frame
		if err := stream.RecvMsg(&in); err != nil {
			return plainError(err)
		}
		l.watchdog.noteActivity()
		if err := l.pendingCalls.handleReplies(in.data); err != nil {
			return err
		}
	}
}

// sendFrames sends the frames of a queue until the stream breaks.
func sendFrames(ctx context.Context, stream interface{ SendMsg(any) error }, box *frameQueue) error {
	var f outgoingFrame
	for {
		for box.takeFrame(&f) {
			if err := stream.SendMsg(&f); err != nil {
				return plainError(err)
			}
		}
		select {
		case <-box.wakeSignal:
			// Let other goroutines add their records first, because gRPC's cost is per
			// frame. If no other goroutine is ready, Gosched returns at once.
			runtime.Gosched()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// plainError returns the error without gRPC's code and prefix.
func plainError(err error) error {
	if err == io.EOF {
		return errPeerClosed
	}
	if s, ok := status.FromError(err); ok {
		return errors.New(s.Message())
	}
	return err
}
