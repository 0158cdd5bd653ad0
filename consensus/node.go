// Package consensus replicates state machines with raft. A node has many raft groups, one
// store with one fsync for all of them, and one link to each peer.
//
// The package replicates bytes and knows no locks. It does not retry requests, and never
// proposes a command twice (R20).
//
// A Group keeps these rules:
//  1. An entry is applied or acknowledged only when it is durable on this node (R2).
//  2. A proposal ends as done, certainly not done, or unknown. After it was appended, only
//     the log can prove that it is certainly not done (R20).
//  3. A linearizable query is answered only after a quorum has confirmed, since the query
//     arrived, that this replica leads (R5).
//  4. When a leadership ends, its queued proposals and queries fail before a later
//     leadership of this replica begins.
//  5. The members of a group change by entries of its log, one MemberChange at a time, and the
//     leader is never removed. A replica takes no message that is for another replica of
//     its node (R21).
//
// A Replica makes the decisions of one group, and has no goroutine or clock. A Group runs
// a Replica on a goroutine. A Node owns the transport and the groups, and writes to the
// store. Nodes and Groups may be used from any goroutine.
//
// # Files
//
// A file's prefix is its subject. Read the files of the first row first, in that order.
//
//	state_machine.go, group.go, replica.go, node.go
//	proposal_*         from Propose to the log, and back to the caller
//	read_index.go      linearizable reads
//	idle.go            heartbeats that wait for the next tick
//	log*, snapshot*    entries, their durability and their compaction
//	election_*         when a replica may campaign
//	membership*        changes of a group's voters and learners
//	peer_*             which processes may be peers, what they may send, and their greeting
//	disk_*             the store's writer, and disks that hang or lose data
package consensus

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"net"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
	"go.etcd.io/etcd/raft/v3/raftpb"

	"lockd/consensus/storage"
	"lockd/consensus/transport"
	"lockd/internal/ticks"
)

// Config configures a Node.
type Config struct {
	Name string // the --name of the node
	ID   NodeID // never reused
	// Boot is a random number that identifies this process; it is not 0. Now is the
	// process's monotonic clock.
	Boot uint64
	Now  func() time.Duration
	// Listener accepts the connections of peers. The Node closes it.
	Listener net.Listener
	// Dialer connects to a peer's address; nil dials TCP.
	Dialer func(ctx context.Context, addr string) (net.Conn, error)
	// Certificates, if set, encrypt the connections between nodes, and prove their names.
	Certificates *transport.Certificates
	// Members are the members of the cluster, and RemovedNodes has the former names of
	// removed nodes. Both hold until SetMembers is called.
	Members      map[NodeID]Peer
	RemovedNodes map[NodeID]string
	// Hello has what else peers are told: the id of the cluster, if it is known, the addresses
	// of this node, the version of the program, and its data formats. OldestFormat is that of
	// the oldest cluster it can be part of. It has no link to a peer without a common format.
	Hello transport.Hello

	Heartbeat       time.Duration // interval between the heartbeats of a leader
	ElectionTimeout time.Duration // a follower campaigns after 1 to 2 times this; a multiple of Heartbeat
	SnapshotBytes   uint64        // a snapshot is due when the log outgrows this and the last snapshot

	// ServeRequest serves the requests that other nodes send with Call, as
	// transport.Handler.ReceiveRequest describes.
	ServeRequest func(from transport.Hello, payload []byte, reply func([]byte)) (cancel func(linkLost bool))
	// ServeJoinRequest answers a process that calls SendJoinRequest, and returns when
	// ctx ends. An error of transport.Postponef makes the process retry later, as does one
	// that wraps ErrUnreachable. One that wraps ErrLinkLost means that the outcome is unknown.
	// Any other error is a refusal, and the process gets its text. It must refuse a name that
	// from does not prove. It may be called before Open returns. If it is nil, all processes
	// are refused.
	ServeJoinRequest func(ctx context.Context, from transport.PeerIdentity, payload []byte) ([]byte, error)
	// OnCallOfMember is as in transport.Config.
	OnCallOfMember func(transport.Hello)
	// IsIsolated makes the node neither dial nor accept a peer until EndIsolation. No peer then gets to know its store.
	IsIsolated bool
	// HearsOfNewMembers, if set, reports whether SetMembers would be called soon for a node that has joined. It must not
	// block.
	HearsOfNewMembers func() bool
	// Fatal is called once when the node cannot continue: its disk failed, its data are
	// corrupt, or its peers refuse it. The process must exit.
	Fatal    func(error)
	Observer Observer
	Logger   zerolog.Logger
}

// Observer is told what a Node does. Its functions must not block.
type Observer struct {
	// OnRefusal, if set, is called for each process that may not connect or join, with its
	// address, and for each invalid raft message, with its sender.
	OnRefusal func(from string, reason error)
	// Fsync, if set, gets the duration of each synced write to the store.
	Fsync func(time.Duration)
	// Applied, if set, returns a function for each group. It gets the duration of each
	// turn in which the group applied entries.
	Applied func(GroupID) func(time.Duration)
}

// Validate returns an error if the times of c do not fit together.
func (c *Config) Validate() error {
	if c.Heartbeat < time.Millisecond {
		return fmt.Errorf("heartbeat %s: at least 1ms", c.Heartbeat)
	}
	if c.ElectionTimeout < 3*c.Heartbeat || c.ElectionTimeout%c.Heartbeat != 0 {
		return fmt.Errorf("election %s: a multiple of the heartbeat %s, and at least three times it", c.ElectionTimeout, c.Heartbeat)
	}
	return nil
}

// Node is this process's part in all raft groups.
type Node struct {
	cfg   Config
	log   zerolog.Logger
	store storage.Store
	ticks ticks.Grid

	transport   *transport.Transport
	storeWriter *storeWriter
	peerCommits *PeerCommits
	failOnce    sync.Once
	hasFailed   atomic.Bool
	dataLoss    atomic.Pointer[error] // see watchFiles

	groups      atomic.Pointer[map[GroupID]*Group] // replaced, never changed
	groupsMutex sync.Mutex                         // held while groups is replaced
	closed      bool

	earlyHeartbeats earlyHeartbeats

	mu           sync.Mutex
	peerRegistry *PeerRegistry
	formats      peerFormats
	isIsolated   bool

	backgroundLoops    sync.WaitGroup
	standstillDetector *StandstillDetector
	stop               chan struct{}
}

// Open starts a node on a store. StartReplica adds its groups. The caller closes the
// store after Close.
func Open(cfg Config, store storage.Store) (*Node, error) {
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("consensus: %w", err)
	}
	registry, err := OpenPeerRegistry(store, cfg.Name, cfg.ID, cfg.Boot, cfg.Hello.ClusterID, cfg.Members, cfg.RemovedNodes)
	if err != nil {
		return nil, err
	}
	data, err := storage.LoadDataFormat(store)
	if err != nil {
		return nil, err
	}
	registry.namesAreProven = cfg.Certificates.ProveNames()
	registry.hearsOfNewMembers = cfg.HearsOfNewMembers
	registry.electionTimeout = cfg.ElectionTimeout
	n := &Node{cfg: cfg, log: cfg.Logger, store: store, peerRegistry: registry, peerCommits: NewPeerCommits(store), stop: make(chan struct{})}
	n.ticks = newTickGrid(cfg.ID, cfg.Heartbeat)
	n.formats = newPeerFormats(cfg.Name, cfg.Hello, data.FormatNumber)
	n.standstillDetector = NewStandstillDetector(cfg.Now(), cfg.ElectionTimeout)
	n.groups.Store(&map[GroupID]*Group{})
	n.storeWriter = newStoreWriter(store, cfg.Observer.Fsync, n.reportFatal, cfg.Now)
	peers := map[uint64]string{}
	for id, p := range cfg.Members {
		peers[uint64(id)] = p.Addr
	}
	if n.isIsolated = cfg.IsIsolated; n.isIsolated {
		clear(peers)
	}
	self, me := cfg.Hello, registry.identity
	self.ClusterID, self.Name, self.Node, self.StoreID, self.Boot = me.ClusterID, me.Name, uint64(me.Node), me.StoreID, cfg.Boot
	self.OldestFormat = n.formats.announcedOldest()
	n.transport = transport.New(transport.Config{
		LocalHello: self, Listener: cfg.Listener, Dialer: cfg.Dialer, Certificates: cfg.Certificates,
		ServeJoinRequest: cfg.ServeJoinRequest, PeerAddresses: peers, OnRefusal: cfg.Observer.OnRefusal, Logger: cfg.Logger,
		ElectionTimeout: cfg.ElectionTimeout, OnPeerFound: n.locatePeer, OnCallOfMember: cfg.OnCallOfMember,
		IsDiskStalled: n.IsDiskStalled, HasLostData: n.HasLostData, OnLinkUp: n.greetPeer, Ticks: n.ticks,
	}, (*transportHandler)(n))
	go n.storeWriter.runLoop()
	n.transport.Start()
	n.backgroundLoops.Go(n.tickGroups)
	n.backgroundLoops.Go(n.persistPeerCommits)
	if files, ok := store.(storage.FileChecker); ok {
		n.backgroundLoops.Go(func() { n.watchFiles(files) })
	}
	return n, nil
}

// Now returns the time on the node's monotonic clock.
func (n *Node) Now() time.Duration { return n.cfg.Now() }

// Ticks returns the moments at which the node wakes to tick its groups. Other periodic work should share them.
func (n *Node) Ticks() ticks.Grid { return n.ticks }

// StoreID returns the random id of the node's data directory.
func (n *Node) StoreID() string { return n.peerRegistry.identity.StoreID }

// SetClusterID stores the id of the cluster. It returns an error if the store has another
// one.
func (n *Node) SetClusterID(id string) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if err := n.peerRegistry.SetClusterID(id); err != nil {
		return err
	}
	n.transport.UpdateHello(func(h *transport.Hello) { h.ClusterID = id })
	return nil
}

// StartReplica starts this node's replica of a group, or returns the Group if it is
// running. sm must be in its empty state.
//
// voters are the first voters of a new group; they are ignored if the store has data of
// the group. Without voters and without data, the replica joins an existing group: it is
// empty, and takes no part until the leader, to which it was added as a learner, sends a
// snapshot.
//
// replica must not be an id whose data were deleted (R21). The data of an earlier replica of this
// node may still be there: the new one continues with that log and that vote.
func (n *Node) StartReplica(id GroupID, replica ReplicaID, voters []NodeID, sm StateMachine) (*Group, error) {
	n.groupsMutex.Lock()
	defer n.groupsMutex.Unlock()
	if g := n.Group(id); g != nil {
		return g, nil
	}
	if n.closed {
		return nil, ErrStopped
	}
	r, err := OpenReplica(ReplicaConfig{
		ID: replica, Boot: n.cfg.Boot, Group: id, InitialVoters: voters, StateMachine: sm, Store: n.store,
		Heartbeat: n.cfg.Heartbeat, ElectionTimeout: n.cfg.ElectionTimeout, SnapshotBytes: n.cfg.SnapshotBytes, Now: n.cfg.Now,
		OnRefusal: n.cfg.Observer.OnRefusal, Logger: n.log.With().Uint64("group", uint64(id)).Logger(),
		HasLostData: n.isWithoutData,
	})
	if err != nil {
		return nil, err
	}
	g := newGroup(n, r)
	g.groupMetrics.SnapshotBytes.Store(r.log.snapshot.SizeBytes)
	if n.cfg.Observer.Applied != nil {
		g.observeApply = n.cfg.Observer.Applied(id)
	}
	groups := maps.Clone(*n.groups.Load())
	groups[id] = g
	n.groups.Store(&groups)
	n.deliverEarlyHeartbeat(g)
	go g.runLoop()
	wakeLoop(g.wakeSignal)
	return g, nil
}

// StopReplica stops this node's replica of a group, if it runs, and waits for its writes. Requests
// that wait for the replica fail. Its data stay in the store.
func (n *Node) StopReplica(id GroupID) error {
	n.groupsMutex.Lock()
	defer n.groupsMutex.Unlock()
	if n.closed {
		return ErrStopped
	}
	if g := n.Group(id); g != nil {
		groups := maps.Clone(*n.groups.Load())
		delete(groups, id)
		n.groups.Store(&groups) // no new requests reach g
		g.stop()
		g.backgroundWork.Wait()
		n.log.Info().Uint64("group", uint64(id)).Msg("replica removed")
	}
	return nil
}

// Group returns a running group, or nil.
func (n *Node) Group(id GroupID) *Group { return (*n.groups.Load())[id] }

// Groups returns the running groups in no particular order.
func (n *Node) Groups() []*Group { return slices.Collect(maps.Values(*n.groups.Load())) }

// Call sends a request to another node. done is called once with the answer or an error,
// as transport.Transport.Call describes. cancel tells the other node that the answer is
// no longer needed.
func (n *Node) Call(to NodeID, payload []byte, done func([]byte, error)) (cancel func()) {
	return n.transport.Call(uint64(to), payload, done)
}

// Transport returns the node's transport, for its status and metrics.
func (n *Node) Transport() *transport.Transport { return n.transport }

// Close stops the node's loops, groups, writer and transport. The caller should transfer
// leaderships before. Requests that still wait fail.
func (n *Node) Close() {
	n.groupsMutex.Lock()
	n.closed = true
	n.groupsMutex.Unlock()
	close(n.stop)
	n.backgroundLoops.Wait()
	for _, g := range n.Groups() {
		g.stop()
	}
	n.storeWriter.stop()
	n.transport.Close()
	for _, g := range n.Groups() {
		g.backgroundWork.Wait()
	}
	n.persistNewCommits()
}

// persistInterval is the pause after each write of the peers' commits. A node that is
// killed may lose the commits that it heard of during the pause.
const persistInterval = 50 * time.Millisecond

// persistPeerCommits stores the commits of peers when new ones arrive. It has its own
// goroutine, because the disk may hang.
func (n *Node) persistPeerCommits() {
	for {
		select {
		case <-n.stop:
			return
		case <-n.peerCommits.persistSignal:
			n.persistNewCommits()
		}
		select {
		case <-n.stop:
			return
		case <-time.After(persistInterval):
		}
	}
}

func (n *Node) persistNewCommits() {
	commits := n.peerCommits.TakeUnpersisted()
	if commits == nil {
		return
	}
	if err := n.store.SetPeerCommits(commits); err != nil {
		n.reportFatal(err)
	}
}

// tickGroups ticks all groups at the same moment, so that their heartbeats to one peer
// leave in one batch, and an idle group costs little (R15).
func (n *Node) tickGroups() {
	for range n.ticks.Every(n.stop, n.cfg.Heartbeat) {
		n.standstillDetector.NoteRunning(n.Now())
		for _, g := range n.Groups() {
			g.postTick()
		}
	}
}

// newTickGrid returns the ticks of a node that starts now. Nodes that start together must not tick together: they would
// campaign at the same moment and split the votes. Multiples of the golden ratio are far apart for any small set of
// ids.
func newTickGrid(id NodeID, heartbeat time.Duration) ticks.Grid {
	_, phase := math.Modf(float64(id) * math.Phi)
	return ticks.Grid{Origin: time.Now().Add(time.Duration(phase * float64(heartbeat))), Interval: heartbeat}
}

// sendMessages passes a turn's messages to the transport, grouped by peer, and starts the
// transfer of snapshots. The transport does not keep the slices.
func (n *Node) sendMessages(g *Group, messages []raftpb.Message) {
	for len(messages) > 0 {
		to := messages[0].To
		g.sendBuffer = g.sendBuffer[:0]
		rest := messages[:0]
		for _, m := range messages {
			switch {
			case m.To != to:
				rest = append(rest, m)
			case m.Type == raftpb.MsgSnap:
				n.sendSnapshot(g, m)
			default:
				g.sendBuffer = append(g.sendBuffer, transport.GroupMessage{Group: uint64(g.id), Message: m})
			}
		}
		n.transport.SendMessages(uint64(NodeOf(to)), g.sendBuffer)
		messages = rest
	}
	clear(g.sendBuffer)
}

// sendSnapshot sends a snapshot, and reports the result to raft in every case (R21).
func (n *Node) sendSnapshot(g *Group, m raftpb.Message) {
	to := uint64(NodeOf(m.To))
	sent := func(err error) {
		if err != nil {
			n.log.Warn().Err(err).Uint64("group", uint64(g.id)).Uint64("to", to).Msg("cannot send a snapshot")
		}
		g.PostTask(func(time.Duration) {
			if errors.Is(err, storage.ErrCorrupt) {
				g.replica.ReplaceSnapshot()
			}
			g.replica.ReportSnapshot(ReplicaID(m.To), err == nil)
		})
	}
	meta, err := DecodeSnapshotMeta(m.Snapshot)
	if err != nil {
		sent(err)
		return
	}
	f, err := n.store.OpenSnapshot(uint64(g.id), meta)
	if err != nil {
		sent(err)
		return
	}
	h := transport.SnapshotHeader{Group: uint64(g.id), Message: m, SizeBytes: meta.SizeBytes, Checksum: meta.Checksum}
	n.transport.SendSnapshot(to, h, f, func(err error) { sent(errors.Join(err, f.Close())) })
}

// reportFatal calls Config.Fatal, for the first error only.
func (n *Node) reportFatal(err error) {
	n.hasFailed.Store(true)
	n.failOnce.Do(func() {
		n.cfg.Fatal(err)
	})
}

// failOnPanic ends the node if a group's goroutine panics, for example at an entry that
// the state machine cannot decode. A panic does not prove that the data are damaged; only
// storage.ErrCorrupt does.
func (n *Node) failOnPanic(g GroupID) {
	p := recover()
	if p == nil {
		return
	}
	if outdated, ok := p.(*OutdatedError); ok {
		n.reportFatal(fmt.Errorf("group %d: %w", g, outdated))
		return
	}
	n.log.Error().Uint64("group", uint64(g)).Interface("panic", p).Bytes("stack", debug.Stack()).Msg("replica stopped")
	err, ok := p.(error)
	switch {
	case !ok:
		err = fmt.Errorf("%v", p)
	case errors.Is(err, storage.ErrCorrupt):
		n.reportFatal(fmt.Errorf("group %d: %w", g, err)) // the error says how to recover
		return
	}
	n.reportFatal(fmt.Errorf("group %d: %w. Keep the data directory and start the node again; if it ends again, report this error with the node's log", g, err))
}

// transportHandler implements transport.Handler for a Node.
type transportHandler Node

// AcceptPeer ends this node if the peer has heard of commits that this node has lost.
func (h *transportHandler) AcceptPeer(p transport.Hello) error {
	n := (*Node)(h)
	err := n.acceptPeer(p)
	if lost, ok := errors.AsType[*LostCommitsError](err); ok {
		n.reportFatal(lost)
	}
	return err
}

func (h *transportHandler) PeerName(node uint64) string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.peerRegistry.Members()[NodeID(node)].Name
}

func (h *transportHandler) LastHeardCommit(of uint64) (commit, boot uint64) {
	c := h.peerCommits.LastCommitOf(of)
	return c.CommitNumber, c.Boot
}

func (h *transportHandler) LastSyncedCommit() uint64 { return h.store.LastSyncedCommit() }

func (h *transportHandler) PeerSynced(by transport.Hello, commit uint64) {
	h.peerCommits.RecordCommit(by.Node, storage.StoreCommitID{CommitNumber: commit, Boot: by.Boot})
}

func (h *transportHandler) PingAnswered(by transport.Hello, ago time.Duration) {
	asked := h.cfg.Now() - ago // computed before Lock, which may wait for the disk
	h.mu.Lock()
	defer h.mu.Unlock()
	h.peerRegistry.PingAnswered(asked, by)
}

// ReceiveMessages passes messages to their groups. Messages for a group without a replica
// here never create one (R21).
func (h *transportHandler) ReceiveMessages(from uint64, msgs []transport.GroupMessage) {
	n := (*Node)(h)
	for i := range msgs {
		g, m := n.Group(GroupID(msgs[i].Group)), &msgs[i].Message
		switch err := checkDelivery(from, m); {
		case g == nil && err == nil:
			n.keepIfHeartbeat(GroupID(msgs[i].Group), m)
		case g == nil:
		case err != nil:
			g.replica.refusedMessages.recordRefusal(n.Now(), g.id, m, err)
		default:
			g.postMessage(m)
		}
	}
}

func (h *transportHandler) ReceiveRequest(from transport.Hello, payload []byte, reply func([]byte)) func(linkLost bool) {
	return h.cfg.ServeRequest(from, payload, reply)
}

// ReceiveSnapshot makes the file of a snapshot durable, and then passes its message to
// raft.
func (h *transportHandler) ReceiveSnapshot(from uint64, head transport.SnapshotHeader, r io.Reader) error {
	n := (*Node)(h)
	g := n.Group(GroupID(head.Group))
	if g == nil {
		return ErrNoGroup
	}
	meta, err := checkSnapshotHeader(from, n.cfg.ID, g.Status().Term, &head)
	if err != nil {
		g.replica.refusedMessages.recordRefusal(n.Now(), g.id, &head.Message, err)
		return fmt.Errorf("group %d: snapshot at %d: %w", head.Group, head.Message.Snapshot.Metadata.Index, err)
	}
	if head.Message.To != g.replica.id {
		return ErrNoGroup
	}
	w, err := n.store.CreateSnapshot(head.Group, meta.Index)
	if err != nil {
		return err
	}
	// The state machine reads the snapshot before raft gets the message. raft cannot
	// return to its earlier state, so an unreadable snapshot would end the node after
	// that.
	received := io.TeeReader(io.LimitReader(r, int64(meta.SizeBytes)+1), w)
	_, unreadable := g.replica.stateMachine.Restore(received)
	if _, err := io.Copy(io.Discard, received); err != nil {
		w.Abort()
		return err
	}
	size, checksum := w.Sum()
	if size != meta.SizeBytes || checksum != meta.Checksum {
		w.Abort()
		return fmt.Errorf("group %d: snapshot at %d: %w: received %d bytes with checksum %x, not %d with %x", head.Group, meta.Index, storage.ErrCorrupt, size, checksum, meta.SizeBytes, meta.Checksum)
	}
	if unreadable != nil {
		w.Abort()
		g.replica.refusedMessages.recordRefusal(n.Now(), g.id, &head.Message, unreadable)
		return fmt.Errorf("group %d: snapshot at %d: %w", head.Group, meta.Index, unreadable)
	}
	if err := w.Close(); err != nil {
		return err
	}
	g.postMessage(&head.Message)
	return nil
}

// PeerConnected is called for a process that has connected to this one, and so does not
// refuse it.
func (h *transportHandler) PeerConnected(p transport.Hello) {
	h.mu.Lock()
	if h.peerRegistry.ProcessConnected(p) {
		h.transport.SetPeerAddr(p.Node, p.PeerListen)
	}
	h.mu.Unlock()
}

func (h *transportHandler) PeerDisconnected(p transport.Hello) {
	h.mu.Lock()
	h.peerRegistry.ProcessDisconnected(p.Boot)
	h.mu.Unlock()
	for _, g := range (*Node)(h).Groups() {
		report := peerReport{reportDisconnected, NodeID(p.Node)}
		g.postReport(report, func(now time.Duration) { g.replica.PeerDisconnected(now, report.node) })
	}
}

func (h *transportHandler) PeerUnreachable(to uint64) {
	for _, g := range (*Node)(h).Groups() {
		report := peerReport{reportUnreachable, NodeID(to)}
		g.postReport(report, func(time.Duration) { g.replica.ReportUnreachable(report.node) })
	}
}

// ErrRefusedByPeer is wrapped in the error for Config.Fatal when other nodes do not accept this one as a member.
var ErrRefusedByPeer = errors.New("refuses this node")

// RefusedByPeer ends this node if the fault is its own.
func (h *transportHandler) RefusedByPeer(by uint64, reason string) {
	n := (*Node)(h)
	n.mu.Lock()
	wrong, isNew := n.peerRegistry.RefusedByPeer(NodeID(by))
	wrong = wrong || n.peerRegistry.IsNoticeOfRemoval(NodeID(by), reason)
	reason = n.formats.withAdvice(reason)
	n.mu.Unlock()
	switch {
	case wrong:
		n.reportFatal(fmt.Errorf("node %d %w: %s", by, ErrRefusedByPeer, reason))
	case isNew:
		n.log.Error().Uint64("by", by).Str("reason", reason).Msg("a peer refuses this node")
	}
}
