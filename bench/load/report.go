package load

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// Report is the result of one measurement.
type Report struct {
	Workload string `json:"workload"`
	// Client is "go" for package client, "minimal" for the minimal HTTP client, and empty for another service.
	Client string `json:"client,omitempty"`
	// TargetNodes is "all"; for a single client, it is "leader" or "other".
	TargetNodes string  `json:"place"`
	ClientCount int     `json:"clients"`
	Seconds     float64 `json:"seconds"`
	// Operations has the main operation of the workload first.
	Operations []OperationStats `json:"operations"`
	// LongestMillis is the longest successful operation. Unlike Operations, it includes those that complete after
	// the measured time, so it shows an outage that outlasts the run.
	LongestMillis float64 `json:"longest_ms"`
	// LeasesPerSecond is set for the keepalive workloads.
	LeasesPerSecond float64        `json:"leases_per_second,omitempty"`
	ErrorCounts     map[string]int `json:"errors"`
	// LostExclusions counts grants that overlapped with another grant, or had a token
	// that was not greater than the one before.
	LostExclusions int `json:"lost_exclusions"`
	// Fairness is set for workloads in which the clients share locks.
	Fairness *Fairness `json:"served,omitempty"`
	// ClientCPUSeconds is the CPU time of this process, which runs all clients.
	ClientCPUSeconds float64        `json:"client_cpu_seconds"`
	Servers          []ServerReport `json:"servers,omitempty"`
}

type OperationStats struct {
	Name      string  `json:"name"`
	Count     uint64  `json:"count"`
	PerSecond float64 `json:"per_second"`
	P50       float64 `json:"p50_ms"`
	P90       float64 `json:"p90_ms"`
	P99       float64 `json:"p99_ms"`
	P999      float64 `json:"p999_ms"`
	Max       float64 `json:"max_ms"`
}

// Fairness compares the clients that were granted shared locks most and least often. The
// longest wait may have ended without a grant, or after the measured time.
type Fairness struct {
	MostGrants        uint64  `json:"most"`
	LeastGrants       uint64  `json:"least"`
	MostToLeast       float64 `json:"ratio"` // 0 if LeastGrants is 0
	MeanWaitMillis    float64 `json:"mean_wait_ms"`
	LongestWaitMillis float64 `json:"longest_wait_ms"`
}

func (s *Fairness) longestToMean() float64 {
	if s.MeanWaitMillis == 0 {
		return 0
	}
	return s.LongestWaitMillis / s.MeanWaitMillis
}

type ServerReport struct {
	PID             int     `json:"pid"`
	CPUSeconds      float64 `json:"cpu_seconds"`
	ContextSwitches uint64  `json:"context_switches"`
	WrittenBytes    uint64  `json:"written_bytes"`
}

// newReport sums up a run that has ended. before and after enclose its measured time.
func newReport(c Config, targetNodes string, run *benchRun, before, after resourceUsage) *Report {
	r := &Report{Workload: c.Workload, TargetNodes: targetNodes, ClientCount: c.ClientCount, ErrorCounts: map[string]int{}}
	r.Client = minimalClientName
	if run.goClient != nil {
		r.Client = goClientName
	}
	r.applyUsage(before, after)
	for i := range run.exclusions {
		r.LostExclusions += run.exclusions[i].lostCount()
	}
	k := run.workloadKind
	sums := newHistograms(len(k.operationNames))
	served, longest := Fairness{LeastGrants: ^uint64(0)}, time.Duration(0)
	for _, recorder := range run.recorders {
		for i := range sums {
			sums[i].Merge(recorder.histograms[i])
		}
	}
	for _, client := range run.clients {
		for code, n := range client.errorCounts {
			r.ErrorCounts[code] += n
		}
		r.LostExclusions += client.lostExclusions + client.exclusions[0].lostCount() + client.exclusions[1].lostCount()
		grants := client.measuredRounds
		served.MostGrants, served.LeastGrants = max(served.MostGrants, grants), min(served.LeastGrants, grants)
		longest = max(longest, client.longestWait)
		r.LongestMillis = max(r.LongestMillis, toMillis(float64(client.longestOperation)))
	}
	for i, name := range k.operationNames {
		r.Operations = append(r.Operations, newOperationStats(name, sums[i], r.Seconds))
	}
	if k.sharesNamespaces {
		if served.LeastGrants > 0 {
			served.MostToLeast = float64(served.MostGrants) / float64(served.LeastGrants)
		}
		served.MeanWaitMillis, served.LongestWaitMillis = toMillis(sums[0].Mean()), toMillis(float64(longest))
		r.Fairness = &served
	}
	r.LeasesPerSecond = float64(k.leasesPerRequest) * r.Operations[0].PerSecond
	return r
}

func toMillis(nanoseconds float64) float64 { return nanoseconds / 1e6 }

func newOperationStats(name string, h *hdrhistogram.Histogram, seconds float64) OperationStats {
	at := func(percentile float64) float64 { return toMillis(float64(h.ValueAtPercentile(percentile))) }
	count := uint64(h.TotalCount())
	return OperationStats{Name: name, Count: count, PerSecond: float64(count) / seconds, P50: at(50), P90: at(90), P99: at(99), P999: at(99.9), Max: at(100)}
}

func (r *Report) applyUsage(before, after resourceUsage) {
	r.Seconds = after.measuredAt.Sub(before.measuredAt).Seconds()
	r.ClientCPUSeconds = (after.ownCPUTime - before.ownCPUTime).Seconds()
	for i, s := range after.serverUsages {
		earlier := before.serverUsages[i]
		r.Servers = append(r.Servers, ServerReport{
			PID: s.PID, CPUSeconds: s.CPUSeconds - earlier.CPUSeconds,
			ContextSwitches: s.ContextSwitches - earlier.ContextSwitches, WrittenBytes: s.WrittenBytes - earlier.WrittenBytes,
		})
	}
}

// Requests returns the number of answered requests. A "pair" is not counted, because it
// consists of an acquire and a release.
func (r *Report) Requests() uint64 {
	var n uint64
	for _, op := range r.Operations {
		if op.Name != "pair" || len(r.Operations) == 1 {
			n += op.Count
		}
	}
	return n
}

func (r *Report) ServerCPUSeconds() (sum float64) {
	for _, s := range r.Servers {
		sum += s.CPUSeconds
	}
	return sum
}

// WriteTable writes reports as a table, with notes below.
func WriteTable(out io.Writer, reports []*Report) error {
	var b strings.Builder
	w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(w, "workload\tclients\tnodes\toperation\tops/s\tp50 ms\tp90 ms\tp99 ms\tp99.9 ms\tmax ms\t")
	for _, r := range reports {
		for _, op := range r.Operations {
			fmt.Fprintf(w, "%s\t%d\t%s\t%s\t%.0f\t%.3f\t%.3f\t%.3f\t%.3f\t%.3f\t\n",
				r.Workload, r.ClientCount, r.TargetNodes, op.Name, op.PerSecond, op.P50, op.P90, op.P99, op.P999, op.Max)
		}
	}
	w.Flush() // cannot fail, because it writes to b
	for _, r := range reports {
		r.writeNotes(&b)
	}
	_, err := io.WriteString(out, b.String())
	return err
}

// writeNotes writes the values that are not in the table.
func (r *Report) writeNotes(b *strings.Builder) {
	fmt.Fprintf(b, "\n%s, %d clients, nodes: %s, %.1f s\n", r.Workload, r.ClientCount, r.TargetNodes, r.Seconds)
	if r.Client != "" {
		fmt.Fprintf(b, "  client: %s\n", r.Client)
	}
	if r.LeasesPerSecond > 0 {
		fmt.Fprintf(b, "  leases renewed: %.0f/s\n", r.LeasesPerSecond)
	}
	fmt.Fprintf(b, "  errors: %s\n", countsText(r.ErrorCounts))
	fmt.Fprintf(b, "  lost exclusions: %d\n", r.LostExclusions)
	if r.Fairness != nil {
		fmt.Fprintf(b, "  grants of the most and the least served client: %d and %d (ratio %.2f)\n", r.Fairness.MostGrants, r.Fairness.LeastGrants, r.Fairness.MostToLeast)
		fmt.Fprintf(b, "  waits: mean %.3f ms, longest %.3f ms (%.1f times the mean)\n", r.Fairness.MeanWaitMillis, r.Fairness.LongestWaitMillis, r.Fairness.longestToMean())
	}
	fmt.Fprintf(b, "  CPU of the clients: %s\n", r.cpuUsageText(r.ClientCPUSeconds))
	for _, s := range r.Servers {
		fmt.Fprintf(b, "  CPU of process %d: %s; context switches: %d; written to disk: %d bytes\n", s.PID, r.cpuUsageText(s.CPUSeconds), s.ContextSwitches, s.WrittenBytes)
	}
}

func (r *Report) cpuUsageText(seconds float64) string {
	return fmt.Sprintf("%.2f s (%.0f %% of a core, %.1f us a request)", seconds, 100*seconds/r.Seconds, 1e6*seconds/float64(max(r.Requests(), 1)))
}

func countsText(counts map[string]int) string {
	var parts []string
	for _, code := range slices.Sorted(maps.Keys(counts)) {
		parts = append(parts, fmt.Sprintf("%s %d", code, counts[code]))
	}
	return cmp.Or(strings.Join(parts, ", "), "none")
}
