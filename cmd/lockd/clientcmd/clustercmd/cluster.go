// Package clustercmd is lockd cluster, which shows a running cluster, changes its nodes and groups, and backs it up.
package clustercmd

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/clientcmd/connect"
)

// clusterCall is a call of lockd cluster. Each verb accepts some of the flags.
type clusterCall struct {
	connect.Command
	dryRun bool
	force  bool
	undo   bool
	wait   bool
	// Of a reset:
	lostNodes       []string
	closedFor       time.Duration
	acceptsDataLoss bool
}

const waitUsage = "wait for the change to finish; --wait=false prints its id and returns immediately"

// Command is lockd cluster: it shows or changes a running cluster.
func Command() *cobra.Command {
	c := new(clusterCall)
	cmd := c.Verb("cluster", "inspect and change a running cluster", cli.NoArgsOrHelp, c.showStatus)
	cmd.Long = clusterHelp
	c.BindFlags(cmd.PersistentFlags())
	remove := c.change("remove NODE", "move all replicas off a node and remove it from the cluster",
		cobra.ExactArgs(1), c.removeNode)
	remove.Flags().BoolVar(&c.force, "force", false,
		"remove the node even if too few nodes remain for a group's replicas, or a group would lose its quorum")
	drain := c.change("drain NODE", "move all Raft leaders and replicas off a node, but keep it in the cluster",
		cobra.ExactArgs(1), c.drainNode)
	drain.Flags().BoolVar(&c.undo, "undo", false, "cancel an earlier drain, so that the node gets replicas again")
	reset := c.Verb("reset GROUP", "replace a data group that has permanently lost its majority with an empty one",
		cobra.ExactArgs(1), c.withGroup(c.resetGroup))
	reset.Flags().BoolVar(&c.wait, "wait", true, waitUsage)
	reset.Flags().StringSliceVar(&c.lostNodes, "lost", nil, "`nodes` that will never run again, such as n2,n3")
	reset.Flags().DurationVar(&c.closedFor, "closed-for", 0,
		"`time` for which the new group grants no locks, so that former holders can stop first (default: "+
			"the longest TTL or --hold that any client has ever used)")
	cli.RefuseZero(reset.Flags(), "closed-for", "give at least 1s, or leave the flag out for the longest TTL ever used")
	reset.Flags().BoolVar(&c.acceptsDataLoss, "accept-data-loss", false,
		"confirm that all of the group's locks and leases will be lost")
	groups := c.Verb("groups", "list the Raft groups", cli.NoArgsOrHelp, c.showGroups)
	addGroups := c.change("add NUMBER", "add data groups and move a share of the namespaces to them",
		cobra.ExactArgs(1), c.addGroups)
	removeGroup := c.change("remove GROUP", "move a data group's namespaces to the other groups and remove it",
		cobra.ExactArgs(1), c.withGroup(c.removeGroup))
	for _, change := range []*cobra.Command{addGroups, removeGroup} {
		change.Flags().BoolVar(&c.force, "force", false,
			"move namespaces even if they are so large that holders can lose their locks")
	}
	groups.AddCommand(addGroups, removeGroup, reset)
	cmd.AddCommand(
		c.Verb("status", "show nodes, groups and moves (the default)", cli.NoArgs, c.showStatus),
		c.Verb("add [NODE]", "print the command that starts a new node for this cluster",
			cobra.MaximumNArgs(1), c.explainAdd),
		remove, drain,
		c.change("weight NODE NUMBER", "set a node's relative share of the replicas; the initial weight is 1",
			cobra.ExactArgs(2), c.setWeight),
		c.change("replicas NUMBER", "set the number of replicas per group", cobra.ExactArgs(1), c.setReplicas),
		groups,
		c.Verb("leader GROUP NODE",
			"make a node a group's Raft leader, which may move on after two minutes; the system group is 0",
			cobra.ExactArgs(2), c.withGroup(c.transferLeadership)),
		c.Verb("moves", "list the namespace moves in progress", cli.NoArgs, c.showMoves),
		c.Verb("backup FILE", "save all locks and leases to an archive for lockd restore; give - for standard output",
			cobra.ExactArgs(1), c.downloadBackup),
		c.Verb("changes [CHANGE]", "list queued, running and finished changes, or show one",
			cobra.MaximumNArgs(1), c.showChanges),
		c.Verb("wait CHANGE", "wait for a change to finish", cobra.ExactArgs(1), c.waitForChange),
		c.Verb("cancel CHANGE", "cancel a change, if that is safe", cobra.ExactArgs(1), c.cancelChange))
	return cmd
}

// change returns a verb that changes the cluster.
func (c *clusterCall) change(usage, summary string, args cobra.PositionalArgs, run func(context.Context) error) *cobra.Command {
	cmd := c.Verb(usage, summary, args, func(ctx context.Context) error {
		if c.dryRun {
			c.WarnUnused("--dry-run starts no change", "wait")
		}
		return run(ctx)
	})
	cmd.Flags().BoolVar(&c.dryRun, "dry-run", false, "only show which namespaces and replicas would move")
	cmd.Flags().BoolVar(&c.wait, "wait", true, waitUsage)
	return cmd
}

const clusterHelp = `Inspect and change a running cluster. The locks are spread over several Raft groups. Each group has
a copy of its data, called a replica, on several nodes. Group 0 is the system group, which stores
the cluster's membership. The others are data groups, which store the locks.

A command such as drain or remove puts a change into the cluster's queue, and waits until the change
has finished. To return immediately, add --wait=false. Ctrl-C ends only the wait, and the change
continues. To stop the change, use lockd cluster cancel.`
