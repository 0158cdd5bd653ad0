package consensus

import (
	"fmt"
	"strings"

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

// acceptPeer refuses processes without a common data format, and leaves the others to
// PeerRegistry.AcceptPeer.
func (n *Node) acceptPeer(h transport.Hello) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if err := n.checkFormat(h); err != nil {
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

// checkFormat refuses a process that has no data format in common with this one. The
// error names the node to upgrade.
func (n *Node) checkFormat(h transport.Hello) error {
	const older = "node %q runs lockd %s, which speaks formats up to %d, and node %q (lockd %s) speaks none before %d: " +
		stopAllAdvice + "upgrade node %q"
	switch {
	case h.NewestFormat < n.oldestFormat:
		return fmt.Errorf(older, h.Name, h.Version, h.NewestFormat, n.cfg.Name, n.cfg.Hello.Version, n.oldestFormat, h.Name)
	case n.cfg.Hello.NewestFormat < h.OldestFormat:
		return fmt.Errorf(older, n.cfg.Name, n.cfg.Hello.Version, n.cfg.Hello.NewestFormat, h.Name, h.Version, h.OldestFormat, n.cfg.Name)
	}
	return nil
}

// stopAllAdvice precedes the advice to upgrade one node, which is not enough if most nodes are as old as that one.
const stopAllAdvice = "if the cluster still runs that version, it is too old for a rolling upgrade, so stop all " +
	"nodes once and then start them all with the new version; otherwise "

// withStopAllAdvice adds stopAllAdvice to the text with which checkFormat of an earlier release refuses this node.
// It returns other reasons unchanged.
func withStopAllAdvice(reason string) string {
	return strings.Replace(reason, ": upgrade node ", ": "+stopAllAdvice+"upgrade node ", 1)
}

// oldestPeerFormat returns the format that peers must speak in a cluster of clusterFormat; 0 means unknown. hello
// has the formats of this process.
//
// A cluster whose format is older than all of these may still have nodes that cannot apply what this process
// writes. Refusing only those is not enough, because a version in between would pass the entries on to them. So
// such a cluster continues only with nodes that speak the newest format.
func oldestPeerFormat(hello transport.Hello, clusterFormat uint64) uint64 {
	if clusterFormat != 0 && clusterFormat < hello.OldestFormat {
		return hello.NewestFormat
	}
	return max(hello.OldestFormat, clusterFormat)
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
