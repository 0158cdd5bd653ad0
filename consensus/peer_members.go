package consensus

import (
	"fmt"

	"lockd/consensus/transport"
)

// Peer is the name and the address of a cluster member. Addr is empty if this node cannot
// dial the member yet; the member may still connect to this node.
type Peer struct {
	Name, Addr string
	// StoreID is the Hello.StoreID with which the node became a member, empty if the
	// cluster does not know it yet.
	StoreID string
}

// SetMembers replaces the list of cluster members, which includes this node; nil keeps
// it. removed has the former names of the removed nodes, by raft id. Links to new members
// and to changed addresses are opened. Links to all other nodes are closed, and pending
// calls on them fail. Groups do not change.
//
// A removed node that connects again is refused for that reason. PeerRegistry.AcceptPeer
// decides on nodes that are in neither list.
func (n *Node) SetMembers(members map[NodeID]Peer, removed map[NodeID]string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	gone := n.peerRegistry.SetMembers(members, removed)
	for id, p := range n.peerRegistry.Members() {
		if id != n.cfg.ID && p.Addr != "" {
			n.transport.SetPeerAddr(uint64(id), p.Addr)
		}
	}
	for _, id := range gone {
		n.transport.RemovePeer(uint64(id))
	}
}

// EndIsolation opens the links of a node that was opened with Config.IsIsolated.
func (n *Node) EndIsolation() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.isIsolated = false
	for id, p := range n.peerRegistry.Members() {
		if id != n.cfg.ID && p.Addr != "" {
			n.transport.SetPeerAddr(uint64(id), p.Addr)
		}
	}
}

// acceptPeer refuses processes without a common data format, and leaves the others to
// PeerRegistry.AcceptPeer.
func (n *Node) acceptPeer(h transport.Hello) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.isIsolated {
		return fmt.Errorf("node %q has no data, and waits for a cluster: %w", n.cfg.Name, transport.ErrNotKnownYet)
	}
	if err := n.formats.check(h); err != nil {
		return err
	}
	changed, err := n.peerRegistry.AcceptPeer(n.cfg.Now(), h)
	if changed {
		n.transport.SetPeerAddr(h.Node, h.PeerListen)
	}
	return err
}

// locatePeer is transport.Config.OnPeerFound.
func (n *Node) locatePeer(h transport.Hello) (isMember bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	changed, err := n.peerRegistry.locatePeer(n.cfg.Now(), h)
	if changed {
		n.log.Info().Uint64("peer", h.Node).Str("addr", h.PeerListen).Msg("found a peer at another address")
		n.transport.SetPeerAddr(h.Node, h.PeerListen)
	}
	return err == nil
}

// reopenLinks closes the links to all members, so that acceptPeer decides again. The caller holds n.mu.
func (n *Node) reopenLinks() {
	for id, p := range n.peerRegistry.Members() {
		if id == n.cfg.ID {
			continue
		}
		n.transport.RemovePeer(uint64(id))
		if p.Addr != "" {
			n.transport.SetPeerAddr(uint64(id), p.Addr)
		}
	}
}
