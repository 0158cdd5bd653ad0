package sim

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"go.etcd.io/etcd/raft/v3/raftpb"

	"lockd/consensus"
	"lockd/consensus/transport"
	"lockd/internal/testing/badraft"
)

// simulatedNetwork carries raft messages, and connections for all other requests.
type simulatedNetwork struct {
	sim          *Sim
	machineCount int // also those out of service
	links        map[[2]*simulatedNode]*networkLink
	connections  []*processConnection
}

// networkLink is one direction between two machines. The zero value is a good link.
type networkLink struct {
	isCut         bool
	isFirewalled  bool // the sender can open no connection, but responds on those of the receiver
	extraDelay    time.Duration
	lossRate      float64 // of raft messages; connections retransmit
	duplicateRate float64
	veryLateRate  float64 // of messages that arrive up to minutes late
}

// linkBetween returns the link from one machine to another.
func (w *simulatedNetwork) linkBetween(from, to *simulatedNode) *networkLink {
	return recordOf(w.links, [2]*simulatedNode{from, to})
}

// nodeWithID returns the machine in service that has a raft id, or nil.
func (w *simulatedNetwork) nodeWithID(id consensus.NodeID) *simulatedNode {
	for _, n := range w.sim.nodes {
		if n.id == id {
			return n
		}
	}
	return nil
}

// drawLatency returns the latency of one message.
func (w *simulatedNetwork) drawLatency(x *networkLink) time.Duration {
	s := w.sim
	d := s.randomDuration(30*time.Microsecond, 300*time.Microsecond)
	if s.randomChance(0.01) {
		d += s.randomDuration(0, 5*time.Millisecond)
	}
	if x.extraDelay > 0 {
		d += s.randomDuration(x.extraDelay/3, x.extraDelay)
	}
	return d
}

// sendRaftMessage sends a raft message, which may be lost, duplicated, delayed or
// reordered.
func (w *simulatedNetwork) sendRaftMessage(from *simulatedNode, id consensus.GroupID, m raftpb.Message) {
	s := w.sim
	from.traceEvent("send", uint64(id)<<48|m.To, uint64(m.Type)<<48|m.Index, func() string { return describeMessage(m) })
	s.reference.checkSentMessage(from, id, m)
	to := w.nodeWithID(consensus.NodeOf(m.To))
	if to == nil || !from.knowsMember(to) || w.isKeptApart(from, to) || w.linkBetween(from, to).isFirewalled {
		w.reportUnreachable(from, id, consensus.NodeOf(m.To))
		if m.Type == raftpb.MsgSnap {
			from.postToReplica(id, func(r *consensus.Replica) { r.ReportSnapshot(consensus.ReplicaID(m.To), false) })
		}
		return
	}
	x := w.linkBetween(from, to)
	m.Entries = slices.Clone(m.Entries)
	if s.faults.sendsInvalidMessages && !x.isCut && to.bootID != 0 && s.randomChance(0.3) {
		s.eventCounts["invalid raft messages"]++
		bad := badraft.DistortMessage(s.rng, m)
		s.scheduleEvent(to, w.drawLatency(x), func() { w.receiveRaftMessage(to, from, id, bad) })
	}
	if m.Type == raftpb.MsgSnap {
		w.sendSnapshot(from, to, id, m)
		return
	}
	if x.isCut || to.bootID == 0 || s.randomChance(x.lossRate) {
		s.eventCounts["messages lost"]++
		if (x.isCut || to.bootID == 0) && s.randomChance(0.2) {
			w.reportUnreachable(from, id, to.id)
		}
		return
	}
	deliver := func(d time.Duration) { s.scheduleEvent(to, d, func() { w.receiveRaftMessage(to, from, id, m) }) }
	deliver(w.drawLatency(x))
	if s.randomChance(x.duplicateRate) {
		s.eventCounts["messages duplicated"]++
		deliver(w.drawLatency(x) + s.randomDuration(0, time.Second))
	}
	if s.randomChance(x.veryLateRate) {
		// It may reach the next process of that machine.
		s.scheduleAfter(s.randomDuration(time.Second, 10*s.cfg.FaultDuration), func() {
			if to.bootID != 0 && !w.linkBetween(from, to).isCut {
				s.eventCounts["messages delayed by seconds"]++
				deliver(0)
			}
		})
	}
}

func (w *simulatedNetwork) receiveRaftMessage(to, from *simulatedNode, id consensus.GroupID, m raftpb.Message) {
	to.traceEvent("receive", uint64(id)<<48|m.From, uint64(m.Type)<<48|m.Index, func() string { return describeMessage(m) })
	if g := to.hostedGroups[id]; g != nil && to.knowsMember(from) && !w.isKeptApart(from, to) {
		m.Entries = slices.Clone(m.Entries)
		g.receiveMessage(m)
	}
}

func describeMessage(m raftpb.Message) string {
	return fmt.Sprintf("%s %x->%x term %d log %d/%d commit %d entries %d reject %v ctx %x", m.Type, m.From, m.To, m.Term, m.LogTerm, m.Index, m.Commit, len(m.Entries), m.Reject, m.Context)
}

func (w *simulatedNetwork) reportUnreachable(from *simulatedNode, id consensus.GroupID, to consensus.NodeID) {
	w.sim.scheduleEvent(from, 10*time.Millisecond, func() {
		from.postToReplica(id, func(r *consensus.Replica) { r.ReportUnreachable(to) })
	})
}

// isKeptApart tells whether one of two nodes has a reverted disk and no connection to the
// other. Raft messages between other nodes need no connection here.
func (w *simulatedNetwork) isKeptApart(from, to *simulatedNode) bool {
	c := w.connectionBetween(from, to)
	return (from.disk.copiedCommit > 0 || to.disk.copiedCommit > 0) && (c == nil || c.toBoot != to.bootID)
}

// sendSnapshot copies the file of a snapshot and then delivers its message.
func (w *simulatedNetwork) sendSnapshot(from, to *simulatedNode, id consensus.GroupID, m raftpb.Message) {
	s := w.sim
	boot, isReported := from.bootID, false
	reportResult := func(ok bool) {
		if isReported || from.bootID != boot { // the sender may have restarted during the copy
			return
		}
		isReported = true
		from.postToReplica(id, func(r *consensus.Replica) { r.ReportSnapshot(consensus.ReplicaID(m.To), ok) })
	}
	s.scheduleEvent(from, 5*time.Second, func() { reportResult(false) }) // the receiver may end without an answer
	s.scheduleAfter(w.drawLatency(w.linkBetween(from, to))+s.randomDuration(time.Millisecond, 200*time.Millisecond), func() {
		if from.bootID != boot {
			return
		}
		if w.linkBetween(from, to).isCut || w.linkBetween(to, from).isCut || to.bootID == 0 || to.hostedGroups[id] == nil || !to.knowsMember(from) || s.randomChance(0.1) {
			s.scheduleEvent(from, 0, func() { reportResult(false) })
			return
		}
		s.scheduleEvent(to, 0, func() {
			g := to.hostedGroups[id]
			err := consensus.ErrNoGroup // the replica may have been removed during the copy
			if g != nil && from.hostedGroups[id] != nil {
				err = w.copySnapshotFile(from, to, id, m)
			}
			if err == nil {
				g.receiveMessage(m)
			}
			s.scheduleEvent(from, w.drawLatency(w.linkBetween(to, from)), func() { reportResult(err == nil) })
		})
	})
}

func (w *simulatedNetwork) copySnapshotFile(from, to *simulatedNode, id consensus.GroupID, m raftpb.Message) error {
	meta, err := consensus.DecodeSnapshotMeta(m.Snapshot)
	if err != nil {
		return err
	}
	src, err := from.disk.store.OpenSnapshot(uint64(id), meta)
	if err != nil {
		return err // a newer snapshot has replaced it
	}
	dst, err := to.disk.store.CreateSnapshot(uint64(id), meta.Index)
	if err != nil {
		return err
	}
	if _, err := io.Copy(dst, src); err != nil {
		return err
	}
	return dst.Close()
}

// processConnection carries the requests of one process to another, in order, and their
// answers. Each end notices by itself that the connection is broken.
type processConnection struct {
	from, to               *simulatedNode
	fromBoot, toBoot       uint64
	brokenForSender        bool
	closedForReceiver      bool
	requestPipe, replyPipe orderedPipe
	remoteCalls            []*remoteCall
}

// remoteCall is one request on a connection.
type remoteCall struct {
	callNumber       uint64
	connection       *processConnection
	onAnswer         func([]byte, error)
	cancelServing    func(linkLost bool) // set while the receiver serves the request
	senderFinished   bool                // the sender expects no answer
	receiverFinished bool                // the receiver sends no answer
}

// reachableNodes tells for each other node whether n has a connection to it.
func (w *simulatedNetwork) reachableNodes(n *simulatedNode) map[consensus.NodeID]bool {
	up := make(map[consensus.NodeID]bool)
	for _, o := range w.sim.nodes {
		if o != n {
			up[o.id] = w.connectionBetween(n, o) != nil
		}
	}
	return up
}

// connectionBetween returns the connection from one node to another, nil if the first
// node has none.
func (w *simulatedNetwork) connectionBetween(from, to *simulatedNode) *processConnection {
	for _, c := range w.connections {
		if c.from == from && c.to == to && c.fromBoot == from.bootID && !c.brokenForSender {
			return c
		}
	}
	return nil
}

// connectWithAll connects a new process with all others, in both directions.
func (w *simulatedNetwork) connectWithAll(n *simulatedNode) {
	for _, o := range w.sim.nodes {
		if o != n {
			w.connectUntilDone(n, o)
			w.connectUntilDone(o, n)
		}
	}
}

// connectUntilDone tries to connect until it succeeds, the process ends, or the peer is
// no longer a member.
func (w *simulatedNetwork) connectUntilDone(from, to *simulatedNode) {
	if !from.isServing() || !from.knowsMember(to) || from.connectingTo[to] {
		return
	}
	from.connectingTo[to] = true
	w.sim.scheduleEvent(from, w.sim.randomDuration(time.Millisecond, 500*time.Millisecond), func() {
		delete(from.connectingTo, to)
		if w.connectionBetween(from, to) != nil {
			return
		}
		out, back := w.linkBetween(from, to), w.linkBetween(to, from)
		isBlocked := out.isCut || out.isFirewalled || back.isCut
		if !to.isServing() || to.load.isPaused || isBlocked || !w.exchangeHellos(from, to) {
			w.connectUntilDone(from, to)
			return
		}
		from.checkNotRemoved(to.clusterCore.Topology(), "connects to a node that knows of its removal")
		c := &processConnection{from: from, to: to, fromBoot: from.bootID, toBoot: to.bootID}
		c.requestPipe = orderedPipe{connection: c, from: from, to: to, receiverBoot: to.bootID}
		c.replyPipe = orderedPipe{connection: c, from: to, to: from, receiverBoot: from.bootID}
		w.connections = append(w.connections, c)
		to.peerRegistry.ProcessConnected(from.newHelloFor(to))
		from.traceEvent("connected", uint64(to.id), 0, nil)
		for _, id := range from.groupIDs() {
			from.postToReplica(id, func(r *consensus.Replica) { r.PeerLinked(to.id) })
		}
		w.monitorConnection(c)
	})
}

// exchangeHellos lets two processes accept or refuse each other before they connect.
func (w *simulatedNetwork) exchangeHellos(from, to *simulatedNode) bool {
	for _, x := range [][2]*simulatedNode{{to, from}, {from, to}} {
		host, peer := x[0], x[1]
		if n := peer.disk.copiedCommit; n > 0 && host.peerCommits.LastCommitOf(uint64(peer.id)).CommitNumber <= n {
			return false // the host cannot detect the lost commits (simulatedNode.revertDisk)
		}
		isNew, err := host.peerRegistry.AcceptPeer(host.localClock(), peer.newHelloFor(host))
		var lost *consensus.LostCommitsError
		switch {
		case errors.As(err, &lost):
			host.handleLostCommits(lost)
			return false
		case errors.Is(err, errInputOutput), errors.Is(err, errDiskFull):
			host.failProcess(err)
			return false
		case errors.Is(err, transport.ErrNotKnownYet):
			return false
		case err != nil:
			peer.handleRefusal(host, err)
			return false
		}
		if isNew {
			w.sim.eventCounts["connections from nodes not yet in the local topology"]++
			w.connectUntilDone(host, peer)
		}
	}
	return true
}

// disconnectNonMembers closes the connections between a process and nodes that are no
// longer members.
func (w *simulatedNetwork) disconnectNonMembers(n *simulatedNode) {
	for _, c := range slices.Clone(w.connections) {
		if (c.from == n || c.to == n) && !n.knowsMember(otherEnd(c, n)) {
			w.noteBrokenForSender(c)
			w.noteClosedForReceiver(c)
		}
	}
}

// silenceTimeout is how long an end of a connection waits for a sign of the other end
// before it closes the connection.
const silenceTimeout = time.Second

// monitorConnection checks a connection periodically for both ends, until both have
// closed it.
func (w *simulatedNetwork) monitorConnection(c *processConnection) {
	var sender, receiver time.Duration // since the last sign of the other end
	const every = 250 * time.Millisecond
	var look func()
	look = func() {
		dead := c.from.bootID != c.fromBoot || c.to.bootID != c.toBoot
		sender, receiver = sender+every, receiver+every
		// An end hears the other while the other process runs and the link from it is
		// whole.
		if !dead && !c.to.load.isPaused && !w.linkBetween(c.to, c.from).isCut {
			sender = 0
		}
		if !dead && !c.from.load.isPaused && !w.linkBetween(c.from, c.to).isCut {
			receiver = 0
		}
		if sender == 0 && !c.brokenForSender && receiver == 0 {
			c.from.notePingAnswered(c.to)
		}
		if sender >= silenceTimeout && !c.brokenForSender && !c.from.load.isPaused || c.closedForReceiver && !w.linkBetween(c.to, c.from).isCut {
			w.noteBrokenForSender(c)
		}
		if receiver >= silenceTimeout && !c.closedForReceiver && !c.to.load.isPaused || c.brokenForSender && !w.linkBetween(c.from, c.to).isCut {
			w.noteClosedForReceiver(c)
		}
		if !c.brokenForSender || !c.closedForReceiver {
			w.sim.scheduleAfter(every, look)
			return
		}
		w.connections = slices.DeleteFunc(w.connections, func(x *processConnection) bool { return x == c })
	}
	w.sim.scheduleAfter(w.sim.randomDuration(0, every), look)
}

// noteBrokenForSender closes the sender's end. Its open calls fail, and it connects
// again.
func (w *simulatedNetwork) noteBrokenForSender(c *processConnection) {
	if c.brokenForSender {
		return
	}
	c.brokenForSender = true
	if c.from.bootID != c.fromBoot {
		return
	}
	c.from.traceEvent("broken", uint64(c.to.id), 0, nil)
	for _, r := range c.remoteCalls {
		if !r.senderFinished {
			r.senderFinished = true
			w.sim.eventCounts["connections lost during a request"]++
			w.sim.scheduleEvent(c.from, 0, func() { r.onAnswer(nil, consensus.ErrLinkLost) })
		}
	}
	w.connectUntilDone(c.from, c.to)
}

// noteClosedForReceiver closes the receiver's end and cancels the calls that it serves.
func (w *simulatedNetwork) noteClosedForReceiver(c *processConnection) {
	if c.closedForReceiver {
		return
	}
	c.closedForReceiver = true
	if c.to.bootID != c.toBoot {
		return
	}
	w.sim.scheduleEvent(c.to, 0, func() {
		c.to.traceEvent("closed", uint64(c.from.id), 0, nil)
		for _, r := range c.remoteCalls {
			r.abandonCall(true)
		}
		for _, o := range w.connections {
			if o != c && o.to == c.to && o.fromBoot == c.fromBoot && !o.closedForReceiver {
				return // the sender has another connection to this process
			}
		}
		for _, id := range c.to.groupIDs() {
			g := c.to.hostedGroups[id]
			g.PostTask(func(now time.Duration) { g.replica.PeerDisconnected(now, c.from.id) })
		}
		c.to.peerRegistry.ProcessDisconnected(c.fromBoot)
	})
}

// abandonCall tells the receiver that the sender expects no answer, or that the link to the
// sender is lost.
func (r *remoteCall) abandonCall(linkLost bool) {
	if !r.receiverFinished {
		r.receiverFinished = true
		r.connection.to.traceEvent("abandoned", r.callNumber, 0, nil)
		if r.cancelServing != nil {
			r.cancelServing(linkLost)
		}
	}
}

// noteProcessEnded breaks the connections of an ended process. Most peers notice that
// soon, the others by silenceTimeout.
func (w *simulatedNetwork) noteProcessEnded(n *simulatedNode) {
	for _, c := range w.connections {
		if (c.from == n || c.to == n) && w.sim.randomChance(0.7) && !w.linkBetween(n, otherEnd(c, n)).isCut {
			w.sim.scheduleAfter(w.sim.randomDuration(0, 50*time.Millisecond), func() { w.noteBrokenForSender(c); w.noteClosedForReceiver(c) })
		}
	}
}

func otherEnd(c *processConnection, n *simulatedNode) *simulatedNode {
	if c.from == n {
		return c.to
	}
	return c.from
}

// Call implements routing.PeerCaller.
func (n *simulatedNode) Call(to consensus.NodeID, payload []byte, done func([]byte, error)) (cancel func()) {
	w := &n.sim.network
	peer := w.nodeWithID(to)
	c := w.connectionBetween(n, peer)
	if c == nil {
		n.scheduleAfter(0, func() { done(nil, consensus.ErrUnreachable) })
		return func() {}
	}
	w.sim.taskCount++
	r := &remoteCall{callNumber: w.sim.taskCount, connection: c, onAnswer: done}
	c.remoteCalls = slices.DeleteFunc(c.remoteCalls, func(r *remoteCall) bool { return r.senderFinished && r.receiverFinished })
	c.remoteCalls = append(c.remoteCalls, r)
	if w.sim.randomChance(w.linkBetween(n, peer).duplicateRate) {
		w.delayCall(r, payload)
		return func() {}
	}
	c.requestPipe.sendInOrder(func() {
		if c.toBoot == peer.bootID && !r.receiverFinished && !c.closedForReceiver {
			peer.serveRemoteCall(r, payload)
		}
	})
	return func() {
		if !r.senderFinished {
			r.senderFinished = true
			c.requestPipe.sendInOrder(func() { r.abandonCall(false) })
		}
	}
}

// delayCall treats a request as if it had a connection of its own that breaks: the sender gets no answer,
// and the request arrives before or after its repeat (R27).
func (w *simulatedNetwork) delayCall(r *remoteCall, payload []byte) {
	s, c := w.sim, r.connection
	s.eventCounts["requests that arrive after their connection broke"]++
	r.senderFinished = true
	s.scheduleEvent(c.from, s.randomDuration(0, 200*time.Millisecond), func() { r.onAnswer(nil, consensus.ErrLinkLost) })
	s.scheduleEvent(c.to, s.randomDuration(0, 300*time.Millisecond), func() {
		if c.toBoot == c.to.bootID && !r.receiverFinished {
			c.to.serveRemoteCall(r, payload)
			r.abandonCall(true)
		}
	})
}

// orderedPipe is one direction of a connection. It delivers in the order of sending.
type orderedPipe struct {
	connection   *processConnection
	from, to     *simulatedNode
	receiverBoot uint64
	messageQueue []pipeMessage
}

type pipeMessage struct {
	arrivesAt time.Duration
	deliver   func()
}

// sendInOrder runs deliver at the receiver, after all earlier deliveries.
func (p *orderedPipe) sendInOrder(deliver func()) {
	s := p.from.sim
	p.messageQueue = append(p.messageQueue, pipeMessage{s.now + s.network.drawLatency(s.network.linkBetween(p.from, p.to)), deliver})
	if len(p.messageQueue) == 1 {
		p.deliverArrived()
	}
}

// deliverArrived runs the deliveries that are due. They wait while the link is cut, and
// are lost when both ends have closed the connection.
func (p *orderedPipe) deliverArrived() {
	s := p.from.sim
	for len(p.messageQueue) > 0 {
		head := p.messageQueue[0]
		wait := head.arrivesAt - s.now
		switch {
		case p.to.bootID != p.receiverBoot || p.connection.brokenForSender && p.connection.closedForReceiver:
			p.messageQueue = nil
			return
		case s.network.linkBetween(p.from, p.to).isCut:
			wait = max(wait, 50*time.Millisecond)
		}
		if wait > 0 {
			s.scheduleAfter(wait, p.deliverArrived)
			return
		}
		p.messageQueue = p.messageQueue[1:]
		s.scheduleEvent(p.to, 0, head.deliver)
	}
}

// serveRemoteCall answers a request of another node.
func (n *simulatedNode) serveRemoteCall(r *remoteCall, payload []byte) {
	n.openRemoteCalls++
	c := r.connection
	n.traceEvent("serve", r.callNumber, uint64(c.from.id), nil)
	cancel := n.clusterCore.ServeRequest(c.from.id, n.localReplica, payload, func(answer []byte) {
		n.openRemoteCalls--
		n.traceEvent("served", r.callNumber, uint64(c.from.id), nil)
		if r.receiverFinished {
			return // an abandoned call gets no answer, as in package transport
		}
		r.receiverFinished, r.cancelServing = true, nil
		c.replyPipe.sendInOrder(func() {
			if !r.senderFinished && !c.brokenForSender && c.from.bootID == c.fromBoot {
				r.senderFinished = true
				r.onAnswer(answer, nil)
			}
		})
	})
	if !r.receiverFinished {
		r.cancelServing = cancel
	}
}
