package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"time"

	"lockd/api"
	"lockd/cmd/lockd/cli"
)

// maxUnconfirmedClosure is the longest time for which a reset closes a group without a prompt at a terminal.
const maxUnconfirmedClosure = 10 * time.Minute

// resetGroup replaces a group that has lost its majority. It prints the consequences before
// and after, because lockd cannot check that a lost node never runs again.
func (c *clusterCall) resetGroup(ctx context.Context, group uint64) error {
	lost := strings.Join(c.lostNodes, ", ")
	warning := fmt.Sprintf("Switch %s off for good: a majority that is only cut off goes on granting locks, "+
		"and so will the new group.", lost)
	warning += " A reset also forgets the group's jobs: each is monitored again only after its next run."
	warning += " It loses the long leases whose home is the group, and those that have, or recently had, " +
		"a lock in the group: acquire those locks again."
	switch {
	case len(c.lostNodes) == 0:
		return cli.Usagef("--lost: name the nodes that never run again")
	case !c.acceptsDataLoss:
		return cli.Usagef("all locks and leases of group %d will be lost. %s "+
			"Then repeat the command with --accept-data-loss", group, warning)
	}
	fmt.Fprintln(c.Stderr, warning)
	if err := c.confirmClosure(ctx, group); err != nil {
		return err
	}
	body := map[string]any{"lost": c.lostNodes, "accept_data_loss": true}
	if c.closedFor != 0 {
		body["closed_for"] = c.closedFor.String()
	}
	path := "/v1/cluster/groups/" + cli.FormatNumber(group) + "/reset"
	if err := c.submitChange(ctx, http.MethodPost, path, body); err != nil {
		return err
	}
	fmt.Fprintf(c.Stderr, "The cluster removes %s next: lockd cluster changes. They must stay switched off.\n", lost)
	return nil
}

// confirmClosure announces for how long the reset will close the group, because nothing shortens that time afterwards.
func (c *clusterCall) confirmClosure(ctx context.Context, group uint64) error {
	closedFor, description := c.plannedClosure(ctx)
	fmt.Fprintf(c.Stderr, "The namespaces of group %d will be closed for %s.\n", group, description)
	// A script that captures the output may still have the terminal as its input, and nobody would see the prompt.
	isInteractive := cli.IsTerminal(os.Stdin) && cli.IsTerminal(c.Stderr)
	if closedFor <= maxUnconfirmedClosure || !isInteractive {
		return nil
	}
	fmt.Fprint(c.Stderr, "That cannot be shortened later. Type yes to reset the group: ")
	if err := cli.ReadYes(ctx, c.Stderr); err != nil {
		return fmt.Errorf("the group was not reset: %w", err)
	}
	return nil
}

// plannedClosure returns the time for which the reset will close the group, or its upper limit if it is unknown.
// A failed read must not prevent a recovery, so it only shows in the description.
func (c *clusterCall) plannedClosure(ctx context.Context) (closedFor time.Duration, description string) {
	if c.closedFor != 0 {
		return c.closedFor, c.closedFor.String()
	}
	const source = "the longest TTL ever used, rounded up; --closed-for sets another time"
	var cluster api.Cluster
	err := c.Read(ctx, "/v1/cluster", &cluster)
	if err == nil && cluster.TTLBoundMillis == 0 {
		err = errors.New("the node does not report it")
	}
	if err != nil {
		return api.MaxOrdinaryTTL, fmt.Sprintf("up to %v: %s (the exact time is unknown: %s)",
			api.MaxOrdinaryTTL, source, cli.SanitizeText(err.Error()))
	}
	closedFor = time.Duration(cluster.TTLBoundMillis) * time.Millisecond
	return closedFor, fmt.Sprintf("%v: %s", closedFor, source)
}
