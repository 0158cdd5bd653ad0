package clientcmd

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"lockd/cmd/lockd/cli"
)

// clusterCall is a call of lockd cluster. Each verb accepts some of the flags.
type clusterCall struct {
	call
	dryRun bool
	force  bool
	undo   bool
	wait   bool
	// Of a reset:
	lostNodes       []string
	closedFor       time.Duration
	acceptsDataLoss bool
}

// clusterCommand is lockd cluster: it shows or changes a running cluster.
func clusterCommand() *cobra.Command {
	c := new(clusterCall)
	cmd := c.verb("cluster", "show a running cluster, and change it", noArgsOrHelp, c.showStatus)
	cmd.Long = "Show a running cluster, and change it. A change is queued, and waited for unless --wait=false; ending the wait (ctrl-C) does not end the change."
	c.bindFlags(cmd.PersistentFlags())
	remove := c.change("remove NODE", "move all replicas off a node and remove it from the cluster", cobra.ExactArgs(1), c.removeNode)
	remove.Flags().BoolVar(&c.force, "force", false, "even if too few nodes remain for the replicas of a group, or a group would lose its quorum")
	drain := c.change("drain NODE", "move all replicas off a node, which stays a member of the cluster", cobra.ExactArgs(1), c.drainNode)
	drain.Flags().BoolVar(&c.undo, "undo", false, "cancel an earlier drain, so that the node gets replicas again")
	reset := c.verb("reset GROUP", "replace a data group that has lost its majority for good by an empty one", cobra.ExactArgs(1), c.withGroup(c.resetGroup))
	reset.Flags().BoolVar(&c.wait, "wait", true, "wait until the change is done; --wait=false prints its id at once")
	reset.Flags().StringSliceVar(&c.lostNodes, "lost", nil, "the `nodes` that never run again, as n2,n3")
	reset.Flags().DurationVar(&c.closedFor, "closed-for", 0, "the `time` until the namespaces are served again (default: the longest TTL in use)")
	reset.Flags().BoolVar(&c.acceptsDataLoss, "accept-data-loss", false, "all locks and leases of the group are lost")
	groups := c.verb("groups", "show the groups", noArgsOrHelp, c.showGroups)
	groups.AddCommand(
		c.change("add NUMBER", "add data groups, which get their share of the namespaces", cobra.ExactArgs(1), c.addGroups),
		c.change("remove GROUP", "move the namespaces of a data group to the others and remove it", cobra.ExactArgs(1), c.withGroup(c.removeGroup)),
		reset)
	cmd.AddCommand(
		c.verb("status", "show nodes, groups and moves (also the default)", cli.NoArgs, c.showStatus),
		c.verb("add [NODE]", "print the command that starts a new node of this cluster", cobra.MaximumNArgs(1), c.explainAdd),
		remove, drain,
		c.change("weight NODE NUMBER", "give a node more replicas than others, or fewer; each begins with 1", cobra.ExactArgs(2), c.setWeight),
		c.change("replicas NUMBER", "change how many replicas each group has", cobra.ExactArgs(1), c.setReplicas),
		groups,
		c.verb("leader GROUP NODE", "make a node the leader of a group; the system group is 0", cobra.ExactArgs(2), c.withGroup(c.transferLeadership)),
		c.verb("moves", "show the moves of namespaces under way", cli.NoArgs, c.showMoves),
		c.verb("backup FILE", "write all locks and leases into an archive, for lockd restore", cobra.ExactArgs(1), c.downloadBackup),
		c.verb("changes [CHANGE]", "show the changes queued, running and ended, or one", cobra.MaximumNArgs(1), c.showChanges),
		c.verb("wait CHANGE", "wait until a change is done", cobra.ExactArgs(1), c.waitForChange),
		c.verb("cancel CHANGE", "cancel a change, where that is safe", cobra.ExactArgs(1), c.cancelChange))
	return cmd
}

// change returns a verb that changes the cluster.
func (c *clusterCall) change(usage, summary string, args cobra.PositionalArgs, run func(context.Context) error) *cobra.Command {
	cmd := c.verb(usage, summary, args, run)
	cmd.Flags().BoolVar(&c.dryRun, "dry-run", false, "show which namespaces and replicas would move, and change nothing")
	cmd.Flags().BoolVar(&c.wait, "wait", true, "wait until the change is done; --wait=false prints its id at once")
	return cmd
}
