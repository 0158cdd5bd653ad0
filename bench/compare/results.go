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

const (
	ratesHeader   = "| workload | name | lockd, a second | × etcd | × Redis |\n| --- | --- | ---: | ---: | ---: |\n"
	detailsHeader = "| name | server | p50 ms | p99 ms | longest ms | CPU µs | busiest CPU µs | client CPU µs " +
		"| log entries |\n| --- | --- | ---: | ---: | ---: | ---: | ---: | ---: | ---: |\n"
)

// descriptions has the words for the usual measurements.
var descriptions = map[string]string{
	"pair/1":                 "one client, own locks",
	"pair/256":               "256 goroutines of one client, own locks",
	"pair-separate/256":      "256 clients, own locks",
	"rest/256":               "256 plain REST clients at the leader, own locks",
	"restany/256":            "the same, spread over all nodes",
	"python/8":               "8 Python processes, own locks",
	"hot/256":                "256 goroutines of one client, 1,000 common locks",
	"hot-separate/256":       "256 clients, 1,000 common locks",
	"contend-separate/16":    "16 clients queue for one lock",
	"multi-same/1":           "one client, 3 locks in one namespace",
	"multi-same-separate/64": "64 clients, 3 locks in one namespace",
	"multi/1":                "one client, 3 locks in 3 groups",
	"multi-separate/64":      "64 clients, 3 locks in 3 groups",
	"transfer-separate/64":   "64 clients, 2 of 1,000 common locks",
	"grant-keepalive/256":    "256 clients renew by grant; etcd by gRPC stream",
	"json-keepalive/256":     "256 clients renew by grant; etcd by JSON gateway",
	"keepalive/256":          "256 clients renew by lease",
	"recorded-separate/256":  "256 clients, own locks, recorded in the history",
}

// The names of the markers around the parts of the output that belong in docs/performance.md and bench/README.md.
const (
	summaryPart = "summary"
	detailsPart = "details"
)

func markersOf(part string) (begin, end string) {
	return "<!-- " + part + " -->\n", "<!-- /" + part + " -->\n"
}

func withMarkers(part, text string) string {
	begin, end := markersOf(part)
	return begin + text + end + "\n"
}

// writeReport writes the parts for the pages, then the details of memory, scale and overload, and any goals.
func writeReport(out io.Writer, o options, todo []measurement, results []measurementResult) error {
	rates, details := resultRows(todo, results)
	var costs strings.Builder
	if err := writeCosts(&costs, results); err != nil {
		return err
	}
	parts := withMarkers(summaryPart, ratesHeader+rates+"\n"+costs.String()) +
		withMarkers(detailsPart, detailsHeader+details+"\n")
	if _, err := io.WriteString(out, parts); err != nil {
		return err
	}
	for i, m := range todo {
		var err error
		switch m.workload {
		case memoryWorkload:
			err = results[i].memory.write(out)
		case scaleWorkload:
			err = writeCPUShares(out, o.scale.share, m, results[i])
		case overloadWorkload:
			err = writeCurves(out, o.overload, results[i].curves)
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

// resultRows returns the rows of two Markdown tables: the rates of lockd's clusters, and the details of all servers.
func resultRows(todo []measurement, results []measurementResult) (rates, details string) {
	row := func(cells []string) string {
		return strings.ReplaceAll("| "+strings.Join(cells, " | ")+" |\n", "  ", " ") // empty cells
	}
	for i, m := range todo {
		if m.workload == idleWorkload {
			continue // has no operations
		}
		w, _ := findLockWorkload(m.workload)
		hasRate := m.stage() != failoverStage && !w.isLockdOnly // there, the fault or the hold sets it
		for _, server := range m.servers {
			for _, reports := range results[i].reports[server] {
				if hasRate && server != etcdName && server != redisName {
					rates += row(results[i].rateCells(m, server, reports))
				}
				details += row(results[i].detailCells(m, server, reports))
			}
		}
	}
	return rates, details
}

// serverName also names the target nodes if a server was measured at several.
func (r measurementResult) serverName(server string, reports []*load.Report) string {
	if len(r.reports[server]) > 1 {
		return server + " (" + reports[0].TargetNodes + ")"
	}
	return server
}

// rateCells returns the row for the rounds of one server. A ratio is empty if the other server was not measured.
func (r measurementResult) rateCells(m measurement, server string, reports []*load.Report) []string {
	perSecond, description := computeMedians(reports).perSecond, descriptions[m.String()]
	if name := r.serverName(server, reports); name != lockdName {
		description = name
	}
	ratioTo := func(other string) string {
		if r.reports[other] == nil {
			return ""
		}
		return fmt.Sprintf("%.2f", perSecond/computeMedians(r.reports[other][0]).perSecond)
	}
	return []string{
		description, "`" + m.String() + "`", fmt.Sprintf("%.0f", perSecond), ratioTo(etcdName), ratioTo(redisName),
	}
}

// detailCells returns the row for the rounds of one server. A cell is empty if its value was not measured.
func (r measurementResult) detailCells(m measurement, server string, reports []*load.Report) []string {
	f := computeMedians(reports)
	var serverCPU, busiestCPU, entries string
	if len(reports[0].Servers) > 0 {
		serverCPU, busiestCPU = fmt.Sprintf("%.0f", f.serverCPU), fmt.Sprintf("%.0f", f.busiestCPU)
	}
	if len(r.entries[server]) > 0 {
		entries = fmt.Sprintf("%.2f", medianOf(r.entries[server]))
	}
	return []string{
		"`" + m.String() + "`", r.serverName(server, reports),
		fmt.Sprintf("%.2f", f.p50), fmt.Sprintf("%.2f", f.p99), fmt.Sprintf("%.0f", f.longest),
		serverCPU, busiestCPU, fmt.Sprintf("%.0f", f.clientCPU), entries,
	}
}
