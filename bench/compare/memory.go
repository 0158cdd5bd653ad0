package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/procfs"

	"lockd/bench/load"
)

// memorySamples is the number of times that the memory of the nodes is read during a run.
const memorySamples = 20

// memoryTrace is the resident memory of the nodes during one long run, in MB of 10^6 bytes.
type memoryTrace struct {
	interval time.Duration
	resident [][]float64 // by sample, and then by node
	peaks    []float64   // by node; the kernel's high-water mark, which also covers the time between samples
}

// measureMemory runs pairs at the full rate for --memory-duration.
func measureMemory(ctx context.Context, h *harness, o options, m measurement, s measuredServer) (
	[]*load.Report, *memoryTrace,
) {
	trace := &memoryTrace{interval: o.memoryDuration / memorySamples}
	sampling, stop := context.WithCancel(ctx)
	defer stop()
	done := make(chan error, 1)
	go func() { done <- trace.record(sampling, s.processIDs) }()
	o.duration, o.warmup = o.memoryDuration, 0
	reports := runLockdBench(ctx, h, o, m, s)
	h.check(<-done)
	return reports, trace
}

func (t *memoryTrace) record(ctx context.Context, processIDs []int) error {
	ticker := time.NewTicker(t.interval)
	defer ticker.Stop()
	for range memorySamples {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return ctx.Err()
		}
		var resident, peaks []float64
		for _, id := range processIDs {
			process, err := procfs.NewProc(id)
			if err != nil {
				return err
			}
			status, err := process.NewStatus()
			if err != nil {
				return err
			}
			resident, peaks = append(resident, float64(status.VmRSS)/1e6), append(peaks, float64(status.VmHWM)/1e6)
		}
		t.resident, t.peaks = append(t.resident, resident), peaks
	}
	return nil
}

// growth compares a node's mean in the last quarter of the run with that in the third quarter, and returns the greatest
// ratio of all nodes. The first half is left out, because logs and remembered keys fill for some minutes.
func (t *memoryTrace) growth() (greatest float64) {
	quarter := len(t.resident) / 4
	for node := range t.peaks {
		var third, last float64
		for i := range quarter {
			third += t.resident[2*quarter+i][node]
			last += t.resident[3*quarter+i][node]
		}
		greatest = max(greatest, last/third)
	}
	return greatest
}

func (t *memoryTrace) peak() float64 { return slices.Max(t.peaks) }

func (t *memoryTrace) write(out io.Writer) error {
	var b strings.Builder
	b.WriteString("| after | resident MB of each node |\n| ---: | --- |\n")
	for i, resident := range t.resident {
		fmt.Fprintf(&b, "| %v | %s |\n", time.Duration(i+1)*t.interval, joinRounded(resident))
	}
	fmt.Fprintf(&b, "| peak | %s |\n\n", joinRounded(t.peaks))
	_, err := io.WriteString(out, b.String())
	return err
}

func joinRounded(values []float64) string {
	var texts []string
	for _, v := range values {
		texts = append(texts, fmt.Sprintf("%.0f", v))
	}
	return strings.Join(texts, ", ")
}
