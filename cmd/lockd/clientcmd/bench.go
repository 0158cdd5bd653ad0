package clientcmd

import (
	"context"
	"io"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"lockd/bench/load"
	"lockd/cmd/lockd/cli"
)

// benchCommand is lockd bench: it measures a running cluster.
func benchCommand(f *pflag.FlagSet) cli.RunFunc {
	var b load.Config
	c := new(call)
	c.bindFlags(f)
	f.StringVar(&b.Workload, "workload", "pair", "`name` of the workload: "+strings.Join(load.Workloads(), ", "))
	f.IntVar(&b.ClientCount, "clients", 16,
		"`number` of concurrent clients; with 1, measures the leader's node and another node in turn")
	f.DurationVar(&b.Duration, "duration", 10*time.Second, "`time` to measure")
	f.DurationVar(&b.Warmup, "warmup", 2*time.Second, "`time` to run before measuring")
	f.IntSliceVar(&b.ServerPIDs, "server-pids", nil,
		"`ids` of local processes whose CPU time and written bytes to report")
	// Scripts still pass --client. It has no effect, because there is only one HTTP client.
	kind := f.String("client", "net/http", "deprecated")
	f.Lookup("client").Hidden = true
	return c.runnable(func(ctx context.Context) error {
		if *kind != "net/http" && *kind != "lean" {
			return cli.Usagef("--client %q is neither net/http nor lean; --clients sets the number of clients", *kind)
		}
		b.Addrs, b.Credentials, b.IgnoreLeaderHints = c.nodes.addrs, c.nodes.credentials, c.nodes.ignoreLeaderHints
		if err := b.Validate(); err != nil {
			return cli.UsageError{Err: err}
		}
		progress := cli.StartProgress(c.Stderr)
		b.OnPhase = progress.ReportTimed
		reports, err := load.Run(ctx, b)
		progress.Close()
		if err != nil {
			return err
		}
		return c.print(reports, func(out io.Writer) { load.WriteTable(out, reports) })
	})
}
