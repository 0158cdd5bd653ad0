package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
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

// The workloads besides lockWorkloads and load.Workloads. All but idle, quiet, fleet and run repeat pairs.
const (
	failoverWorkload = "failover" // while a leader is killed
	freezeWorkload   = "freeze"   // while a leader is stopped with SIGSTOP
	memoryWorkload   = "memory"   // for a long time
	scaleWorkload    = "scale"    // on 3 and on 9 capped nodes
	overloadWorkload = "overload" // at rates up to far beyond the capacity of capped nodes
	sizesWorkload    = "sizes"    // in each of clusterSizes
	idleWorkload     = "idle"     // no requests, for the CPU time of many groups
	quietWorkload    = "quiet"    // no requests, for the costs of a usual cluster
	restartWorkload  = "restart"  // and then restart a node
	fleetWorkload    = "fleet"    // each client holds one lock, which its library renews
	runWorkload      = "run"      // a command under a lock; the number counts runs instead of workers
)

// A stage is a set of measurements that share their servers.
type stage int

const (
	commonStage   stage = iota
	recordedStage       // a full history would add to the snapshots and the heap of other measurements
	slowStage           // its holds are recorded too
	failoverStage
	quietStage
	fleetStage
	runStage
	restartStage
	sizesStage
	scaleStage
	overloadStage
	memoryStage
	stageCount
)

var stageOfWorkload = map[string]stage{
	failoverWorkload: failoverStage, freezeWorkload: failoverStage,
	sizesWorkload: sizesStage, idleWorkload: sizesStage,
	scaleWorkload: scaleStage, memoryWorkload: memoryStage,
	quietWorkload: quietStage, restartWorkload: restartStage,
	overloadWorkload: overloadStage, fleetWorkload: fleetStage, runWorkload: runStage,
}

type measurement struct {
	workload string
	clients  int
	servers  []string // those whose binary is not given are left out of the results
}

func (m measurement) stage() stage {
	if w, _ := findLockWorkload(m.workload); w.isRecorded {
		return recordedStage
	}
	if m.workload == slowWorkload {
		return slowStage
	}
	return stageOfWorkload[m.workload]
}

// runsOwnWorkload is false if the name stands for a situation, such as a failover, in which the workers run pairs.
func (m measurement) runsOwnWorkload() bool {
	return m.stage() == commonStage || m.stage() == recordedStage || m.stage() == slowStage
}

// hasCosts reports whether the results are costs instead of rates.
func (m measurement) hasCosts() bool { return costMeasurers[m.workload] != nil }

func (m measurement) isPython() bool {
	w, _ := findLockWorkload(m.workload)
	return w.isPython
}

func (m measurement) isJava() bool {
	w, _ := findLockWorkload(m.workload)
	return w.isJava
}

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
			of("pair", 64), of("multilock", 64), of("multilock-contend", 64),
			of(idleWorkload, 0), of(sizesWorkload, 64),
		}
	}
	return []measurement{
		of("pair", 1), of("pair", 256), of("pair-separate", 256),
		of("rest", 256), of("restany", 256), of("python", 8),
		of("hot", 256), of("hot-separate", 256), of("contend-separate", 16),
		of("multi-same", 1), of("multi-same-separate", 64),
		of("multi", 1), of("multi-separate", 64), of("transfer-separate", 64), of("hold-separate", 64),
		of("grant-keepalive", 256), of("json-keepalive", 256), of("keepalive", 256), of(curlWorkload, 2),
		of("recorded-separate", 256), of(failoverWorkload, 16), of(freezeWorkload, 16),
		of(slowWorkload, 500), of(quietWorkload, 0), of(fleetWorkload, 2000), of(runWorkload, 40),
		of(restartWorkload, 256),
	}
}

// optionalMeasurements returns those that run only if --only names them.
func (o options) optionalMeasurements() []measurement {
	return []measurement{
		newMeasurement(javaWorkload, 64, o.minimalClient), newMeasurement(ordinaryWorkload, 64, o.minimalClient),
		newMeasurement(memoryWorkload, 256, o.minimalClient),
		newMeasurement(scaleWorkload, o.scale.goroutines, o.minimalClient),
		newMeasurement(overloadWorkload, 50, o.minimalClient),
	}
}

func newMeasurement(workload string, clients int, minimalClient bool) measurement {
	m := measurement{workload, clients, []string{lockdName, baselineName}}
	// The minimal client runs the workloads of lockd bench, of which only pair is the same as here.
	if w, found := findLockWorkload(workload); found && !w.isLockdOnly && (!minimalClient || workload == "pair") {
		m.servers = append(m.servers, etcdName)
		if w.runsOnRedis() {
			m.servers = append(m.servers, redisName)
		}
	}
	switch workload {
	case memoryWorkload, javaWorkload, ordinaryWorkload:
		m.servers = []string{lockdName}
	case quietWorkload, fleetWorkload, runWorkload, restartWorkload, overloadWorkload:
		m.servers = append(m.servers, etcdName)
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

// selectMeasurements parses --only. A workload without a number of workers selects its usual measurements, with a
// shared client and with separate ones.
func selectMeasurements(o options) (chosen []measurement, err error) {
	usual := defaultMeasurements(o.minimalClient)
	if o.onlyMeasurements == "" {
		return slices.DeleteFunc(usual, func(m measurement) bool { return o.missingFlag(m.workload) != "" }), nil
	}
	usual = append(usual, o.optionalMeasurements()...)
	for item := range strings.SplitSeq(o.onlyMeasurements, ",") {
		workload, count, hasCount := strings.Cut(item, "/")
		if err := o.checkWorkload(workload); err != nil {
			return nil, fmt.Errorf("--only: %w", err)
		}
		ofWorkload := slices.DeleteFunc(slices.Clone(usual), func(m measurement) bool {
			return m.workload != workload && m.workload != workload+separateSuffix
		})
		if !hasCount && len(ofWorkload) > 0 {
			chosen = append(chosen, ofWorkload...)
			continue
		}
		clients, err := strconv.Atoi(count)
		if err != nil || (clients < 1 && workload != idleWorkload && workload != quietWorkload) {
			return nil, fmt.Errorf("--only: %q is not of the form %s/64", item, workload)
		}
		chosen = append(chosen, newMeasurement(workload, clients, o.minimalClient))
	}
	return chosen, nil
}

// missingFlag returns the flag for a program that the workload needs and lacks, or "".
func (o options) missingFlag(workload string) string {
	switch w, _ := findLockWorkload(workload); {
	case w.isPython && o.python == "":
		return "--python"
	case w.isJava && o.java == "":
		return "--java"
	}
	return ""
}

func (o options) checkWorkload(workload string) error {
	_, hasStage := stageOfWorkload[workload]
	_, isLockWorkload := findLockWorkload(workload)
	switch {
	case hasStage || slices.Contains(load.Workloads(), workload):
		return nil
	case !isLockWorkload:
		names := slices.Concat(slices.Collect(maps.Keys(lockWorkloads)), slices.Collect(maps.Keys(stageOfWorkload)))
		names = slices.Compact(slices.Sorted(slices.Values(append(names, load.Workloads()...))))
		return fmt.Errorf("%q is no workload; choose from %s", workload, strings.Join(names, ", "))
	case o.minimalClient:
		return fmt.Errorf("%q cannot run with --minimal-client", workload)
	case o.missingFlag(workload) != "":
		return fmt.Errorf("%q needs %s", workload, o.missingFlag(workload))
	}
	return nil
}

type measurementResult struct {
	reports map[string][][]*load.Report // by server, then by target nodes, then by round
	entries map[string][]float64        // log entries per pair, by server and then by round
	costs   map[string][][]cost         // by server and then by round
	memory  *memoryTrace                // only for memoryWorkload
	curves  []curve                     // only for overloadWorkload
}

func (r *measurementResult) measureRound(
	ctx context.Context, h *harness, o options, m measurement, servers []measuredServer,
) {
	if r.reports == nil {
		r.reports, r.entries = map[string][][]*load.Report{}, map[string][]float64{}
		r.costs = map[string][][]cost{}
	}
	for _, s := range servers {
		lacksProgram := m.workload == runWorkload && s.name == etcdName && o.etcdctl == ""
		if !slices.Contains(m.servers, s.name) || lacksProgram {
			continue
		}
		if m.workload == overloadWorkload {
			r.curves = append(r.curves, measureOverload(ctx, h, o, m, s))
			continue
		}
		if m.hasCosts() {
			r.costs[s.name] = append(r.costs[s.name], costMeasurers[m.workload](ctx, h, o, m, s))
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
			if err := checkReport(m, report); err != nil {
				h.Fatalf("%v, %s: %v", m, s.name, err)
			}
			r.reports[s.name][i] = append(r.reports[s.name][i], report)
		}
		if m.String() == busyMultiLocks {
			r.costs[s.name] = append(r.costs[s.name], multiLockCosts(reports))
		}
	}
}

// checkReport returns an error if the figures of a round must not be used.
func checkReport(m measurement, r *load.Report) error {
	switch {
	case r.LostExclusions > 0:
		return fmt.Errorf("%d grants were not exclusive", r.LostExclusions)
	case len(r.ErrorCounts) > 0:
		return fmt.Errorf("operations failed: %v", r.ErrorCounts)
	case r.Operations[0].Count == 0 && m.workload != idleWorkload:
		return errors.New("no operation completed; raise --duration")
	}
	return nil
}

func (r *measurementResult) measureServer(
	ctx context.Context, h *harness, o options, m measurement, s measuredServer,
) (reports []*load.Report) {
	if s.cluster != nil {
		awaitLeaders(h, s)
	}
	if s.name == etcdName {
		s.addrs = etcdLeaderFirst(h, s)
		defer compactEtcd(ctx, h, s)
	}
	if m.isJava() && o.round == 0 {
		o.warmup += o.javaWarmup
	}
	_, hasWorkers := findLockWorkload(m.workload)
	// Capped nodes need warm connections most: the TLS handshakes of a cold start can overload them for a whole round.
	hasWorkers = hasWorkers || m.workload == scaleWorkload
	switch {
	case m.workload == idleWorkload:
		report, err := load.MeasurePairs(ctx, o.loadConfig(m, s), nil)
		h.check(err)
		return []*load.Report{report}
	case m.stage() == failoverStage:
		return measureFailover(ctx, h, o, m, s)
	case m.workload == memoryWorkload:
		reports, r.memory = measureMemory(ctx, h, o, m, s)
		return reports
	case s.name == etcdName, s.name == redisName, hasWorkers && !o.minimalClient:
		report, entries := measureWorkers(ctx, h, o, m, s, o.loadConfig(m, s))
		if entries > 0 {
			r.entries[s.name] = append(r.entries[s.name], entries)
		}
		return []*load.Report{report}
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
	if !m.runsOwnWorkload() {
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
	cmd.Env, cmd.Stderr = s.clientEnvironment(), os.Stderr
	output, err := cmd.Output()
	h.check(err)
	var reports []*load.Report
	h.check(json.Unmarshal(output, &reports))
	return reports
}
