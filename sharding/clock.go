package sharding

import (
	"context"
	"time"

	"lockd/consensus"
	"lockd/internal/clocks"
	"lockd/sharding/routing"
)

const (
	clockCheckInterval = time.Second
	// clockReminder is the time after which the log repeats that the clock is wrong.
	clockReminder = 10 * time.Minute
)

// clockOffsets returns, by node, how far its time of day is ahead of the majority's. It lacks the nodes whose time is
// unknown, and is nil without a majority whose clocks agree.
func (n *Node) clockOffsets(t *routing.Topology) map[uint64]time.Duration {
	readings := map[uint64]time.Duration{uint64(n.core.Self): 0}
	for peer, offset := range n.raftNode.Transport().ClockOffsets() {
		if t.Node(consensus.NodeID(peer)) != nil {
			readings[peer] = offset
		}
	}
	return clocks.FromMajority(readings, len(t.Nodes))
}

// ClockOffset returns how far this node's time of day is ahead of that of a majority whose clocks agree. ok is false if
// the node knows no such majority. It does not block.
func (n *Node) ClockOffset() (offset time.Duration, ok bool) {
	if t := n.Topology(); t != nil {
		offset, ok = n.clockOffsets(t)[uint64(n.core.Self)]
	}
	return offset, ok
}

// IsClockWrong reports whether ClockOffset was a minute or more at its last check, up to a second ago.
func (n *Node) IsClockWrong() bool { return n.isClockWrong.Load() }

// watchClock logs when this node's clock becomes wrong, and when it is right again.
func (n *Node) watchClock(ctx context.Context) {
	var remindAt time.Duration // 0 while the clock is not known to be wrong
	for pause(ctx, nil, clockCheckInterval) {
		offset, ok := n.ClockOffset()
		isWrong := clocks.IsWrong(offset)
		n.isClockWrong.Store(isWrong)
		switch {
		case isWrong && n.core.Now() >= remindAt:
			remindAt = n.core.Now() + clockReminder
			n.cfg.Logger.Error().Msgf("the clock of this node is %s of the nodes, so it misjudges when tokens and "+
				"certificates expire: correct its time of day", clocks.Describe(offset))
		case ok && !isWrong && remindAt != 0:
			remindAt = 0
			n.cfg.Logger.Info().Msg("the clock of this node agrees with the majority again")
		}
	}
}
