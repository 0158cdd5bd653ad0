package main

import (
	"fmt"
	"io"
	"strings"

	"lockd/bench/load"
)

// medianFigures has the medians over all rounds of one measurement. CPU times and context
// switches are those of one operation, such as a pair.
type medianFigures struct {
	perSecond, p50, p99, longest float64
	serverCPU, clientCPU         float64 // microseconds
	serverSwitches               float64
	errorCount, lostExclusions   int // sums over all rounds
}

func medianOver(reports []*load.Report, value func(*load.Report) float64) float64 {
	var values []float64
	for _, r := range reports {
		values = append(values, value(r))
	}
	return medianOf(values)
}

func computeMedians(reports []*load.Report) (f medianFigures) {
	of := func(value func(*load.Report) float64) float64 { return medianOver(reports, value) }
	perOperation := func(r *load.Report, sum float64) float64 { return sum / float64(max(r.Operations[0].Count, 1)) }
	f.perSecond = of(func(r *load.Report) float64 { return r.Operations[0].PerSecond })
	f.p50 = of(func(r *load.Report) float64 { return r.Operations[0].P50 })
	f.p99 = of(func(r *load.Report) float64 { return r.Operations[0].P99 })
	f.longest = of(func(r *load.Report) float64 { return r.LongestMillis })
	f.serverCPU = of(func(r *load.Report) float64 { return perOperation(r, 1e6*r.ServerCPUSeconds()) })
	f.clientCPU = of(func(r *load.Report) float64 { return perOperation(r, 1e6*r.ClientCPUSeconds) })
	f.serverSwitches = of(func(r *load.Report) float64 {
		var sum uint64
		for _, s := range r.Servers {
			sum += s.ContextSwitches
		}
		return perOperation(r, float64(sum))
	})
	for _, r := range reports {
		for _, n := range r.ErrorCounts {
			f.errorCount += n
		}
		f.lostExclusions += r.LostExclusions
	}
	return f
}

const resultsHeader = "| measurement | server | per second | p50 ms | p99 ms | longest ms " +
	"| CPU µs | switches | client CPU µs |\n| --- | --- | ---: | ---: | ---: | ---: | ---: | ---: | ---: |\n"

// The markers around the part of the output that belongs in docs/performance.md.
const (
	pageBegin = "<!-- compare -->\n"
	pageEnd   = "<!-- /compare -->\n"
)

// writeReport writes the part for the page, then the details of memory and scale, and then the goals.
func writeReport(out io.Writer, o options, todo []measurement, results []measurementResult) error {
	var table strings.Builder
	if err := writeResults(&table, todo, results); err != nil {
		return err
	}
	if _, err := io.WriteString(out, pageBegin+table.String()+pageEnd+"\n"); err != nil {
		return err
	}
	for i, m := range todo {
		var err error
		switch m.workload {
		case memoryWorkload:
			err = results[i].memory.write(out)
		case scaleWorkload:
			err = writeCPUShares(out, o.scale.share, m, results[i])
		}
		if err != nil {
			return err
		}
	}
	return writeGoals(out, goalsFor(o.minimalClient), todo, results)
}

// writeResults writes a Markdown table, and below it the errors, if there were any.
func writeResults(out io.Writer, todo []measurement, results []measurementResult) error {
	var rows, faults strings.Builder
	for i, m := range todo {
		if m.workload == idleWorkload {
			continue // has no operations
		}
		for _, server := range m.servers {
			for _, reports := range results[i].reports[server] {
				f, name := computeMedians(reports), server
				if len(results[i].reports[server]) > 1 {
					name += " (" + reports[0].TargetNodes + ")"
				}
				serverUsage := "|" // not measured if a node is killed
				if len(reports[0].Servers) > 0 {
					serverUsage = fmt.Sprintf("%.0f | %.1f", f.serverCPU, f.serverSwitches)
				}
				fmt.Fprintf(&rows, "| `%v` | %s | %.0f | %.2f | %.2f | %.0f | %s | %.0f |\n",
					m, name, f.perSecond, f.p50, f.p99, f.longest, serverUsage, f.clientCPU)
				if f.errorCount+f.lostExclusions > 0 {
					fmt.Fprintf(&faults, "\n`%v`, %s: %d errors, %d lost exclusions\n", m, name, f.errorCount, f.lostExclusions)
				}
			}
		}
	}
	_, err := io.WriteString(out, resultsHeader+rows.String()+faults.String()+"\n")
	return err
}
