package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"

	"lockd/bench/load"
	"lockd/internal/testing/proc"
)

// The names of the measured servers. Those of different sizes are in clusterSizes.
const (
	noopName  = "no-op"
	lockdName = "lockd"
	etcdName  = "etcd"
)

// Besides load.Workloads, there are workloads that compare the clusters of clusterSizes.
const (
	sizesWorkload = "sizes" // pairs in each of them
	idleWorkload  = "idle"  // no requests, for the CPU time of many groups
)

type measurement struct {
	workload string
	clients  int
	servers  []string
}

func (m measurement) comparesSizes() bool {
	return m.workload == sizesWorkload || m.workload == idleWorkload
}

func (m measurement) String() string { return m.workload + "/" + strconv.Itoa(m.clients) }

func measurements() []measurement {
	return []measurement{
		newMeasurement("pair", 256),
		newMeasurement("pair-oneshot", 256),
		newMeasurement("keepalive", 256),
		newMeasurement("contend", 16),
		// Measurements that performanceGoals compares follow each other, so that the
		// machine is in a similar state.
		newMeasurement("pair", 1),
		newMeasurement("multilock", 1),
		newMeasurement("multilock-same", 1),
		newMeasurement("foreign", 1),
		newMeasurement("pair", 64),
		newMeasurement("multilock", 64),
		newMeasurement("multilock-contend", 64),
		newMeasurement(idleWorkload, 0),
		newMeasurement(sizesWorkload, 64),
	}
}

func newMeasurement(workload string, clients int) measurement {
	m := measurement{workload, clients, []string{lockdName}}
	switch workload {
	case "pair":
		m.servers = []string{noopName, etcdName, lockdName}
	case "pair-oneshot", "keepalive", "keepalive-batch":
		m.servers = []string{noopName, lockdName}
	case idleWorkload:
		m.servers = []string{groupsSize}
	case sizesWorkload:
		m.servers = nil
		for _, size := range clusterSizes {
			m.servers = append(m.servers, size.name)
		}
	}
	return m
}

// selectMeasurements parses a list of measurements. An empty list selects all.
func selectMeasurements(list string) ([]measurement, error) {
	if list == "" {
		return measurements(), nil
	}
	var chosen []measurement
	for item := range strings.SplitSeq(list, ",") {
		workload, count, _ := strings.Cut(item, "/")
		clients, err := strconv.Atoi(count)
		m := newMeasurement(workload, clients)
		if err != nil || !m.comparesSizes() && !slices.Contains(load.Workloads(), workload) {
			return nil, fmt.Errorf("%q is not of the form pair/256", item)
		}
		chosen = append(chosen, m)
	}
	return chosen, nil
}

// measurementResult has the reports about each server, by target nodes and then by round.
type measurementResult map[string][][]*load.Report

func (r measurementResult) measureRound(ctx context.Context, h *harness, o options, m measurement, servers []measuredServer) {
	for _, s := range servers {
		if !slices.Contains(m.servers, s.name) {
			continue
		}
		measure := runLockdBench
		switch {
		case m.workload == idleWorkload:
			measure = measureIdle
		case s.name == etcdName:
			measure = measureEtcd
		}
		reports := measure(ctx, h, o, m, s)
		if r[s.name] == nil {
			r[s.name] = make([][]*load.Report, len(reports))
		}
		if len(reports) != len(r[s.name]) {
			h.Fatalf("%s: %d reports, %d in the previous round", s.name, len(reports), len(r[s.name]))
		}
		for i, report := range reports {
			r[s.name][i] = append(r[s.name][i], report)
		}
	}
}

// runLockdBench runs lockd bench as a separate process, so that the CPU time of the
// clients is measured alone.
func runLockdBench(ctx context.Context, h *harness, o options, m measurement, s measuredServer) []*load.Report {
	workload := m.workload
	if workload == sizesWorkload {
		workload = "pair"
	}
	var processIDs []string
	for _, id := range s.processIDs {
		processIDs = append(processIDs, strconv.Itoa(id))
	}
	cmd := exec.CommandContext(ctx, proc.BuildBinary(h), "bench", "--output", "json",
		"--addr", strings.Join(s.addrs, ","), "--workload", workload, "--clients", strconv.Itoa(m.clients),
		"--duration", o.duration.String(), "--warmup", o.warmup.String(), "--server-pids", strings.Join(processIDs, ","))
	cmd.Stderr = os.Stderr
	output, err := cmd.Output()
	h.check(err)
	var reports []*load.Report
	h.check(json.Unmarshal(output, &reports))
	return reports
}

// measureIdle measures the servers without any client.
func measureIdle(ctx context.Context, h *harness, o options, _ measurement, s measuredServer) []*load.Report {
	report, err := load.MeasurePairs(ctx, load.Config{Duration: o.duration, ServerPIDs: s.processIDs}, nil)
	h.check(err)
	return []*load.Report{report}
}
