package sim

import (
	"time"

	"lockd/sharding/shardpb"
)

// In some random runs the nodes measure their load, so their leaders gather. In the others they stay spread, and the
// steps of transactions keep crossing the network.

const (
	loadReportInterval = 2 * time.Second
	// busyFrom is the true time from which a node that leads all data groups is saturated, in a third of those runs.
	busyFrom = 8 * time.Second
)

func (s *Sim) measuresLoads() bool { return s.isRandomRun() && s.cfg.Seed%7 >= 4 }

// simulatedMeter is the routing.LoadMeter of one process.
type simulatedMeter struct {
	reportedAt, cpuTime time.Duration
	ledAll              bool
}

func (m *simulatedMeter) Refresh() {}

func (m *simulatedMeter) Read() *shardpb.NodeLoad {
	return &shardpb.NodeLoad{CpuMs: m.cpuTime.Milliseconds(), Cores: 1, MaxConnections: 1, MaxWaits: 1}
}

// reportLoad does the work of the nodes' activity monitors, if it is due.
func (n *simulatedNode) reportLoad() {
	s, core, now := n.sim, n.clusterCore, n.localClock()
	if !s.measuresLoads() {
		return
	}
	if core.Loads.Meter() == nil {
		core.Loads.SetMeter(new(simulatedMeter))
	}
	meter, load := core.Loads.Meter().(*simulatedMeter), core.OwnLoad()
	if load == nil || now < meter.reportedAt+loadReportInterval {
		return
	}
	leadsAll := load.LedGroups > 1 && int(load.LedGroups) == len(core.Topology().DataGroups)
	isBusy := s.cfg.Seed%7 == 6 && s.now >= busyFrom
	switch {
	case leadsAll && !meter.ledAll:
		s.eventCounts["nodes that lead all groups"]++
	case leadsAll && isBusy:
		meter.cpuTime += 3 * loadReportInterval // enough for the span that the controller looks at
		s.eventCounts["saturated leaders"]++
	}
	meter.reportedAt, meter.ledAll = now, leadsAll
	for _, peer := range append(n.linkedPeers(), n) {
		if peer.isServing() {
			peer.clusterCore.Loads.Note(peer.localClock(), n.id, load)
		}
	}
}
