package main

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"lockd/bench/load"
)

// measuredValue selects one value from the report of a measurement.
type measuredValue struct {
	measurement string // such as pair/256, or a workload alone for any number of clients
	server      string
	valueOf     func(*load.Report) float64
}

// performanceGoal limits the ratio of two measured values.
type performanceGoal struct {
	name                   string
	numerator, denominator measuredValue
	combineRounds          func(numerators, denominators []float64) float64
	limit                  limit
}

// limit is what a result must reach. The stretch is a second, harder value, or 0 if there is none.
type limit struct {
	isMinimum         bool
	required, stretch float64
}

func atLeast(required float64) limit { return limit{isMinimum: true, required: required} }
func atMost(required float64) limit  { return limit{required: required} }

func (l limit) withStretch(stretch float64) limit {
	l.stretch = stretch
	return l
}

// performanceGoals apply to measurements through the Go client.
var performanceGoals = []performanceGoal{
	rateGoal("own locks, one shared client", "pair/256", etcdName, atLeast(4).withStretch(6)),
	rateGoal("own locks, 256 separate clients", "pair-separate/256", etcdName, atLeast(2).withStretch(2.5)),
	rateGoal("own locks, 256 plain REST clients at the leader", "rest/256", etcdName, atLeast(1.8)),
	rateGoal("own locks, 256 plain REST clients at all nodes", "restany/256", etcdName, atLeast(1.5)),
	rateGoal("own locks, one client", "pair/1", etcdName, atLeast(1.45)),
	rateGoal("own locks, 8 Python processes", "python/8", etcdName, atLeast(1.15)),
	{"own locks, 64 threads of one Java client, relative to 64 Go clients without batches",
		operationRate("java/64", lockdName), operationRate("ordinary/64", lockdName), ratioOfMedians, atLeast(.7)},
	rateGoal("hot locks, one shared client", "hot/256", etcdName, atLeast(2.5).withStretch(4)),
	rateGoal("hot locks, 256 separate clients", "hot-separate/256", etcdName, atLeast(1.55)),
	rateGoal("hand-offs among 16 clients", "contend-separate/16", etcdName, atLeast(3.5).withStretch(6)),
	rateGoal("multi-locks in one namespace, one client", "multi-same/1", etcdName, atLeast(1.15)),
	rateGoal("multi-locks in one namespace, 64 clients", "multi-same-separate/64", etcdName, atLeast(1.15)),
	rateGoal("multi-locks over three groups, one client", "multi/1", etcdName, atLeast(.9)),
	rateGoal("multi-locks over three groups, 64 clients", "multi-separate/64", etcdName, atLeast(1.1).withStretch(1.2)),
	rateGoal("own locks, one goroutine", "pair/1", baselineName, atLeast(1)),
	rateGoal("own locks, one shared client", "pair/256", baselineName, atLeast(1)),
	rateGoal("own locks, 256 separate clients", "pair-separate/256", baselineName, atLeast(1)),
	rateGoal("hand-offs among 16 clients", "contend-separate/16", baselineName, atLeast(1)),
	rateGoal("renewals", "keepalive/256", baselineName, atLeast(1)),
	{"gap at the kill of a leader, relative to baseline",
		longestOperation("failover/16", lockdName), longestOperation("failover/16", baselineName),
		ratioOfMedians, atMost(1)},
	{"pairs a second of 9 capped nodes, relative to 3",
		operationRate(scaleWorkload, nineNodes), operationRate(scaleWorkload, threeNodes),
		ratioOfMedians, atLeast(2.4).withStretch(2.8)},
}

// costGoals limit etcd's costs divided by lockd's. Each measurement has its limits in the order of its costs.
var costGoals = map[string][]limit{
	"quiet/0":     {atLeast(1.4)},               // CPU time
	"fleet/2000":  {atLeast(1.2), atLeast(1.5)}, // CPU time, memory
	"restart/256": {atLeast(2.5)},               // time until it is ready
	"slow/500":    {atLeast(1.25)},
	"run/40":      {atLeast(.55)},
}

// longHolds is the measurement whose log entries per pair must meet longHoldEntriesLimit.
const longHolds = "hold-separate/64"

var longHoldEntriesLimit = atMost(12.1)

// The limits of a memoryTrace: its peak in MB, its growth, and the KB for each held lock.
var (
	memoryPeakLimit   = atMost(150).withStretch(100)
	memoryGrowthLimit = atMost(1.05)
	heldLockLimit     = atMost(1.4).withStretch(.7)
)

// serverGoals apply with --minimal-client. They compare the costs of requests, which batches would hide.
var serverGoals = []performanceGoal{
	{"p50 of a multi-lock's acquire over two groups, relative to one lock",
		medianLatency("multilock/1"), medianLatency("pair/1"), ratioOfMedians, atMost(3.5)},
	{"p50 of a multi-lock's acquire in one group, relative to one lock",
		medianLatency("multilock-same/1"), medianLatency("pair/1"), ratioOfMedians, atMost(1.3)},
	{"p50 of an acquire outside the lease's group, relative to one lock",
		medianLatency("foreign/1"), medianLatency("pair/1"), ratioOfMedians, atMost(1.8)},
	{"multi-locks over two groups a second, relative to single locks",
		operationRate("multilock/64", lockdName), operationRate("pair/64", lockdName), ratioOfMedians, atLeast(.35)},
	{"longest wait for a contended pair, relative to the mean",
		longestWait("multilock-contend/64"), meanWait("multilock-contend/64"), greatestRatio, atMost(20)},
	{"pairs a second with 1,000,000 locks held, relative to 1,000",
		operationRate("sizes/64", locksSize), operationRate("sizes/64", smallSize), ratioOfMedians, atLeast(.9)},
	{"pairs a second with 64 groups, relative to 4",
		operationRate("sizes/64", groupsSize), operationRate("sizes/64", smallSize), ratioOfMedians, atLeast(.9)},
	{"pairs a second with 100,000 waiters in each group, relative to none",
		operationRate("sizes/64", waitersSize), operationRate("sizes/64", smallSize), ratioOfMedians, atLeast(.9)},
	{"percent of a core that a node with 64 idle groups uses",
		nodeCPUTime("idle/0", groupsSize), measuredTime("idle/0", groupsSize), ratioOfMedians, atMost(3)},
}

func goalsFor(minimalClient bool) []performanceGoal {
	if minimalClient {
		return serverGoals
	}
	return performanceGoals
}

// rateGoal compares lockd's rate with that of another server in the same measurement.
func rateGoal(name, measurement, other string, l limit) performanceGoal {
	return performanceGoal{
		name + ", relative to " + other,
		operationRate(measurement, lockdName), operationRate(measurement, other), ratioOfMedians, l,
	}
}

// medianLatency selects the median latency of the acquires.
func medianLatency(measurement string) measuredValue {
	return measuredValue{measurement, lockdName, func(r *load.Report) float64 {
		for _, op := range r.Operations {
			if op.Name == "acquire" {
				return op.P50
			}
		}
		return 0
	}}
}

func longestOperation(measurement, server string) measuredValue {
	return measuredValue{measurement, server, func(r *load.Report) float64 { return r.LongestMillis }}
}

func operationRate(measurement, server string) measuredValue {
	return measuredValue{measurement, server, func(r *load.Report) float64 { return r.Operations[0].PerSecond }}
}

func longestWait(measurement string) measuredValue {
	return measuredValue{measurement, lockdName, func(r *load.Report) float64 { return r.Fairness.LongestWaitMillis }}
}

func meanWait(measurement string) measuredValue {
	return measuredValue{measurement, lockdName, func(r *load.Report) float64 { return r.Fairness.MeanWaitMillis }}
}

// nodeCPUTime selects the CPU time of the busiest node in hundredths of a second.
func nodeCPUTime(measurement, server string) measuredValue {
	return measuredValue{measurement, server, func(r *load.Report) float64 { return 100 * busiestCPUSeconds(r) }}
}

func measuredTime(measurement, server string) measuredValue {
	return measuredValue{measurement, server, func(r *load.Report) float64 { return r.Seconds }}
}

func medianOf(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }

func ratioOfMedians(numerators, denominators []float64) float64 {
	return medianOf(numerators) / medianOf(denominators)
}

// greatestRatio returns the ratio of the worst round.
func greatestRatio(numerators, denominators []float64) (greatest float64) {
	for i := range numerators {
		greatest = max(greatest, numerators[i]/denominators[i])
	}
	return greatest
}

// combinedRatio returns the ratio over all rounds. It is 0 if a value is 0 in one of
// the rounds, because then no operation succeeded.
func (g performanceGoal) combinedRatio(of, to []*load.Report) float64 {
	var numerators, denominators []float64
	for i := range min(len(of), len(to)) {
		above, below := g.numerator.valueOf(of[i]), g.denominator.valueOf(to[i])
		if above == 0 || below == 0 {
			return 0
		}
		numerators, denominators = append(numerators, above), append(denominators, below)
	}
	if len(numerators) == 0 {
		return 0
	}
	return g.combineRounds(numerators, denominators)
}

// row returns a row of the table of goals. A result of 0 means that no operation succeeded, and misses every limit.
func (l limit) row(name string, result float64) string {
	bound, reaches := "at most", func(value float64) bool { return result > 0 && result <= value }
	if l.isMinimum {
		bound, reaches = "at least", func(value float64) bool { return result > 0 && result >= value }
	}
	row := fmt.Sprintf("| %s | %.2f |", name, result)
	for _, value := range []float64{l.required, l.stretch} {
		switch {
		case value == 0:
			row += " | |"
		case reaches(value):
			row += fmt.Sprintf(" %s %.2f | met |", bound, value)
		default:
			row += fmt.Sprintf(" %s %.2f | missed |", bound, value)
		}
	}
	return row + "\n"
}

// costGoalRows returns the rows for the costGoals of a measurement, or "" if etcd was not measured.
func (r measurementResult) costGoalRows(m measurement) (rows string) {
	own, etcd := r.costs[lockdName], r.costs[etcdName]
	if len(etcd) == 0 {
		return ""
	}
	for i, l := range costGoals[m.String()] {
		rows += l.row(own[0][i].subject+", etcd relative to lockd", medianCost(etcd, i)/medianCost(own, i))
	}
	return rows
}

// writeGoals writes a Markdown table with the result of each goal whose measurements were made.
func writeGoals(out io.Writer, goals []performanceGoal, todo []measurement, results []measurementResult) error {
	byName := map[string]map[string][][]*load.Report{}
	for i, m := range todo {
		byName[m.String()], byName[m.workload] = results[i].reports, results[i].reports
	}
	var rows strings.Builder
	for _, g := range goals {
		of, to := byName[g.numerator.measurement][g.numerator.server], byName[g.denominator.measurement][g.denominator.server]
		for i := range min(len(of), len(to)) {
			name := g.name
			if len(of) > 1 {
				name += " (" + of[i][0].TargetNodes + ")"
			}
			rows.WriteString(g.limit.row(name, g.combinedRatio(of[i], to[i])))
		}
	}
	for i, r := range results {
		rows.WriteString(r.costGoalRows(todo[i]))
		if entries := r.entries[lockdName]; todo[i].String() == longHolds && len(entries) > 0 {
			rows.WriteString(longHoldEntriesLimit.row("log entries for a multi-lock held for 0.5 s", medianOf(entries)))
		}
		if r.memory != nil {
			rows.WriteString(memoryPeakLimit.row("peak MB of a node at the full rate", r.memory.peak()))
			rows.WriteString(memoryGrowthLimit.row("its last quarter, relative to the third", r.memory.growth()))
			kilobytes := slices.Max(r.memory.bytesPerLock) / 1e3
			rows.WriteString(heldLockLimit.row("resident KB for each held lock", kilobytes))
		}
	}
	if rows.Len() == 0 {
		return nil
	}
	const header = "| goal | result | required | | stretch | |\n| --- | ---: | --- | --- | --- | --- |\n"
	_, err := io.WriteString(out, header+rows.String())
	return err
}
