package sharding

import (
	"context"
	"time"

	"lockd/consensus/links"
)

const (
	// linkReportsTimeout outlasts the time in which only some peers have reported that a node has died or returned.
	linkReportsTimeout = 3 * links.Interval
	linkReportsPoll    = 25 * time.Millisecond
)

// nodesLackingLinks returns the nodes that do not reach all nodes that another one reaches (R39).
//
// It uses the latest reports, and not the monitor, which takes seconds to be sure. An upgrade reads the status of a
// node that has only just started, and must not stop the next node while a link is broken.
func (n *Node) nodesLackingLinks() []uint64 {
	return n.raftNode.Transport().Links().Lacking(uint64(n.core.Self))
}

// awaitLinkReports waits briefly while some node seems to lack links, or every restart would show a broken link.
func (n *Node) awaitLinkReports(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, linkReportsTimeout)
	defer cancel()
	for len(n.nodesLackingLinks()) > 0 {
		if !pause(ctx, nil, linkReportsPoll) {
			return
		}
	}
}
