package sharding

import (
	"context"
	"time"

	"github.com/rs/zerolog"

	"lockd/consensus"
	"lockd/internal/clocks"
	"lockd/internal/ticks"
	"lockd/sharding/routing"
)

const (
	clockCheckInterval = time.Second
	// clockChecksBeforeError is how many checks in a row must find the clock wrong before the log says so. When a
	// machine wakes from sleep, its time of day jumps, while the readings of its peers are stale until their next pongs.
	clockChecksBeforeError = 3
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

// Ticks returns the moments at which the node wakes anyway. Periodic work should share them.
func (n *Node) Ticks() ticks.Grid { return n.raftNode.Ticks() }

// watchClock logs when this node's clock becomes wrong, and when it is right again.
func (n *Node) watchClock(ctx context.Context) {
	var log clockLog
	for range n.Ticks().Every(ctx.Done(), clockCheckInterval) {
		offset, ok := n.ClockOffset()
		n.isClockWrong.Store(clocks.IsWrong(offset))
		log.observe(n.cfg.Logger, n.core.Now(), offset, ok)
	}
}

// clockLog decides which checks of the clock are logged.
type clockLog struct {
	wrongChecks int           // in a row
	remindAt    time.Duration // 0 unless the log has last called the clock wrong
}

// observe takes the results of Node.ClockOffset at the monotonic time now.
func (l *clockLog) observe(logger zerolog.Logger, now, offset time.Duration, ok bool) {
	if !clocks.IsWrong(offset) {
		l.wrongChecks = 0
		if ok && l.remindAt != 0 {
			l.remindAt = 0
			logger.Info().Msg("the clock of this node agrees with the majority again")
		}
		return
	}
	l.wrongChecks++
	if l.wrongChecks >= clockChecksBeforeError && now >= l.remindAt {
		l.remindAt = now + clockReminder
		logger.Error().Msgf("the clock of this node is %s of the nodes, so it misjudges when tokens and "+
			"certificates expire: correct its time of day", clocks.Describe(offset))
	}
}
