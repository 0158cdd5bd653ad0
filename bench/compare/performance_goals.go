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
	measurement string // in the form of --only, such as pair/256
	server      string
	valueOf     func(*load.Report) float64
}

// performanceGoal limits the ratio of two measured values. The ratio is computed for each
// round: both values are then measured within one or two minutes, and other load on the
// machine affects both.
type performanceGoal struct {
	name                   string
	numerator, denominator measuredValue
	combineRounds          func(ratios []float64) float64 // computes the result from the ratios of all rounds
	isMinimum              bool                           // ratioLimit is the minimum, not the maximum
	ratioLimit             float64
}

var performanceGoals = []performanceGoal{
	{"p50 of a multi-lock's acquire over two groups, relative to one lock", medianLatency("multilock/1"), medianLatency("pair/1"), medianOf, false, 3.5},
	{"p50 of a multi-lock's acquire in one group, relative to one lock", medianLatency("multilock-same/1"), medianLatency("pair/1"), medianOf, false, 1.3},
	{"p50 of an acquire outside the lease's group, relative to one lock", medianLatency("foreign/1"), medianLatency("pair/1"), medianOf, false, 1.8},
	{"multi-locks over two groups a second, relative to single locks", operationRate("multilock/64", lockdName), operationRate("pair/64", lockdName), medianOf, true, .35},
	{"longest wait for a contended pair, relative to the mean", longestWait("multilock-contend/64"), meanWait("multilock-contend/64"), slices.Max[[]float64], false, 20},
	{"pairs a second with 1 client, relative to etcd", operationRate("pair/1", lockdName), operationRate("pair/1", etcdName), medianOf, true, 1.6},
	{"p50 of a pair with 1 client, relative to no-op", pairLatency(lockdName), pairLatency(noopName), medianOf, false, 4},
	{"pairs a second with 64 clients, relative to etcd", operationRate("pair/64", lockdName), operationRate("pair/64", etcdName), medianOf, true, 1.6},
	{"pairs a second with 256 clients, relative to etcd", operationRate("pair/256", lockdName), operationRate("pair/256", etcdName), medianOf, true, 2},
	{"pairs a second with 256 clients, relative to no-op", operationRate("pair/256", lockdName), operationRate("pair/256", noopName), medianOf, true, .55},
	{"pairs a second with one-shot leases, relative to no-op", operationRate("pair-oneshot/256", lockdName), operationRate("pair-oneshot/256", noopName), medianOf, true, .45},
	{"pairs a second with 1,000,000 locks held, relative to 1,000", operationRate("sizes/64", locksSize), operationRate("sizes/64", smallSize), medianOf, true, .9},
	{"pairs a second with 64 groups, relative to 4", operationRate("sizes/64", groupsSize), operationRate("sizes/64", smallSize), medianOf, true, .9},
	{"pairs a second with 100,000 waiters in each group, relative to none", operationRate("sizes/64", waitersSize), operationRate("sizes/64", smallSize), medianOf, true, .9},
	{"percent of a core that a node with 64 idle groups uses", nodeCPUTime("idle/0", groupsSize), measuredTime("idle/0", groupsSize), medianOf, false, 3},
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

func pairLatency(server string) measuredValue {
	return measuredValue{"pair/1", server, func(r *load.Report) float64 { return r.Operations[0].P50 }}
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
	return measuredValue{measurement, server, func(r *load.Report) (highest float64) {
		for _, s := range r.Servers {
			highest = max(highest, 100*s.CPUSeconds)
		}
		return highest
	}}
}

func measuredTime(measurement, server string) measuredValue {
	return measuredValue{measurement, server, func(r *load.Report) float64 { return r.Seconds }}
}

func medianOf(values []float64) float64 {
	slices.Sort(values)
	return values[len(values)/2]
}

// combinedRatio returns the ratio over all rounds. ok is false if a value is 0 in one of
// the rounds, because then no operation succeeded.
func (g performanceGoal) combinedRatio(of, to []*load.Report) (ratio float64, ok bool) {
	var ratios []float64
	for i := range min(len(of), len(to)) {
		above, below := g.numerator.valueOf(of[i]), g.denominator.valueOf(to[i])
		if above == 0 || below == 0 {
			return 0, false
		}
		ratios = append(ratios, above/below)
	}
	if len(ratios) == 0 {
		return 0, false
	}
	return g.combineRounds(ratios), true
}

func (g performanceGoal) isMetBy(ratio float64) bool {
	if g.isMinimum {
		return ratio >= g.ratioLimit
	}
	return ratio <= g.ratioLimit
}

// writeGoals writes a Markdown table with the result of each goal whose measurements were made.
func writeGoals(out io.Writer, todo []measurement, results []measurementResult) error {
	byName := map[string]measurementResult{}
	for i, m := range todo {
		byName[m.String()] = results[i]
	}
	var rows strings.Builder
	for _, g := range performanceGoals {
		of, to := byName[g.numerator.measurement][g.numerator.server], byName[g.denominator.measurement][g.denominator.server]
		for i := range min(len(of), len(to)) {
			bound, verdict := "at most", "missed"
			if g.isMinimum {
				bound = "at least"
			}
			ratio, ok := g.combinedRatio(of[i], to[i])
			if ok && g.isMetBy(ratio) {
				verdict = "met"
			}
			name := g.name
			if len(of) > 1 {
				name += " (" + of[i][0].TargetNodes + ")"
			}
			fmt.Fprintf(&rows, "| %s | %.2f | %s %.2f | %s |\n", name, ratio, bound, g.ratioLimit, verdict)
		}
	}
	if rows.Len() == 0 {
		return nil
	}
	_, err := io.WriteString(out, "| goal | result | limit | |\n| --- | ---: | --- | --- |\n"+rows.String())
	return err
}
