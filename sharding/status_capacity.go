package sharding

import (
	"cmp"
	"slices"
	"time"

	"lockd/api"
	"lockd/internal/capacity"
	"lockd/lease"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// TableUsage says how full this node's memory budget and the tables of its replicas are. It does not block.
func (n *Node) TableUsage() (tables []api.TableUsage) {
	for id, shard := range *n.core.shards.Load() {
		usage := shard.Metrics.LatestUsage.Load()
		for table, ratio := range map[string]float64{
			capacity.Locks: usage.Locks, capacity.Keys: usage.Keys, capacity.Lanes: usage.Lanes,
		} {
			u := capacity.Usage(table, ratio)
			u.Group = uint64(id)
			tables = append(tables, u)
		}
	}
	if budget := memoryBudget(n.cfg.MemoryBytes); budget > 0 {
		records, keys, _ := n.core.replicaSizes()
		u := capacity.Usage(capacity.Memory, budget.usage(records, keys))
		u.Node = n.cfg.Name
		tables = append(tables, u)
	}
	return tables
}

// ReportTables sets the source of the tables that this node reports to the cluster. The default is Node.TableUsage,
// which lacks the tables of the servers for clients. source must not block.
func (m *ActivityMonitor) ReportTables(source func() []api.TableUsage) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.tables = source
}

func (c *census) addTo(totals *shardpb.GroupTotals) {
	message := func(s lease.NamespaceSummary) *shardpb.NamespaceSummary {
		return &shardpb.NamespaceSummary{
			Name: s.Name, Leases: int64(s.Leases), Locks: int64(s.Locks), Bytes: s.Bytes,
			OldestLock: s.OldestLock, OldestGrantUnixMs: s.OldestGrantUnixMs,
		}
	}
	for _, s := range c.largest {
		totals.LargestNamespaces = append(totals.LargestNamespaces, message(s))
	}
	for _, s := range c.oldest {
		totals.OldestHolds = append(totals.OldestHolds, message(s))
	}
}

// describeCapacity adds the tables and the ranked namespaces to the description of the cluster. For other nodes it uses
// the reports of the last sample, because the status is needed most while a node hangs, and must not wait for it.
func (m *ActivityMonitor) describeCapacity(c *api.Cluster, t *routing.Topology) {
	self := uint64(m.node.core.Self)
	reports := nodeReports{self: m.capacityReport()}
	m.mu.Lock()
	for id, r := range m.lastReports {
		if id != self {
			reports[id] = r
		}
	}
	m.mu.Unlock()
	c.Tables = capacity.Notable(mergeTables(t, reports, self))
	c.LargestNamespaces, c.OldestHolds = rankNamespaces(t, reports, m.node.core.WallClock())
}

// mergeTables returns the tables of the nodes that have reported, and those of each group once. They come from the
// replica on this node, whose report is the newest, or else from the leader. Another follower may be far behind.
func mergeTables(t *routing.Topology, reports nodeReports, self uint64) (tables []api.TableUsage) {
	add := func(r *shardpb.NodeReport, group uint64, node string) {
		for _, table := range r.GetTables() {
			if table.Group == group {
				u := capacity.Usage(table.Name, table.Ratio)
				u.Group, u.Node = group, node
				tables = append(tables, u)
			}
		}
	}
	for _, n := range t.Nodes {
		add(reports[n.Id], 0, n.Name)
	}
	leaders := reports.newestLeaders()
	for _, g := range t.DataGroups {
		source := leaders[g.Group].report
		if slices.Contains(g.Replicas, self) {
			source = reports[self]
		}
		add(source, g.Group, "")
	}
	return tables
}

// rankNamespaces merges the lists of the groups' leaders.
func rankNamespaces(
	t *routing.Topology, reports nodeReports, now time.Time,
) (largest []api.NamespaceSize, oldest []api.OldestHold) {
	leaders := reports.newestLeaders()
	for _, g := range t.DataGroups {
		// After a move, the old group lists a namespace until its next census.
		hasMoved := func(s *shardpb.NamespaceSummary) bool {
			return uint64(t.Ring.GroupForHash(lease.HashNamespace(s.Name))) != g.Group
		}
		totals := leaders[g.Group].totals
		for _, s := range slices.DeleteFunc(slices.Clone(totals.GetLargestNamespaces()), hasMoved) {
			size := api.NamespaceSize{
				Namespace: s.Name, Group: g.Group, Bytes: s.Bytes, Locks: s.Locks, Leases: s.Leases,
			}
			largest = addRanked(largest, size, func(a, b api.NamespaceSize) int {
				return cmp.Compare(b.Bytes, a.Bytes)
			})
		}
		for _, s := range slices.DeleteFunc(slices.Clone(totals.GetOldestHolds()), hasMoved) {
			hold := api.OldestHold{
				LockName:   api.LockName{Namespace: s.Name, Lock: s.OldestLock},
				HeldMillis: holdAge(now, s.OldestGrantUnixMs).Milliseconds(),
			}
			oldest = addRanked(oldest, hold, func(a, b api.OldestHold) int {
				return cmp.Compare(b.HeldMillis, a.HeldMillis)
			})
		}
	}
	return largest, oldest
}
