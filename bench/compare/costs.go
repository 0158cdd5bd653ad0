package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sync/errgroup"

	"lockd/bench/load"
	"lockd/internal/testing/proc"
)

// cost is a figure of which less is better, from one round on one server.
type cost struct {
	subject, unit string
	value         float64
}

// costMeasurers has the workloads whose results are costs instead of rates. Each function measures one round.
var costMeasurers = map[string]func(context.Context, *harness, options, measurement, measuredServer) []cost{
	curlWorkload:    measureCurlCosts,
	slowWorkload:    measureSlowCosts,
	quietWorkload:   measureIdleCosts,
	fleetWorkload:   measureFleet,
	runWorkload:     measureRuns,
	restartWorkload: measureRestart,
}

// prepareLeaders waits until lockd has placed its leaders, or directs the clients to the leader of etcd.
func (s *measuredServer) prepareLeaders(h *harness) {
	if s.name == etcdName {
		s.addrs = etcdLeaderFirst(h, *s)
	} else {
		awaitLeaders(h, *s)
	}
}

// busyMultiLocks is the measurement that has multiLockCosts besides its rate.
const busyMultiLocks = "multi-separate/64"

func multiLockCosts(reports []*load.Report) []cost {
	const subject = "busiest node's CPU time for a pair of `" + busyMultiLocks + "`"
	return []cost{{subject, "µs", computeMedians(reports).busiestCPU}}
}

// measureSlowCosts reports CPU time instead of a rate, because the hold sets the rate.
func measureSlowCosts(ctx context.Context, h *harness, o options, m measurement, s measuredServer) []cost {
	subject := fmt.Sprintf("%d clients hold locks for a second: servers' CPU time for a pair", m.clients)
	return []cost{{subject, "µs", measureCPUPerPair(ctx, h, o, m, s)}}
}

// measureCurlCosts reports CPU time instead of a rate, because the start of each process limits the rate of real curl.
func measureCurlCosts(ctx context.Context, h *harness, o options, m measurement, s measuredServer) []cost {
	perRequest := measureCPUPerPair(ctx, h, o, m, s) / requestsOfCurl
	return []cost{{"servers' CPU time for a request on a new TLS connection", "µs", perRequest}}
}

// measureCPUPerPair returns the microseconds that all nodes together spend on a pair.
func measureCPUPerPair(ctx context.Context, h *harness, o options, m measurement, s measuredServer) float64 {
	s.prepareLeaders(h)
	if s.name == etcdName {
		defer compactEtcd(ctx, h, s)
	}
	report, _ := measureWorkers(ctx, h, o, m, s, o.loadConfig(m, s))
	h.check(checkReport(m, report))
	return 1e6 * report.ServerCPUSeconds() / float64(report.Operations[0].Count)
}

// idleDurations is the length of an idle measurement in units of --duration. The kernel counts CPU time in steps of
// 10 ms, and an idle node needs few of them.
const idleDurations = 5

// measureIdleCosts observes a cluster that has never had a lock.
func measureIdleCosts(ctx context.Context, h *harness, o options, m measurement, s measuredServer) []cost {
	s.prepareLeaders(h)
	config := o.loadConfig(m, s)
	config.Duration *= idleDurations
	report, err := load.MeasurePairs(ctx, config, nil)
	h.check(err)
	memory, err := readMemory(s.processIDs)
	h.check(err)
	return []cost{
		{"CPU time of an idle cluster", "ms a second", 1000 * report.ServerCPUSeconds() / report.Seconds},
		{"resident memory of an idle node", "MB", slices.Max(memory.resident)},
		{"private memory of an idle node", "MB", slices.Max(memory.private)},
	}
}

// pairsBeforeRestart is the work that each server does before each restart, so that all have the same history.
const pairsBeforeRestart = 50_000

// measureRestart stops a node with SIGTERM, and measures the time until it is ready again.
func measureRestart(ctx context.Context, h *harness, o options, m measurement, s measuredServer) []cost {
	s.prepareLeaders(h)
	runPairs(ctx, h, o, m, s)
	var stop, start, awaitReady func()
	var processID func() int
	if s.cluster != nil {
		n := nodesByLeaderships(h, s)[0] // a follower as in etcd, if the leaders are gathered
		stop = func() {
			n.Signal(syscall.SIGTERM)
			n.AwaitExit(proc.Patience)
		}
		start, awaitReady, processID = n.Start, func() { n.AwaitReady(proc.Patience) }, n.ProcessID
	} else {
		compactEtcd(ctx, h, s)
		n := s.etcdNodes[s.addrs[len(s.addrs)-1]] // a follower
		stop, start, awaitReady, processID = n.stop, n.start, n.awaitReady, n.processID
	}
	signalledAt := time.Now()
	stop()
	startedAt := time.Now()
	start()
	awaitReady()
	readyAt := time.Now()
	process, err := procfs.NewProc(processID())
	h.check(err)
	stat, err := process.Stat()
	h.check(err)
	return []cost{
		{"restart of a node, until it is ready", "ms", 1000 * readyAt.Sub(startedAt).Seconds()},
		{"CPU time of that restart", "ms", 1000 * stat.CPUTime()},
		{"stop and start of that node together", "ms", 1000 * readyAt.Sub(signalledAt).Seconds()},
	}
}

func runPairs(ctx context.Context, h *harness, o options, m measurement, s measuredServer) {
	w := lockWorkloads["pair"]
	r := &workerRound{server: s, runner: newPairRunner(w, workloadNamespaces(h, o.loadConfig(m, s), s, w))}
	lockers, err := r.connect(ctx, m.clients)
	h.check(err)
	var workers errgroup.Group
	for worker, lock := range lockers {
		pair := r.runner.pairFunc(worker, lock)
		workers.Go(func() error {
			for n := worker; n < pairsBeforeRestart; n += len(lockers) {
				if err := pair(ctx); err != nil {
					return err
				}
			}
			return nil
		})
	}
	h.check(workers.Wait())
	h.check(r.closeClients())
}

// writeCosts writes a Markdown table with the median of each cost, if any were measured.
func writeCosts(out io.Writer, results []measurementResult) error {
	var rows strings.Builder
	for _, r := range results {
		if len(r.costs[lockdName]) == 0 {
			continue
		}
		for i, c := range r.costs[lockdName][0] {
			rows.WriteString(r.costRow(c.subject, lockdName, i))
			if len(r.costs[baselineName]) > 0 {
				rows.WriteString(r.costRow(baselineName, baselineName, i))
			}
		}
	}
	if rows.Len() == 0 {
		return nil
	}
	_, err := io.WriteString(out, "| less is better | lockd | × etcd |\n| --- | ---: | ---: |\n"+rows.String()+"\n")
	return err
}

// costRow returns the row for the i-th cost of a server. The ratio is empty if etcd was not measured.
func (r measurementResult) costRow(title, server string, i int) string {
	own, ratio := medianCost(r.costs[server], i), ""
	if rounds := r.costs[etcdName]; len(rounds) > 0 {
		ratio = fmt.Sprintf("%.2f ", own/medianCost(rounds, i))
	}
	return fmt.Sprintf("| %s | %.0f %s | %s|\n", title, own, r.costs[server][0][i].unit, ratio)
}

func medianCost(rounds [][]cost, i int) float64 {
	var values []float64
	for _, costs := range rounds {
		values = append(values, costs[i].value)
	}
	return medianOf(values)
}
