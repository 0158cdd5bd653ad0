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

// The names of the measured servers. Others are in clusterSizes and scale.go.
const (
	noopName     = "no-op"
	lockdName    = "lockd"
	baselineName = "baseline"
	etcdName     = "etcd"
	redisName    = "Redis"
)

// The workloads besides load.Workloads. All but idle run pairs.
const (
	failoverWorkload = "failover" // while a leader is killed
	memoryWorkload   = "memory"   // for a long time
	scaleWorkload    = "scale"    // on 3 and on 9 capped nodes
	sizesWorkload    = "sizes"    // in each of clusterSizes
	idleWorkload     = "idle"     // no requests, for the CPU time of many groups
)

// A stage is a set of measurements that share their servers.
type stage int

const (
	commonStage stage = iota
	failoverStage
	sizesStage
	scaleStage
	memoryStage
	stageCount
)

var stageOfWorkload = map[string]stage{
	failoverWorkload: failoverStage, sizesWorkload: sizesStage, idleWorkload: sizesStage,
	scaleWorkload: scaleStage, memoryWorkload: memoryStage,
}

type measurement struct {
	workload string
	clients  int
	servers  []string // those whose binary is not given are left out of the results
}

func (m measurement) stage() stage { return stageOfWorkload[m.workload] }

func (m measurement) String() string { return m.workload + "/" + strconv.Itoa(m.clients) }

// defaultMeasurements returns those of a run without --only. Measurements that a goal compares follow each other, so
// that the machine is in a similar state.
func defaultMeasurements(minimalClient bool) []measurement {
	of := func(workload string, clients int) measurement {
		return newMeasurement(workload, clients, minimalClient)
	}
	if minimalClient {
		return []measurement{
			of("pair", 256), of("pair-oneshot", 256), of("keepalive", 256), of("contend", 16),
			of("pair", 1), of("multilock", 1), of("multilock-same", 1), of("foreign", 1),
			of("pair", 64), of("multilock", 64), of("multilock-contend", 64), of(idleWorkload, 0), of(sizesWorkload, 64),
		}
	}
	return []measurement{
		of("pair", 1), of("pair", 2), of("pair", 4), of("pair", 256), of("pair", 1024),
		of("contend", 16), of("keepalive", 256), of(failoverWorkload, 16),
	}
}

func newMeasurement(workload string, clients int, minimalClient bool) measurement {
	m := measurement{workload, clients, []string{lockdName, baselineName}}
	switch workload {
	case "pair":
		// A few goroutines only show whether batches slow them down, so the time for the other services is saved.
		if clients == 1 || clients > 4 {
			m.servers = append(m.servers, etcdName, redisName)
		}
	case memoryWorkload:
		m.servers = []string{lockdName}
	case scaleWorkload:
		m.servers = []string{threeNodes, nineNodes}
	case idleWorkload:
		m.servers = []string{groupsSize}
	case sizesWorkload:
		m.servers = nil
		for _, size := range clusterSizes {
			m.servers = append(m.servers, size.name)
		}
	}
	if minimalClient && (strings.HasPrefix(workload, "pair") || strings.HasPrefix(workload, "keepalive")) {
		m.servers = append(m.servers, noopName)
	}
	return m
}

// selectMeasurements parses --only. A workload without a number of clients selects its usual measurements.
func selectMeasurements(o options) (chosen []measurement, err error) {
	usual := defaultMeasurements(o.minimalClient)
	if o.onlyMeasurements == "" {
		return usual, nil
	}
	usual = append(usual, newMeasurement(memoryWorkload, 256, o.minimalClient),
		newMeasurement(scaleWorkload, o.scale.goroutines, o.minimalClient))
	for item := range strings.SplitSeq(o.onlyMeasurements, ",") {
		workload, count, hasCount := strings.Cut(item, "/")
		if _, isOwn := stageOfWorkload[workload]; !isOwn && !slices.Contains(load.Workloads(), workload) {
			return nil, fmt.Errorf("--only: %q is no workload", workload)
		}
		ofWorkload := slices.DeleteFunc(slices.Clone(usual), func(m measurement) bool { return m.workload != workload })
		if !hasCount && len(ofWorkload) > 0 {
			chosen = append(chosen, ofWorkload...)
			continue
		}
		clients, err := strconv.Atoi(count)
		if err != nil {
			return nil, fmt.Errorf("--only: %q is not of the form %s/64", item, workload)
		}
		if workload == failoverWorkload && clients < 2 {
			return nil, fmt.Errorf("--only: %q needs several goroutines, because a single one stays at its node", item)
		}
		chosen = append(chosen, newMeasurement(workload, clients, o.minimalClient))
	}
	return chosen, nil
}

type measurementResult struct {
	reports map[string][][]*load.Report // by server, then by target nodes, then by round
	memory  *memoryTrace                // only for memoryWorkload
}

func (r *measurementResult) measureRound(
	ctx context.Context, h *harness, o options, m measurement, servers []measuredServer,
) {
	if r.reports == nil {
		r.reports = map[string][][]*load.Report{}
	}
	for _, s := range servers {
		if !slices.Contains(m.servers, s.name) {
			continue
		}
		reports := r.measureServer(ctx, h, o, m, s)
		if r.reports[s.name] == nil {
			r.reports[s.name] = make([][]*load.Report, len(reports))
		}
		if before := len(r.reports[s.name]); len(reports) != before {
			h.Fatalf("%s: %d reports, %d in the previous round", s.name, len(reports), before)
		}
		for i, report := range reports {
			r.reports[s.name][i] = append(r.reports[s.name][i], report)
		}
	}
}

func (r *measurementResult) measureServer(
	ctx context.Context, h *harness, o options, m measurement, s measuredServer,
) (reports []*load.Report) {
	if s.cluster != nil && m.stage() != sizesStage { // a transfer would disturb the waiters
		balanceLeaders(ctx, h, s)
	}
	switch {
	case m.workload == idleWorkload:
		return measureOtherService(ctx, h, o, s, nil)
	case m.workload == failoverWorkload:
		return measureFailover(ctx, h, o, m, s)
	case m.workload == memoryWorkload:
		reports, r.memory = measureMemory(ctx, h, o, m, s)
		return reports
	case s.name == etcdName:
		return measureEtcd(ctx, h, o, m, s)
	case s.name == redisName:
		return measureRedis(ctx, h, o, m, s)
	}
	return runLockdBench(ctx, h, o, m, s)
}

func (o options) loadConfig(m measurement, s measuredServer) load.Config {
	c := load.Config{
		Addrs: s.addrs, ServerPIDs: s.processIDs, Workload: m.workload, ClientCount: m.clients,
		Duration: o.duration, Warmup: o.warmup, MinimalClient: o.minimalClient, NamespaceCount: o.namespaces,
		// With few goroutines, it matters whether they share a group, so all clusters get the same namespaces.
		RunID: fmt.Sprint("round", o.round),
	}
	if m.stage() != commonStage {
		c.Workload = "pair"
	}
	if m.workload == scaleWorkload {
		c.NamespaceCount = o.scale.namespaces
	}
	return c
}

// runLockdBench runs lockd bench as a separate process, so that the CPU time of the clients is measured alone.
func runLockdBench(ctx context.Context, h *harness, o options, m measurement, s measuredServer) []*load.Report {
	c := o.loadConfig(m, s)
	var processIDs []string
	for _, id := range c.ServerPIDs {
		processIDs = append(processIDs, strconv.Itoa(id))
	}
	cmd := exec.CommandContext(ctx, proc.BuildBinary(h), "bench", "--output", "json",
		"--addr", strings.Join(c.Addrs, ","), "--server-pids", strings.Join(processIDs, ","),
		"--workload", c.Workload, "--clients", strconv.Itoa(c.ClientCount),
		"--namespaces", strconv.Itoa(c.NamespaceCount), "--run-id", c.RunID,
		"--duration", c.Duration.String(), "--warmup", c.Warmup.String(),
		"--minimal-client="+strconv.FormatBool(c.MinimalClient))
	if s.isProfiled {
		prefix := profilePrefix(o, m, s)
		cmd.Args = append(cmd.Args, "--cpu-profile", prefix+"-client.pprof")
		defer profileNodes(h, s, prefix)()
	}
	cmd.Stderr = os.Stderr
	output, err := cmd.Output()
	h.check(err)
	var reports []*load.Report
	h.check(json.Unmarshal(output, &reports))
	return reports
}

// measureOtherService measures goroutines of this process, each of which repeats its own pair.
func measureOtherService(
	ctx context.Context, h *harness, o options, s measuredServer, clients []func(context.Context) error,
) []*load.Report {
	config := load.Config{Addrs: s.addrs, Warmup: o.warmup, Duration: o.duration, ServerPIDs: s.processIDs}
	report, err := load.MeasurePairs(ctx, config, clients)
	h.check(err)
	return []*load.Report{report}
}

// keysPerClient is the number of keys that a goroutine uses in turn, as lockd bench does with its locks.
const keysPerClient = 1000

// pairKey returns the key of a goroutine's nth pair in another service.
func pairKey(client, n int) string {
	return "bench-" + strconv.Itoa(client) + "/n" + strconv.Itoa(n%keysPerClient)
}
