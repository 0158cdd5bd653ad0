package accesscmd

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"lockd/api"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/clientcmd/clustercmd"
	"lockd/cmd/lockd/clientcmd/connect"
	"lockd/internal/printable"
)

const (
	// tolerantNodes is the size of the smallest cluster that tolerates a failure.
	tolerantNodes = 3
	// votesTimeout limits the wait for a cluster that has just become large enough to tolerate a failure. The third node
	// can be ready before the second one has its votes.
	votesTimeout = 10 * time.Second
)

// ReportNewNode ends lockd init and lockd join: it says how the cluster of the node in dataDir is doing, and what to do
// next. With mayInvite, it invites the nodes that the cluster lacks. It uses the node's admin socket, whatever cluster
// the user's variables name.
func ReportNewNode(ctx context.Context, line *cli.Call, dataDir string, mayInvite bool) error {
	c := &accessCall{DataDir: dataDir}
	return c.Runnable(func(ctx context.Context) error {
		v, err := c.readSettledCluster(ctx)
		if err != nil {
			return err
		}
		missing := tolerantNodes - len(v.Nodes)
		if mayInvite && missing > 0 {
			return c.inviteMissingNodes(ctx, missing)
		}
		out := printable.Writer(c.Stdout)
		fmt.Fprintf(out, "cluster %s: %s\n\n", v.ID, clustercmd.ToleranceText(v))
		clustercmd.WriteNodes(out, v)
		switch {
		case missing > 0:
			fmt.Fprintln(c.Stderr, "\nnext, let a third machine join")
		case v.ToleratedFailures() <= 0 || !areAllUp(v):
			fmt.Fprintln(c.Stderr, "\nnext, find out with \"lockd cluster status\" what the cluster lacks; "+
				"if this node replaces a dead one, continue with \"Replace a node\" in the manual")
		case len(v.Nodes) > tolerantNodes:
			fmt.Fprintln(c.Stderr, "\nnext, add this node's REST address to Prometheus, "+
				"and see \"Update the clients\" in the manual")
		default:
			fmt.Fprintln(c.Stderr, "\nnext, give each program an access token: "+
				"lockd access token NAME lock:NAMESPACE/LOCK --save DIRECTORY")
		}
		return nil
	})(ctx, line)
}

func areAllUp(v *api.Cluster) bool {
	return !slices.ContainsFunc(v.Nodes, func(n api.Node) bool { return !n.Up })
}

// readSettledCluster returns the cluster, once it tolerates a failure or cannot be expected to.
func (c *accessCall) readSettledCluster(ctx context.Context) (*api.Cluster, error) {
	deadline := time.Now().Add(votesTimeout)
	for {
		var v api.Cluster
		if err := c.Read(ctx, "/v1/cluster", &v); err != nil {
			return nil, err
		}
		if len(v.Nodes) < tolerantNodes || !areAllUp(&v) || v.ToleratedFailures() > 0 || time.Now().After(deadline) {
			return &v, nil
		}
		select {
		case <-time.After(votesTimeout / 50):
		case <-ctx.Done():
			return nil, connect.ErrCallStopped
		}
	}
}

// inviteMissingNodes prints the command with which machines join. If an invitation is still valid, it makes no other,
// because each one is a way into the cluster.
func (c *accessCall) inviteMissingNodes(ctx context.Context, missing int) error {
	machines := cli.CountedNoun(uint64(missing), "more machine", "more machines")
	var policy api.AccessPolicy
	if err := c.Read(ctx, "/v1/access", &policy); err != nil {
		return err
	}
	if len(policy.Invitations) > 0 {
		fmt.Fprintf(c.Stderr, "the cluster is ready; to tolerate a failure, it needs %s\n"+
			"the invitation %s is still valid; if you have lost it, this prints another one:\n"+
			"lockd access invite --uses %d '*'\n", machines, policy.Invitations[0].ID, missing)
		return nil
	}
	var invitation api.Invitation
	body := &api.InvitationRequest{Node: "*", Uses: missing, TTL: time.Hour.String()}
	if _, err := c.Ask(ctx, changeAccess(http.MethodPost, "invitations", body), &invitation); err != nil {
		return err
	}
	fmt.Fprintf(c.Stderr, "the cluster is ready; to tolerate a failure, run this as root on %s within an hour:\n",
		machines)
	_, err := fmt.Fprintln(printable.Writer(c.Stdout), joinCommand(&invitation))
	return err
}
