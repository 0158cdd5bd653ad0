// Package transport connects the nodes of a cluster over gRPC. Each node sends the raft
// messages of all groups to a peer in batches over one stream, and forwarded requests
// over a second stream. Each snapshot has its own connection, so neither requests nor
// snapshots delay a heartbeat.
//
// The package does not retry: messages and requests may be lost, and callers must handle
// that.
//
// A Transport keeps these rules:
//  1. messages that arrive over one link arrive in the order in which they were sent;
//  2. each Call ends once: with an answer, with an error, or by its cancel function;
//  3. each SendSnapshot calls done once;
//  4. before Close, SendMessages, Call and SendSnapshot never run a callback themselves,
//     so callers may hold locks that the callback needs;
//  5. after Close, no goroutine of the Transport runs and no handler is called.
//
// All methods may be called from any goroutine.
package transport

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"

	"github.com/rs/zerolog"
	"google.golang.org/grpc"
)

// Transport contains the links between this node and its peers.
type Transport struct {
	cfg               Config
	timeouts          timeouts
	handler           Handler
	grpcServer        *grpc.Server
	connectionCounter *connectionCounter
	inboundStreams    inboundStreams
	joinSlots         chan struct{} // limits concurrent join requests
	refusals          *refusalLog

	ctx    context.Context // cancelled by Close
	cancel context.CancelFunc
	wg     sync.WaitGroup // all goroutines except those of gRPC

	mu         sync.RWMutex
	localHello Hello
	peers      map[uint64]*peer
	started    bool
	closed     bool
}

// New returns a Transport that neither accepts nor opens connections before Start.
func New(cfg Config, h Handler) *Transport {
	cfg.Certificates = cmp.Or(cfg.Certificates, NewIssuedCertificates())
	cfg.PeerAddresses = maps.Clone(cfg.PeerAddresses)
	t := &Transport{
		cfg:               cfg,
		timeouts:          newTimeouts(cfg.ElectionTimeout),
		handler:           h,
		connectionCounter: &connectionCounter{handler: h, streamsByBoot: make(map[uint64]int)},
		inboundStreams:    inboundStreams{byNode: make(map[uint64]int)},
		joinSlots:         make(chan struct{}, maxConcurrentJoins),
		refusals:          &refusalLog{log: cfg.Logger.Sample(&zerolog.BurstSampler{Burst: 1, Period: refusalLogInterval}), onRefusal: cfg.OnRefusal},
		localHello:        cfg.LocalHello,
		peers:             make(map[uint64]*peer),
	}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	t.grpcServer = newGRPCServer(t)
	for node, addr := range cfg.PeerAddresses {
		t.SetPeerAddr(node, addr)
	}
	return t
}

// Start accepts peers and connects to them. Later calls have no effect.
func (t *Transport) Start() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.started || t.closed {
		return
	}
	t.started = true
	t.wg.Go(t.acceptConnections)
	if t.cfg.OnPeerFound != nil {
		t.wg.Go(t.searchPeers)
	}
	for _, p := range t.peers {
		t.wg.Go(p.keepConnected)
	}
}

func (t *Transport) acceptConnections() {
	if err := t.grpcServer.Serve(t.cfg.Listener); err != nil && t.ctx.Err() == nil {
		t.cfg.Logger.Error().Err(err).Msg("peer listener failed")
	}
}

// Close breaks all links, ends all calls and snapshots, and waits until all goroutines of
// the Transport have ended. A Handler must not call Close.
func (t *Transport) Close() {
	t.mu.Lock()
	closed := t.closed
	t.closed = true
	started := t.started
	t.mu.Unlock()
	if closed {
		return
	}
	t.cancel()
	t.grpcServer.Stop()
	if !started {
		t.cfg.Listener.Close()
	}
	t.wg.Wait()
}

// runLater calls f on another goroutine, or at once after Close. The callers of SendMessages and
// Call may hold locks that f needs.
func (t *Transport) runLater(f func()) {
	t.mu.RLock()
	closed := t.closed
	if !closed {
		t.wg.Go(f)
	}
	t.mu.RUnlock()
	if closed {
		f()
	}
}

// UpdateHello changes the Hello of this process for new streams. Open streams are not
// affected.
func (t *Transport) UpdateHello(change func(*Hello)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	change(&t.localHello)
}

func (t *Transport) currentHello() Hello {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.localHello
}

// helloForNode returns the current Hello with the last known commit of the node that
// receives it.
func (t *Transport) helloForNode(node uint64) Hello {
	h := t.currentHello()
	h.HeardCommit, h.HeardBoot = t.handler.LastHeardCommit(node)
	return h
}

// SetPeerAddr adds a peer, or changes its address. A changed address breaks the existing
// link.
func (t *Transport) SetPeerAddr(node uint64, addr string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed || node == t.localHello.Node {
		return
	}
	if old := t.peers[node]; old != nil {
		if old.addr == addr {
			return
		}
		old.cancel()
	}
	p := newPeer(t, node, addr)
	t.peers[node] = p
	if t.started {
		t.wg.Go(p.keepConnected)
	}
}

// RemovePeer breaks all links to and from a node. Pending calls to the node fail, and the
// streams that it has opened end. If the node connects again, Handler.AcceptPeer decides.
func (t *Transport) RemovePeer(node uint64) {
	t.mu.Lock()
	if p := t.peers[node]; p != nil {
		p.cancel()
		delete(t.peers, node)
	}
	t.mu.Unlock()
	t.cfg.Certificates.inbound.closeIf(func(c *inboundConnection) bool { return c.node.Load() == node })
}

// lookupPeer returns nil for an unknown node.
func (t *Transport) lookupPeer(node uint64) *peer {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.peers[node]
}

// SendMessages sends raft messages to a node, or drops them if there is no link or its
// queue is full. It does not block, and does not keep msgs.
func (t *Transport) SendMessages(to uint64, msgs []GroupMessage) {
	if p := t.lookupPeer(to); p != nil {
		p.sendMessages(msgs)
		return
	}
	t.runLater(func() { t.handler.PeerUnreachable(to) })
}

// Call sends a request to another node. done receives the answer or an error. After
// ErrUnreachable, ErrOverloaded or ErrTooLarge the node has certainly not received the
// request; after ErrLinkLost it may have. done must not block. The answer shares memory
// with other answers; payload is copied.
//
// cancel abandons the request: done is not called any more, unless it is already running.
func (t *Transport) Call(to uint64, payload []byte, done func([]byte, error)) (cancel func()) {
	err := ErrUnreachable
	if p := t.lookupPeer(to); p != nil {
		if cancel, err = p.startCall(payload, done); err == nil {
			return cancel
		}
	}
	var once sync.Once
	t.runLater(func() { once.Do(func() { done(nil, err) }) })
	return func() { once.Do(func() {}) }
}

// SendSnapshot sends a snapshot over its own connection. It reads r until it calls done,
// with nil after the receiver has made the snapshot durable. done is always called, may
// block, and may close the source of r.
func (t *Transport) SendSnapshot(to uint64, h SnapshotHeader, r io.Reader, done func(error)) {
	p := t.lookupPeer(to)
	t.runLater(func() {
		if p == nil || t.ctx.Err() != nil {
			done(ErrUnreachable)
		} else if err := p.sendSnapshot(h, r); err != nil {
			done(fmt.Errorf("snapshot of group %d to node %d: %w", h.Group, to, err))
		} else {
			done(nil)
		}
	})
}

// PeerStatus describes a peer and the link to it.
type PeerStatus struct {
	Node uint64
	// Connected reports whether the link to the peer is up.
	Connected bool
	// IsDiskStalled and HasLostData are the results of the peer's Config at its last pong on this link.
	IsDiskStalled, HasLostData bool
	// SentMessages counts the raft messages that were queued for a link, DroppedMessages
	// the others.
	SentMessages, DroppedMessages uint64
}

// PeerStatuses returns the status of all peers, ordered by raft id.
func (t *Transport) PeerStatuses() []PeerStatus {
	t.mu.RLock()
	defer t.mu.RUnlock()
	list := make([]PeerStatus, 0, len(t.peers))
	for _, node := range slices.Sorted(maps.Keys(t.peers)) {
		list = append(list, t.peers[node].status())
	}
	return list
}
