// Command compare measures a cluster of lockd beside a server without any logic
// (internal/testing/noop), and beside etcd, on the same machine. It prints the table of
// docs/performance.md, between the same markers as on that page. The ratios are similar on
// all machines, unlike absolute values.
//
//	go run ./bench/compare --etcd PATH
//
// The command builds lockd and starts the servers with data in a temporary directory. It
// measures them in turn, in several rounds, and prints the medians. The servers that are
// not measured are idle. The command also compares workloads of lockd with each other, such
// as multi-locks with single locks, and clusters of different sizes. Below the page's part, it
// checks the ratios against performanceGoals, which are for developers only.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"lockd/internal/testing/proc"
)

type options struct {
	nodes, rounds    int
	duration, warmup time.Duration
	onlyMeasurements string
	workDir          string
	etcd             string // path of the binary
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	var o options
	flag.IntVar(&o.nodes, "nodes", 3, "`number` of nodes of each cluster")
	flag.IntVar(&o.rounds, "rounds", 3, "`number` of rounds; medians are printed")
	flag.DurationVar(&o.duration, "duration", 4*time.Second, "`time` measured each time")
	flag.DurationVar(&o.warmup, "warmup", time.Second, "`time` of warm-up before each measurement")
	flag.StringVar(&o.onlyMeasurements, "only", "", "`list` of measurements, such as pair/256,sizes/64; default: all")
	flag.StringVar(&o.workDir, "dir", "", "`directory` for data; default: a temporary one, removed at the end")
	flag.StringVar(&o.etcd, "etcd", "", "`path` of etcd's binary; default: etcd is not measured")
	flag.Parse()
	h := &harness{workDir: o.workDir}
	defer h.cleanUp(0)
	compareServers(ctx, h, o)
}

func compareServers(ctx context.Context, h *harness, o options) {
	todo, err := selectMeasurements(o.onlyMeasurements)
	h.check(err)
	if h.workDir == "" {
		h.workDir = h.TempDir()
		h.Cleanup(func() { os.RemoveAll(h.workDir) })
	}
	h.Cleanup(func() { h.check(proc.RemoveBinary()) })
	var besideOthers, bySize []measurement
	for _, m := range todo {
		if m.comparesSizes() {
			bySize = append(bySize, m)
		} else {
			besideOthers = append(besideOthers, m)
		}
	}
	results := measureRounds(ctx, h, o, startServers, besideOthers)
	results = append(results, measureRounds(ctx, h, o, startClusterSizes, bySize)...)
	todo = append(besideOthers, bySize...)
	h.check(writeReport(os.Stdout, todo, results))
}

// measureRounds starts servers, measures all of todo in each round, and ends the servers.
func measureRounds(ctx context.Context, h *harness, o options, start func(*harness, options) []measuredServer, todo []measurement) []measurementResult {
	if len(todo) == 0 {
		return nil
	}
	results := make([]measurementResult, len(todo))
	defer h.cleanUp(len(h.cleanups))
	servers := start(h, o)
	for round := range o.rounds {
		for i, m := range todo {
			fmt.Fprintf(os.Stderr, "round %d of %d: %v\n", round+1, o.rounds, m)
			if results[i] == nil {
				results[i] = measurementResult{}
			}
			results[i].measureRound(ctx, h, o, m, servers)
		}
	}
	return results
}
