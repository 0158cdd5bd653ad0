package main

import (
	"context"
	"time"

	"lockd/bench/load"
	"lockd/internal/testing/proc"
)

// measureFailover runs pairs, and kills the node that leads the most groups after a third of the measured time. The
// report's longest operation is the gap. The node is restarted for the next round.
func measureFailover(ctx context.Context, h *harness, o options, m measurement, s measuredServer) []*load.Report {
	counts := leaderCounts(dataGroups(ctx, h, s))
	victim := s.cluster.Nodes[0]
	for _, n := range s.cluster.Nodes {
		if counts[n.Name] > counts[victim.Name] {
			victim = n
		}
	}
	config := o.loadConfig(m, s)
	config.ServerPIDs = nil // one of them exits
	killed := make(chan struct{})
	config.OnPhase = func(name string, duration time.Duration) {
		if name == "measuring" {
			time.AfterFunc(duration/3, func() { victim.Kill(); close(killed) })
		}
	}
	reports, err := load.Run(ctx, config)
	h.check(err)
	<-killed
	victim.Start()
	victim.AwaitReady(proc.Patience)
	return reports
}
