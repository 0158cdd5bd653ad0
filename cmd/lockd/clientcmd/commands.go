// Package clientcmd has the commands that are clients of the REST API: they take locks, and show and
// change a running cluster. Everything that they do, other programs can do with the same requests.
//
// The commands for locks, leases and jobs are here, in files that begin with their names. Packages clustercmd and
// accesscmd have lockd cluster and lockd access, and package connect has what all of them share.
//
// The commands print tables for people, or with --output json the answers of the nodes. They run
// on the goroutine of their caller.
package clientcmd

import (
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/clientcmd/accesscmd"
	"lockd/cmd/lockd/clientcmd/clustercmd"
	"lockd/cmd/lockd/clientcmd/connect"
)

// Commands returns all commands.
func Commands() []*cobra.Command {
	run := cli.NewCommand("run [flags] NAME... -- COMMAND [ARG...]", "hold a lock while a command runs",
		cobra.ArbitraryArgs, runCommand)
	run.SetFlagErrorFunc(explainRunFlagError)
	run.Annotations = map[string]string{cli.UsageStatus: strconv.Itoa(exitRunFailed), cli.KeepsProcess: "true"}
	run.Long = runHelp()
	acquire := cli.NewCommand("acquire --ttl TIME [flags] NAME [NAME...]",
		"acquire a lock and print its lease, for scripts", cobra.MinimumNArgs(1), acquireCommand)
	acquire.Long = acquireHelp
	take := cli.NewCommand("take NAME --reason TEXT [--now]", "take a lock away from its holders",
		cobra.ExactArgs(1), takeCommand)
	take.Long = takeHelp
	history := cli.NewCommand("history [flags] NAME", "show who held a lock, and how their work ended",
		cobra.ExactArgs(1), historyCommand)
	history.Long = historyHelp
	clearRank := cli.NewCommand("clear-rank NAME --reason TEXT", "make a lock forget its greatest --rank",
		cobra.ExactArgs(1), clearRankCommand)
	clearRank.Long = clearRankHelp
	bench := cli.NewCommand("bench [flags]", "benchmark a running cluster", cli.NoArgs, benchCommand)
	bench.Long = benchHelp
	return []*cobra.Command{
		run,
		newHoldCommand(),
		acquire,
		cli.NewCommand("keepalive [flags]", "renew the lease in LOCKD_LEASE", noLeaseArgs, keepaliveCommand),
		cli.NewCommand("release [flags]", "release the lease in LOCKD_LEASE and its locks",
			noLeaseArgs, releaseCommand),
		cli.NewCommand("locks [flags] [NAMESPACE[/PREFIX]]", "list locks and their holders",
			cobra.MaximumNArgs(1), locksCommand),
		cli.NewCommand("status [flags] [NAME]", "show the longest waits and deadlocks, or one lock and its queue",
			cobra.MaximumNArgs(1), statusCommand),
		history,
		jobsCommand(),
		take,
		clearRank,
		leasesCommand(),
		cli.NewCommand("watch [flags] NAMESPACE[/PREFIX]", "stream the lock events of a namespace",
			cobra.ExactArgs(1), watchCommand),
		uiCommand(),
		bench,
		clustercmd.Command(),
		accesscmd.Command(),
	}
}

// noLeaseArgs refuses a lock or a lease as an argument. It does not quote it, because a lease is a secret.
func noLeaseArgs(_ *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	return cli.Usagef("takes no argument: put the lease that lockd acquire has printed in %s", leaseVariable)
}

// lockVariables are set for the command of lockd run, and by scripts that use lockd acquire.
var lockVariables = []string{
	"LOCKD_TOKEN", "LOCKD_FENCING_TOKEN", "LOCKD_LOCK", leaseVariable, slotVariable, resourceVariable,
}

// IsVariable reports whether only these commands use an environment variable, so that it is no setting of a node.
func IsVariable(name string) bool {
	return slices.Contains(lockVariables, name) || connect.IsVariable(name)
}

// call is a command for locks, leases or jobs.
type call struct{ connect.Command }
