package sharding

import (
	"context"
	"slices"
	"time"

	"lockd/consensus"
	"lockd/lease"
	"lockd/metrics"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

const (
	// memoryCheckInterval bounds for how long records can grow past the budget before the node notices.
	memoryCheckInterval = 100 * time.Millisecond
	fullNoticeInterval  = routing.FullNoticeLifetime / 6
	fullWarningInterval = time.Minute
	// maxEventBytes bounds the events of all groups on a node, however much memory it has: some 800,000 events.
	maxEventBytes = 16 << 20
)

// memoryBudget is Config.MemoryBytes. Four sevenths are for records, which only clients can free, and two for
// remembered keys. The last one is for what a node can drop by itself: a quarter of it for logs, and the rest, up to
// maxEventBytes, for events.
type memoryBudget int64

func (b memoryBudget) records() int64 { return int64(b) / 7 * 4 }
func (b memoryBudget) keys() int64    { return int64(b) / 7 * 2 }
func (b memoryBudget) events() int64  { return min(int64(b)/28*3, maxEventBytes) }

// logLimit returns how much of its log each replica may keep in memory.
func (b memoryBudget) logLimit(replicas int) int64 {
	if b == 0 {
		return consensus.MaxLogCacheBytes
	}
	return min(int64(b)/28/int64(max(replicas, 1)), consensus.MaxLogCacheBytes)
}

// groupLimits returns the limits for groups with records and keys of these sizes. As within a group, the keys of
// releases that exceed the part for keys still occupy the room of their locks (R8). So do the keys of small
// namespaces, which are accepted until the excess is an eighth of that part (R36).
func (b memoryBudget) groupLimits(records, keys []int64) routing.GroupLimits {
	return routing.GroupLimits{
		RecordBytes:      groupLimit(b.records(), b.excessOf(keys), records),
		KeyBytes:         groupLimit(b.keys(), 0, keys),
		IsKeyReserveFull: b.excessOf(keys) > b.keys()/8,
	}
}

func (b memoryBudget) excessOf(keys []int64) int64 { return max(0, sumOf(keys)-b.keys()) }

// usage returns how near the records or the keys are to their part of the budget. It is 1 exactly if groupLimits sets a
// limit. Events and logs do not count, because a healthy node fills their part and then drops the oldest.
func (b memoryBudget) usage(records, keys []int64) float64 {
	return max(roomUsage(b.records(), b.excessOf(keys), records), roomUsage(b.keys(), 0, keys))
}

// roomUsage compares the bytes in use with those at which the largest group would be limited. The unused shares of
// small groups count as neither used nor free.
func roomUsage(room, taken int64, sizes []int64) float64 {
	if len(sizes) == 0 {
		return 0
	}
	free, _ := unreservedRoom(room, taken, sizes)
	if free <= 0 {
		return 1
	}
	used := taken + sumOf(sizes)
	return float64(used) / float64(used+free)
}

func sumOf(sizes []int64) (sum int64) {
	for _, size := range sizes {
		sum += size
	}
	return sum
}

// groupLimit returns 0 while groups of these sizes fit into the room, of which some bytes are taken. Otherwise it
// returns the size up to which each group may still grow.
//
// A quarter of the room is reserved in equal shares, so that a few large groups cannot stop the small ones. A group
// counts with at least its share, and so the sum stays within the budget even if all small groups use theirs.
func groupLimit(room, taken int64, sizes []int64) int64 {
	if len(sizes) == 0 {
		return 0
	}
	free, share := unreservedRoom(room, taken, sizes)
	if free > 0 {
		return 0
	}
	return share
}

// unreservedRoom returns what one or more groups leave of the room, and the share that is reserved for each.
func unreservedRoom(room, taken int64, sizes []int64) (free, share int64) {
	share = max(room/4/int64(len(sizes)), 1)
	free = room - taken
	for _, size := range sizes {
		free -= max(size, share)
	}
	return free, share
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

// replicaSizes returns the bytes of the records, the keys and the events of each replica of a data group.
func (c *Core) replicaSizes() (records, keys, events []int64) {
	for _, shard := range *c.shards.Load() {
		stats := shard.Metrics.LatestStats.Load()
		records, keys = append(records, recordBytes(stats)), append(keys, stats.KeyBytes)
		events = append(events, shard.EventFeed.Bytes())
	}
	return records, keys, events
}

// recordBytes returns what a replica's records take of the node's budget. The last runs of closed locks count too,
// because the node cannot drop them. But each lock-delay already counts with the longest possible name, which leaves
// room for an ordinary name and its run.
func recordBytes(stats *lease.Stats) int64 {
	return stats.Bytes + max(0, stats.KeptRunBytes-lease.MaxLockNameBytes*int64(stats.LockDelays))
}

// MemorySample returns the node's memory budget and its use.
func (n *Node) MemorySample() metrics.MemorySample {
	budget, replicas := memoryBudget(n.cfg.MemoryBytes), len(n.raftNode.Groups())
	sample := metrics.MemorySample{Budget: int64(budget), Logs: int64(replicas) * budget.logLimit(replicas)}
	records, keys, events := n.core.replicaSizes()
	for i := range records {
		sample.Records += records[i] + keys[i]
		sample.Events += events[i]
	}
	sample.IsFull = budget > 0 && budget.groupLimits(records, keys) != routing.GroupLimits{}
	return sample
}

// keepMemoryBudget trims logs and events, and notifies all nodes while the records fill their part of the budget.
// A follower cannot refuse an entry, so the nodes that create the commands have to lower their quotas.
func (n *Node) keepMemoryBudget(ctx context.Context) {
	budget := memoryBudget(n.cfg.MemoryBytes)
	var announced routing.GroupLimits
	var repeatAt, warnAt time.Duration
	var openCalls []func()
	var logLimits map[*consensus.Group]int64
	for budget > 0 && pause(ctx, nil, n.Ticks().Round(memoryCheckInterval)) {
		logLimits = n.limitLogs(budget, logLimits)
		records, keys, events := n.core.replicaSizes()
		feedLimit := budget.feedLimit(events)
		for _, shard := range *n.core.shards.Load() {
			shard.EventFeed.LimitBytes(feedLimit)
		}

		limits, now := budget.groupLimits(records, keys), n.core.Now()
		isFull := limits != routing.GroupLimits{}
		if limits == announced && (!isFull || now < repeatAt) {
			continue
		}
		for _, cancel := range openCalls {
			cancel()
		}
		openCalls = n.announceGroupLimits(limits)
		announced, repeatAt = limits, now+fullNoticeInterval
		if isFull && now >= warnAt {
			warnAt = now + fullWarningInterval
			n.cfg.Logger.Warn().Int64("max_node_bytes", int64(budget)).Bool("only_keys", limits.RecordBytes == 0).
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

// announceGroupLimits sends the result of groupLimits to all nodes, and returns the functions that cancel the calls.
func (n *Node) announceGroupLimits(limits routing.GroupLimits) (cancels []func()) {
	n.core.NoteFullNode(n.core.Self, limits)
	t := n.core.Topology()
	if t == nil {
		return nil // the first replicas are starting
	}
	notice := shardpb.MustMarshal(&shardpb.Request{
		Ask: &shardpb.Request_FullNotice{FullNotice: &shardpb.FullNotice{
			GroupBytes: limits.RecordBytes, KeyBytes: limits.KeyBytes, KeyReserveIsFull: limits.IsKeyReserveFull,
		}},
	})
	for _, node := range t.Nodes {
		if id := consensus.NodeID(node.Id); id != n.core.Self {
			// A failure needs no handling: a notice is sent again, and its predecessor expires.
			cancels = append(cancels, n.core.Peers.Call(id, notice, func([]byte, error) {}))
		}
	}
	return cancels
}
