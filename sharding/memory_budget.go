package sharding

import (
	"context"
	"slices"
	"time"

	"lockd/consensus"
	"lockd/metrics"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

const (
	// memoryCheckInterval bounds for how long records can grow past the budget before the node notices.
	memoryCheckInterval = 100 * time.Millisecond
	fullNoticeInterval  = routing.FullNoticeLifetime / 6
	fullWarningInterval = time.Minute
)

// memoryBudget is Config.MemoryBytes. Four fifths are for records, which only clients can free. The rest is for what
// a node can drop by itself: a twentieth for logs, and three for events.
type memoryBudget int64

func (b memoryBudget) records() int64 { return int64(b) / 5 * 4 }
func (b memoryBudget) events() int64  { return int64(b) / 20 * 3 }

// logLimit returns how much of its log each replica may keep in memory.
func (b memoryBudget) logLimit(replicas int) int64 {
	if b == 0 {
		return consensus.MaxLogCacheBytes
	}
	return min(int64(b)/20/int64(max(replicas, 1)), consensus.MaxLogCacheBytes)
}

// groupLimit returns 0 while groups with records of these sizes have room. Otherwise it returns the size up to which
// each group may still grow.
//
// A quarter of the room is reserved in equal shares, so that a few large groups cannot stop the small ones. A group
// counts with at least its share, and so the sum stays within the budget even if all small groups use theirs.
func (b memoryBudget) groupLimit(sizes []int64) int64 {
	if len(sizes) == 0 {
		return 0
	}
	share := max(b.records()/4/int64(len(sizes)), 1)
	var total int64
	for _, size := range sizes {
		total += max(size, share)
	}
	if total < b.records() {
		return 0
	}
	return share
}

// feedLimit returns the size to which event feeds of these sizes are trimmed: the largest ones share equally what the
// smaller ones leave.
func (b memoryBudget) feedLimit(sizes []int64) int64 {
	left, limit := b.events(), b.events()
	for i, size := range slices.Sorted(slices.Values(sizes)) {
		if limit = left / int64(len(sizes)-i); size >= limit {
			break
		}
		left -= size
	}
	return limit
}

// replicaSizes returns the bytes of the records and of the events of each replica of a data group.
func (c *Core) replicaSizes() (records, events []int64) {
	for _, shard := range *c.shards.Load() {
		records = append(records, shard.Metrics.LatestStats.Load().Bytes)
		events = append(events, shard.EventFeed.Bytes())
	}
	return records, events
}

// MemorySample returns the node's memory budget and its use.
func (n *Node) MemorySample() metrics.MemorySample {
	budget, replicas := memoryBudget(n.cfg.MemoryBytes), len(n.raftNode.Groups())
	sample := metrics.MemorySample{Budget: int64(budget), Logs: int64(replicas) * budget.logLimit(replicas)}
	records, events := n.core.replicaSizes()
	for i := range records {
		sample.Records += records[i]
		sample.Events += events[i]
	}
	sample.IsFull = budget > 0 && budget.groupLimit(records) > 0
	return sample
}

// keepMemoryBudget trims logs and events, and notifies all nodes while the records fill their part of the budget.
// A follower cannot refuse an entry, so the nodes that create the commands have to lower their quotas.
func (n *Node) keepMemoryBudget(ctx context.Context) {
	budget := memoryBudget(n.cfg.MemoryBytes)
	var announced int64
	var repeatAt, warnAt time.Duration
	var openCalls []func()
	var logLimits map[*consensus.Group]int64
	for budget > 0 && pause(ctx, nil, memoryCheckInterval) {
		logLimits = n.limitLogs(budget, logLimits)
		records, events := n.core.replicaSizes()
		feedLimit := budget.feedLimit(events)
		for _, shard := range *n.core.shards.Load() {
			shard.EventFeed.LimitBytes(feedLimit)
		}

		limit, now := budget.groupLimit(records), n.core.Now()
		if limit == announced && (limit == 0 || now < repeatAt) {
			continue
		}
		for _, cancel := range openCalls {
			cancel()
		}
		openCalls = n.announceGroupLimit(limit)
		announced, repeatAt = limit, now+fullNoticeInterval
		if limit > 0 && now >= warnAt {
			warnAt = now + fullWarningInterval
			n.cfg.Logger.Warn().Int64("max_node_bytes", int64(budget)).
				Msg("this node has reached --max-node-bytes: its larger groups refuse new leases and locks")
		}
	}
}

// limitLogs gives each replica its part of the budget, unless it has that limit already. It returns the new limits.
func (n *Node) limitLogs(budget memoryBudget, old map[*consensus.Group]int64) map[*consensus.Group]int64 {
	groups := n.raftNode.Groups()
	limit, limits := budget.logLimit(len(groups)), make(map[*consensus.Group]int64, len(groups))
	for _, g := range groups {
		if old[g] != limit {
			g.LimitLogCache(uint64(limit))
		}
		limits[g] = limit
	}
	return limits
}

// announceGroupLimit sends the result of groupLimit to all nodes, and returns the functions that cancel the calls.
func (n *Node) announceGroupLimit(limit int64) (cancels []func()) {
	n.core.NoteFullNode(n.core.Self, limit)
	t := n.core.Topology()
	if t == nil {
		return nil // the first replicas are starting
	}
	notice := shardpb.MustMarshal(&shardpb.Request{
		Ask: &shardpb.Request_FullNotice{FullNotice: &shardpb.FullNotice{GroupBytes: limit}},
	})
	for _, node := range t.Nodes {
		if id := consensus.NodeID(node.Id); id != n.core.Self {
			// A failure needs no handling: a notice is sent again, and its predecessor expires.
			cancels = append(cancels, n.core.Peers.Call(id, notice, func([]byte, error) {}))
		}
	}
	return cancels
}
