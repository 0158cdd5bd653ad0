package transport

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/rs/zerolog"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"lockd/internal/platform"
)

// peer is another node to which this node connects. keepConnected opens a new link when
// the old one has failed.
type peer struct {
	transport   *Transport
	node        uint64
	addr        string
	log         zerolog.Logger
	ctx         context.Context // cancelled when the peer is removed or the Transport closes
	cancel      context.CancelFunc
	retrySignal chan struct{} // has one token if the next attempt should start at once
	lastFailure string        // that was logged; only keepConnected uses it
	fallback    *fallback     // nil while there is a link; only keepConnected uses it

	handshakeTime   atomic.Int64             // duration of the last handshake, or a lower bound
	activeLink      atomic.Pointer[peerLink] // nil while there is no link
	lastIPAddr      atomic.Pointer[string]   // with the port, if addr has a DNS name: see last_address.go
	triesPlainText  atomic.Bool              // as long as the certificates do not require TLS
	isRefusing      atomic.Bool              // nothing listened at the last attempt to connect
	reportingDrops  atomic.Bool              // a call of PeerUnreachable is queued
	sentMessages    atomic.Uint64
	droppedMessages atomic.Uint64
}

func newPeer(t *Transport, node uint64, addr string) *peer {
	p := &peer{
		transport:   t,
		node:        node,
		addr:        addr,
		log:         t.cfg.Logger.With().Uint64("peer", node).Str("addr", addr).Logger(),
		retrySignal: make(chan struct{}, 1),
	}
	p.ctx, p.cancel = context.WithCancel(t.ctx)
	return p
}

// newClientConn returns a connection on which only this peer can answer, if connections use
// certificates. While a cluster gets its first ones, TLS and plain text take turns until an
// attempt succeeds: the other node may have no certificate yet, or refuse plain text already.
//
// addr is the peer's address or its last IP address. TLS always gets the former, by which a proxy may route.
func (p *peer) newClientConn(addr string) (*clientConn, error) {
	t := p.transport
	to := addressee{node: p.node, name: t.handler.PeerName(p.node)}
	if addr == p.addr { // a new cluster that has inherited the last IP address must not be stopped: see confirmIdentity
		to.cluster = t.currentHello().ClusterID
	}
	creds := clientCredentials(t.cfg.Certificates, to)
	if t.cfg.Certificates.isOptional() && p.triesPlainText.Load() {
		creds = insecure.NewCredentials()
	}
	dial := t.cfg.Dialer
	if dial == nil {
		dial = dialTCP
	}
	return newClientConn(func(ctx context.Context, _ string) (net.Conn, error) { return dial(ctx, addr) }, p.addr, creds)
}

// keepConnected keeps a link to the peer until the peer is removed.
func (p *peer) keepConnected() {
	pause := minReconnectPause
	for p.ctx.Err() == nil {
		wasUp, err := p.connectAndRun()
		if p.ctx.Err() != nil {
			return
		}
		if wasUp {
			pause, p.lastFailure = minReconnectPause, ""
		} else {
			p.triesPlainText.Store(!p.triesPlainText.Load())
		}
		p.logFailure(err)
		if refused := (*RefusedError)(nil); errors.As(err, &refused) {
			p.transport.handler.RefusedByPeer(p.node, refused.Reason)
		}
		select {
		case <-time.After(pause - rand.N(pause/2)):
			pause = min(2*pause, maxReconnectPause)
		case <-p.retrySignal:
			pause = minReconnectPause
		case <-p.ctx.Done():
		}
	}
}

// logFailure logs why there is no link, unless the reason is the same as last time.
func (p *peer) logFailure(err error) {
	if reason := err.Error(); reason != p.lastFailure {
		p.lastFailure = reason
		p.log.Warn().Err(err).Msg("cannot connect to peer")
	}
}

// notePeerAlive ends the pause before the next attempt, because the peer has just reached
// this node.
func (p *peer) notePeerAlive() {
	select {
	case p.retrySignal <- struct{}{}:
	default:
	}
}

func (p *peer) sendMessages(msgs []GroupMessage) {
	dropped := len(msgs)
	if l := p.activeLink.Load(); l != nil {
		dropped = l.messageQueue.enqueueMessages(msgs, p.transport.handler.LastSyncedCommit())
	}
	p.sentMessages.Add(uint64(len(msgs) - dropped))
	p.countDropped(dropped)
}

func (p *peer) countDropped(n int) {
	if n == 0 {
		return
	}
	p.droppedMessages.Add(uint64(n))
	if p.reportingDrops.Swap(true) {
		return
	}
	p.transport.runLater(func() {
		p.reportingDrops.Store(false)
		p.transport.handler.PeerUnreachable(p.node)
	})
}

func (p *peer) startCall(payload []byte, done func([]byte, error)) (cancel func(), err error) {
	l := p.activeLink.Load()
	if l == nil {
		return nil, ErrUnreachable
	}
	return l.pendingCalls.startCall(payload, done)
}

func (p *peer) status() PeerStatus {
	link := p.activeLink.Load()
	return PeerStatus{
		Node:            p.node,
		Connected:       link != nil,
		IsDiskStalled:   link != nil && link.isDiskStalled.Load(),
		HasLostData:     link != nil && link.hasLostData.Load(),
		SentMessages:    p.sentMessages.Load(),
		DroppedMessages: p.droppedMessages.Load(),
	}
}

// maxSegmentBytes keeps the packets between nodes within 1,280 bytes, the smallest MTU that IPv6 allows. A path with a
// wrong MTU silently drops full packets. Heartbeats would pass it, but no large entry and no TLS handshake.
const maxSegmentBytes = 1220

// dialTCP opens every connection between nodes. Its SYN announces maxSegmentBytes, so the limit holds in both
// directions.
func dialTCP(ctx context.Context, addr string) (net.Conn, error) {
	d := net.Dialer{Control: func(_, _ string, socket syscall.RawConn) error {
		return socket.Control(func(fd uintptr) { platform.LimitSegments(fd, maxSegmentBytes) })
	}}
	return d.DialContext(ctx, "tcp", addr)
}

// clientConn is a gRPC connection that is not used again after its first failure. Its
// owner then creates a new one, so that only the owner decides how long to wait between
// attempts.
type clientConn struct {
	*grpc.ClientConn
	closeSockets context.CancelFunc
	isRefused    atomic.Bool // nothing listened at the address
}

func newClientConn(dialer func(ctx context.Context, addr string) (net.Conn, error), addr string, creds credentials.TransportCredentials) (*clientConn, error) {
	if dialer == nil {
		dialer = dialTCP
	}
	open, closeSockets := context.WithCancel(context.Background())
	c := &clientConn{closeSockets: closeSockets}
	cc, err := grpc.NewClient("passthrough:///"+addr,
		grpc.WithTransportCredentials(creds),
		grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
			conn, err := dialer(ctx, addr)
			c.isRefused.Store(errors.Is(err, platform.ErrConnectionRefused))
			if err == nil {
				context.AfterFunc(open, func() { conn.Close() })
			}
			return conn, err
		}),
		grpc.WithNoProxy(),
		grpc.WithDisableRetry(), // retries would keep copies of sent data
		grpc.WithDisableServiceConfig(),
		grpc.WithIdleTimeout(0),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.DefaultConfig, MinConnectTimeout: grpcConnectTimeout}),
		grpc.WithStaticStreamWindowSize(streamWindowBytes),
		grpc.WithStaticConnWindowSize(connWindowBytes),
		grpc.WithReadBufferSize(socketBufferBytes),
		grpc.WithWriteBufferSize(socketBufferBytes),
		grpc.WithDefaultCallOptions(
			grpc.ForceCodecV2(rawCodec{}),
			grpc.MaxCallRecvMsgSize(maxFrameBytes),
			grpc.MaxCallSendMsgSize(maxFrameBytes)))
	c.ClientConn = cc
	return c, err
}

// close closes the sockets first. Otherwise gRPC would wait for seconds to send its last
// message over a dead socket.
func (c *clientConn) close() {
	c.closeSockets()
	c.ClientConn.Close()
}
