package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sync/errgroup"

	"lockd/bench/load"
	"lockd/client"
)

// memorySamples is the number of times that the memory of the nodes is read during a run.
const memorySamples = 20

// memoryTrace is the resident memory of the nodes during one long run, in MB of 10^6 bytes.
type memoryTrace struct {
	interval time.Duration
	resident [][]float64 // by sample, and then by node
	peaks    []float64   // by node; the kernel's high-water mark, which also covers the time between samples

	heldLocks    int
	bytesPerLock []float64 // by node; measured on a cluster of its own
}

// measureMemory measures held locks, and then runs pairs at the full rate for --memory-duration.
func measureMemory(ctx context.Context, h *harness, o options, m measurement, s measuredServer) (
	[]*load.Report, *memoryTrace,
) {
	trace := &memoryTrace{interval: o.memoryDuration / memorySamples}
	trace.heldLocks, trace.bytesPerLock = o.memoryLocks, measureHeldLocks(ctx, h, o, m)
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
		memory, err := readMemory(processIDs)
		if err != nil {
			return err
		}
		t.resident, t.peaks = append(t.resident, memory.resident), memory.peaks
	}
	return nil
}

// memoryUsage has a value for each process, in MB.
type memoryUsage struct {
	resident []float64
	private  []float64 // the part of resident that no file backs, unlike the program's code
	peaks    []float64 // of resident
}

func readMemory(processIDs []int) (memoryUsage, error) {
	var usage memoryUsage
	for _, id := range processIDs {
		process, err := procfs.NewProc(id)
		if err != nil {
			return memoryUsage{}, err
		}
		status, err := process.NewStatus()
		if err != nil {
			return memoryUsage{}, err
		}
		usage.resident = append(usage.resident, float64(status.VmRSS)/1e6)
		usage.private = append(usage.private, float64(status.RssAnon)/1e6)
		usage.peaks = append(usage.peaks, float64(status.VmHWM)/1e6)
	}
	return usage, nil
}

// measureHeldLocks takes --memory-locks through the Go client, and returns how many bytes each adds to the resident
// memory of each node. It starts another cluster, because a used one would fill the memory that it has freed.
func measureHeldLocks(ctx context.Context, h *harness, o options, m measurement) (bytesPerLock []float64) {
	defer h.cleanUp(len(h.cleanups))
	s := startCluster(h, o, lockdName, o.lockd)
	before, err := readMemory(s.processIDs)
	h.check(err)
	c := s.newGoClient(s.secret)
	c.TTL = time.Hour // so that no renewals are measured
	var workers errgroup.Group
	for worker := range m.clients {
		workers.Go(func() error {
			for n := worker; n < o.memoryLocks; n += m.clients {
				name := fmt.Sprint(namespaceName(worker%cmp.Or(o.namespaces, m.clients)), "/held", n)
				if _, err := c.Lock(ctx, client.Exclusive(name)); err != nil {
					return fmt.Errorf("hold %s: %w", name, err)
				}
			}
			return nil
		})
	}
	h.check(workers.Wait())
	after, err := readMemory(s.processIDs)
	h.check(err)
	h.check(c.Close())
	for node, resident := range after.resident {
		bytesPerLock = append(bytesPerLock, 1e6*(resident-before.resident[node])/float64(o.memoryLocks))
	}
	return bytesPerLock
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
	fmt.Fprintf(&b, "Resident bytes for each of %d held locks, by node: %s\n\n",
		t.heldLocks, joinRounded(t.bytesPerLock))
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
