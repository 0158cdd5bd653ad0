package sim

import (
	"slices"

	"lockd/consensus/links"
)

// observeLinks does the work of a real node's goroutine that watches its links (R39).
func (n *simulatedNode) observeLinks() {
	view := make(links.View)
	for _, peer := range n.linkedPeers() {
		view[uint64(peer.id)] = len(peer.linkedPeers())
	}
	for range n.clusterCore.ObserveLinks(view, nil) {
		n.sim.eventCounts["transfers to better linked nodes"]++
	}
	n.reportLoad()
	n.scheduleAfter(n.trueTimeUntil(n.localClock()+links.Interval), n.observeLinks)
}

// linkedPeers returns the nodes with which this one believes to be connected in both directions.
func (n *simulatedNode) linkedPeers() (peers []*simulatedNode) {
	w := &n.sim.network
	for _, c := range w.connections {
		isInbound := c.to == n && c.toBoot == n.bootID && !c.closedForReceiver
		if isInbound && w.connectionBetween(n, c.from) != nil && !slices.Contains(peers, c.from) {
			peers = append(peers, c.from)
		}
	}
	return peers
}

// linkFaults are the ways in which the link between two nodes fails. Each lasts until endAllFaults.
var linkFaults = []struct {
	name  string
	begin func(w *simulatedNetwork, from, to *simulatedNode)
}{
	{"no packets", func(w *simulatedNetwork, from, to *simulatedNode) {
		w.linkBetween(from, to).isCut = true
		w.linkBetween(to, from).isCut = true
	}},
	{"packets in one direction", func(w *simulatedNetwork, from, to *simulatedNode) {
		w.linkBetween(from, to).isCut = true
	}},
	{"connections in one direction", func(w *simulatedNetwork, from, to *simulatedNode) {
		w.linkBetween(from, to).isFirewalled = true
		if c := w.connectionBetween(from, to); c != nil {
			w.noteBrokenForSender(c)
		}
	}},
}
