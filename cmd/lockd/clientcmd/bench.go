package clientcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime/pprof"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"lockd/bench/load"
	"lockd/cmd/lockd/cli"
)

// benchCommand is lockd bench: it measures a running cluster.
func benchCommand(f *pflag.FlagSet) cli.RunFunc {
	var b load.Config
	c := &call{NeedsToken: true}
	c.BindFlags(f)
	f.StringVar(&b.Workload, "workload", "pair", "`name` of the workload: "+strings.Join(load.Workloads(), ", "))
	f.IntVar(&b.ClientCount, "clients", 16,
		"`number` of concurrent clients; a single client measures the Raft leader's node and another node "+
			"in turn")
	f.BoolVar(&b.MinimalClient, "minimal-client", false,
		"use a minimal HTTP client with a connection for each client, in place of the Go client's Lock and Unlock")
	f.IntVar(&b.NamespaceCount, "namespaces", 0,
		"`number` of namespaces to spread the clients over; 0: one for each client")
	f.StringVar(&b.RunID, "run-id", "",
		"`name` to put into the names of the benchmark's namespaces, which decides in which Raft groups "+
			"they land; default: random")
	profile := f.String("cpu-profile", "", "`file` for a CPU profile of this process, for go tool pprof")
	f.DurationVar(&b.Duration, "duration", 10*time.Second, "`time` to measure")
	f.DurationVar(&b.Warmup, "warmup", 2*time.Second, "`time` to run before measuring")
	f.IntSliceVar(&b.ServerPIDs, "server-pids", nil,
		"`ids` of local processes whose CPU time and written bytes to report")
	return c.Runnable(func(ctx context.Context) error {
		b.Addrs, b.Credentials = c.Nodes.AddrTexts(), c.Nodes.Credentials
		b.ClusterID, b.IgnoreLeaderHints = c.Nodes.ClusterID, c.Nodes.IgnoreLeaderHints
		if err := b.Validate(); err != nil {
			return cli.UsageError{Err: err}
		}
		progress := cli.StartProgress(c.Stderr)
		b.OnPhase = progress.ReportTimed
		reports, err := runProfiled(ctx, b, *profile)
		progress.Close()
		if err != nil {
			return c.Nodes.ExplainRefusal(err)
		}
		return c.Print(reports, func(out io.Writer) { load.WriteTable(out, reports) })
	})
}

// runProfiled runs the load, and writes a CPU profile unless path is empty.
func runProfiled(ctx context.Context, config load.Config, path string) (reports []*load.Report, err error) {
	if path == "" {
		return load.Run(ctx, config)
	}
	file, err := os.Create(path)
	if err != nil {
		return nil, fmt.Errorf("--cpu-profile: %w", err)
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	if err := pprof.StartCPUProfile(file); err != nil {
		return nil, fmt.Errorf("--cpu-profile: %w", err)
	}
	defer pprof.StopCPUProfile()
	return load.Run(ctx, config)
}
