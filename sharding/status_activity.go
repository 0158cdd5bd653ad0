package sharding

import (
	"context"
	"sync"
	"time"

	"lockd/api"
	"lockd/consensus"
	"lockd/metrics"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

const (
	// nodeReportTimeout is how long a sample waits for a node. Somebody who looks for a hanging node waits as long.
	nodeReportTimeout = time.Second
	activityInterval  = 5 * time.Second
)

// ActivityMonitor keeps a short history of the whole cluster's activity, in memory. It queries the nodes and not the
// groups, so it needs no quorum, and a sample costs one message for each node. It is safe for concurrent use.
type ActivityMonitor struct {
	node      *Node
	startedAt time.Time
	latencies func() metrics.Latencies

	mu      sync.Mutex
	storage api.NodeStorage
	history activityHistory
	tables  func() []api.TableUsage
	// lastReports are those of the last sample.
	lastReports nodeReports
}

// NewActivityMonitor returns the monitor of a node, which from now on reports to the monitors of the other nodes.
// latencies returns those since the start of the process, and must not block.
func NewActivityMonitor(n *Node, latencies func() metrics.Latencies) *ActivityMonitor {
	m := &ActivityMonitor{node: n, startedAt: time.Now(), latencies: latencies, tables: n.TableUsage}
	n.core.activity.Store(m)
	return m
}

// Run takes samples until ctx ends. It calls readStorage before each, so that a report never waits for the disk.
// The samples also show which namespaces must not grow.
func (m *ActivityMonitor) Run(ctx context.Context, readStorage func() api.NodeStorage) {
	var sizes namespaceSizes
	for {
		storage := readStorage()
		m.mu.Lock()
		m.storage = storage
		m.mu.Unlock()
		if t := m.node.Topology(); t != nil {
			reports := m.queryNodes(ctx, t)
			m.mu.Lock()
			m.history.add(sumGroups(time.Now(), t.DataGroups, reports), reports)
			m.lastReports = reports
			m.mu.Unlock()
			sizes = sizes.updated(t.DataGroups, reports)
			m.node.core.NoteFullNamespaces(sizes.full(m.node.core.Quotas))
		}
		if !pause(ctx, nil, m.node.Ticks().Round(activityInterval)) {
			return
		}
	}
}

// Read returns the current totals and the history.
func (m *ActivityMonitor) Read(ctx context.Context) (api.Activity, error) {
	t, err := m.node.awaitTopology(ctx)
	if err != nil {
		return api.Activity{}, err
	}
	reports := m.queryNodes(ctx, t)
	a := api.Activity{Current: sumGroups(time.Now(), t.DataGroups, reports), Nodes: []api.NodeStorage{}}
	m.mu.Lock()
	a.History = append([]api.ActivitySample{}, m.history.samples...)
	m.mu.Unlock()
	if len(a.History) > 0 {
		last := a.History[len(a.History)-1]
		a.Current.GrantsPerSecond, a.Current.LatencyP99Millis = last.GrantsPerSecond, last.LatencyP99Millis
	}
	for _, n := range t.Nodes {
		r := reports[n.Id]
		if r == nil {
			continue
		}
		storage := api.NodeStorage{Name: n.Name, DiskBytes: r.DiskBytes, DiskFreeBytes: r.DiskFreeBytes}
		if r.LastBackupUnixMs != 0 {
			storage.LastBackupAt.Time = time.UnixMilli(r.LastBackupUnixMs)
		}
		a.Nodes = append(a.Nodes, storage)
	}
	return a, nil
}

// queryNodes returns the reports of the nodes that respond in time.
func (m *ActivityMonitor) queryNodes(ctx context.Context, t *routing.Topology) nodeReports {
	core := m.node.core
	ctx, cancel := context.WithTimeout(ctx, core.ScaleTimeout(nodeReportTimeout))
	defer cancel()
	responses := mapParallel(t.Nodes, func(n *shardpb.Node) *shardpb.NodeReport {
		id := consensus.NodeID(n.Id)
		return m.node.queryNode(ctx, id, routing.SystemGroup, &shardpb.AdoptedQuery{Report: true}).GetReport()
	})
	reports := make(nodeReports)
	for i, r := range responses {
		if r != nil {
			reports[t.Nodes[i].Id] = r
		}
	}
	return reports
}

// report describes this node.
func (m *ActivityMonitor) report() *shardpb.NodeReport {
	m.mu.Lock()
	storage := m.storage
	m.mu.Unlock()
	r := m.capacityReport()
	r.StartedUnixMs, r.Latencies = m.startedAt.UnixMilli(), m.latencies()
	r.DiskBytes, r.DiskFreeBytes = storage.DiskBytes, storage.DiskFreeBytes
	if at := storage.LastBackupAt; !at.IsZero() {
		r.LastBackupUnixMs = at.UnixMilli()
	}
	return r
}

// capacityReport returns the part of the report that describes the node's tables and groups.
func (m *ActivityMonitor) capacityReport() *shardpb.NodeReport {
	m.mu.Lock()
	tables := m.tables
	m.mu.Unlock()
	r := new(shardpb.NodeReport)
	for _, u := range tables() {
		r.Tables = append(r.Tables, &shardpb.TableUsage{Name: u.Table, Group: u.Group, Ratio: u.Ratio})
	}
	for _, g := range m.node.GroupSamples() {
		r.Grants += g.State.GrantCount
		if !g.IsLeading {
			continue
		}
		totals := &shardpb.GroupTotals{
			Group: g.Group, Term: g.Term,
			HeldLocks: int64(g.State.HeldLocks), Leases: int64(g.State.Leases), Waiters: int64(g.State.Waiters),
		}
		if c := m.node.censusOf(g.Group, g.Term); c != nil {
			c.addTo(totals)
		}
		r.LedGroups = append(r.LedGroups, totals)
	}
	return r
}
