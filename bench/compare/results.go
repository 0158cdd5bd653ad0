package main

import (
	"fmt"
	"io"
	"strings"

	"lockd/bench/load"
)

// medianFigures has the medians over all rounds of one measurement. CPU times are those
// of one operation, such as a pair.
type medianFigures struct {
	perSecond, p50, p99, longest float64
	serverCPU, clientCPU         float64 // microseconds
	busiestCPU                   float64 // the part of serverCPU that the busiest process used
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
	f.busiestCPU = of(func(r *load.Report) float64 { return perOperation(r, 1e6*busiestCPUSeconds(r)) })
	f.clientCPU = of(func(r *load.Report) float64 { return perOperation(r, 1e6*r.ClientCPUSeconds) })
	return f
}

// busiestCPUSeconds returns the CPU time of the server process that used the most.
func busiestCPUSeconds(r *load.Report) (highest float64) {
	for _, s := range r.Servers {
		highest = max(highest, s.CPUSeconds)
	}
	return highest
}

const resultsHeader = "| measurement | server | per second | × etcd | × Redis | p50 ms | p99 ms | longest ms " +
	"| CPU µs | busiest CPU µs | client CPU µs | log entries |\n" +
	"| --- | --- | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: |\n"

// The markers around the part of the output that belongs in docs/performance.md.
const (
	pageBegin = "<!-- compare -->\n"
	pageEnd   = "<!-- /compare -->\n"
)

// writeReport writes the part for the page, then the details of memory and scale, and then any goals.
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
	if !o.showGoals {
		return nil
	}
	return writeGoals(out, goalsFor(o.minimalClient), todo, results)
}

// writeResults writes a Markdown table with a row for each measurement and server.
func writeResults(out io.Writer, todo []measurement, results []measurementResult) error {
	var rows strings.Builder
	for i, m := range todo {
		if m.workload == idleWorkload {
			continue // has no operations
		}
		for _, server := range m.servers {
			for _, reports := range results[i].reports[server] {
				row := "| " + strings.Join(results[i].cells(m, server, reports), " | ") + " |\n"
				rows.WriteString(strings.ReplaceAll(row, "  ", " ")) // empty cells
			}
		}
	}
	_, err := io.WriteString(out, resultsHeader+rows.String()+"\n")
	return err
}

// cells returns the row for the rounds of one server. A cell is empty if its value was not measured.
func (r measurementResult) cells(m measurement, server string, reports []*load.Report) []string {
	f, name := computeMedians(reports), server
	if len(r.reports[server]) > 1 {
		name += " (" + reports[0].TargetNodes + ")"
	}
	ratioTo := func(other string) string {
		if server == etcdName || server == redisName || r.reports[other] == nil {
			return ""
		}
		return fmt.Sprintf("%.2f", f.perSecond/computeMedians(r.reports[other][0]).perSecond)
	}
	var serverCPU, busiestCPU, entries string
	if len(reports[0].Servers) > 0 {
		serverCPU, busiestCPU = fmt.Sprintf("%.0f", f.serverCPU), fmt.Sprintf("%.0f", f.busiestCPU)
	}
	if len(r.entries[server]) > 0 {
		entries = fmt.Sprintf("%.2f", medianOf(r.entries[server]))
	}
	return []string{
		"`" + m.String() + "`", name, fmt.Sprintf("%.0f", f.perSecond), ratioTo(etcdName), ratioTo(redisName),
		fmt.Sprintf("%.2f", f.p50), fmt.Sprintf("%.2f", f.p99), fmt.Sprintf("%.0f", f.longest),
		serverCPU, busiestCPU, fmt.Sprintf("%.0f", f.clientCPU), entries,
	}
}
