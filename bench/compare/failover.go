package main

import (
	"context"
	"syscall"
	"time"

	"lockd/bench/load"
	"lockd/internal/testing/proc"
)

// measureFailover runs pairs, and kills or freezes the node that leads the most groups after a third of the measured
// time. The node returns only when every worker has completed its last pair, so the longest pair is the gap.
func measureFailover(ctx context.Context, h *harness, o options, m measurement, s measuredServer) []*load.Report {
	nodes := nodesByLeaderships(h, s)
	victim := nodes[len(nodes)-1]
	disable, restore := victim.Kill, victim.Start
	if m.workload == freezeWorkload {
		disable, restore = func() { victim.Signal(syscall.SIGSTOP) }, victim.Resume
	}
	config := o.loadConfig(m, s)
	config.ServerPIDs = nil // one of them may exit
	disabled := make(chan struct{})
	config.OnPhase = func(name string, duration time.Duration) {
		if name == "measuring" {
			time.AfterFunc(duration/3, func() { disable(); close(disabled) })
		}
	}
	report, _ := measureWorkers(ctx, h, o, m, s, config)
	<-disabled
	restore()
	victim.AwaitReady(proc.Patience)
	return []*load.Report{report}
}
