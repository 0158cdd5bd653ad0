package sharding

import (
	"context"
	"sync"

	"lockd/consensus"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// checkpointUntransferred has the remaining time of all timers logged in the groups that this node will not hand over,
// because it is about to stop (R25). That includes the groups that it follows: if the whole cluster is stopping, their
// leaders may have no quorum left when their own turn comes.
func (n *Node) checkpointUntransferred(ctx context.Context, done *sync.WaitGroup) {
	t, connected := n.core.AdoptedTopology.Current(), n.connectedNodes()
	if t == nil {
		return
	}
	for _, g := range n.sortedGroups() {
		status := g.Status()
		if !canCommit(status, connected) || n.successor(g, 0) != 0 {
			continue
		}
		done.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, n.core.ScaleTimeout(routing.MaxCheckpointDelay))
			defer cancel()
			_, err := n.queryGroup[*shardpb.SystemApplied](ctx, g.ID(), &shardpb.CheckpointQuery{})
			if err != nil {
				// The next leader only gives the timers more time.
				n.cfg.Logger.Debug().Err(err).Uint64("group", uint64(g.ID())).Msg("cannot checkpoint the timers")
			}
		})
	}
}

// canCommit reports whether the leader of a group and a majority of its voters are connected.
func canCommit(status consensus.ReplicaStatus, connected map[consensus.NodeID]bool) bool {
	up := 0
	for _, voter := range status.Voters {
		if connected[voter] {
			up++
		}
	}
	return connected[status.Leader] && up > len(status.Voters)/2
}
