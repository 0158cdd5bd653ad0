package clustercmd

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/clientcmd/connect"
)

func (c *clusterCall) removeNode(ctx context.Context) error {
	if c.DataDir != "" && c.wait && !c.dryRun { // the admin socket vanishes with its node
		var cluster api.Cluster
		if err := c.Read(ctx, "/v1/cluster", &cluster); err != nil {
			return err
		}
		if cluster.Node == c.Args[0] {
			return fmt.Errorf("%s cannot report on its own removal: run this on another node, or add --wait=false",
				cli.SanitizeText(cluster.Node))
		}
	}
	return c.submitChange(ctx, http.MethodDelete, nodeURLPath(c.Args[0]), nil)
}

func (c *clusterCall) drainNode(ctx context.Context) error {
	path := nodeURLPath(c.Args[0]) + "/drain"
	switch {
	case c.undo:
		return c.submitChange(ctx, http.MethodDelete, path, nil)
	case c.dryRun && c.Output != "json":
		return c.showDrainPlan(ctx, c.Args[0], path)
	}
	return c.submitChange(ctx, http.MethodPost, path, nil)
}

// showDrainPlan prints the plan of a drain, and what would stay on the node: a plan lists only what moves.
func (c *clusterCall) showDrainPlan(ctx context.Context, node, path string) error {
	var plan api.Plan
	if _, err := c.Ask(ctx, client.Request{Method: http.MethodPost, Path: c.withChangeQuery(path)}, &plan); err != nil {
		return err
	}
	var cluster api.Cluster
	if err := c.Read(ctx, "/v1/cluster", &cluster); err != nil {
		return err
	}
	writePlan(c.Stdout, &plan)
	kept := 0
	for _, g := range cluster.Groups {
		hasReplica := slices.Contains(g.Replicas, node) || slices.Contains(g.Learners, node)
		moves := slices.Contains(plan.Replicas, api.PlannedReplica{Group: g.ID, Node: node, Action: api.RemoveReplica})
		if g.ID != 0 && hasReplica && !moves {
			kept++
		}
	}
	if kept > 0 {
		fmt.Fprintf(c.Stdout, "\n%d of the data groups on %s would stay, because no other node can take them\n",
			kept, cli.SanitizeText(node))
	}
	return nil
}

func nodeURLPath(name string) string { return "/v1/cluster/nodes/" + url.PathEscape(name) }

func (c *clusterCall) setWeight(ctx context.Context) error {
	return c.submitNumber(ctx, http.MethodPut, nodeURLPath(c.Args[0])+"/weight", "weight", c.Args[1])
}

func (c *clusterCall) setReplicas(ctx context.Context) error {
	return c.submitNumber(ctx, http.MethodPut, "/v1/cluster/replicas", "replicas", c.Args[0])
}

func (c *clusterCall) addGroups(ctx context.Context) error {
	return c.submitNumber(ctx, http.MethodPost, "/v1/cluster/groups", "add", c.Args[0])
}

// submitNumber requests a change whose body has one number.
func (c *clusterCall) submitNumber(ctx context.Context, method, path, member, text string) error {
	number, err := strconv.ParseUint(text, 10, 32)
	if err != nil || number == 0 {
		return cli.Usagef("%q is not a number above 0", text)
	}
	return c.submitChange(ctx, method, path, map[string]uint64{member: number})
}

func (c *clusterCall) removeGroup(ctx context.Context, group uint64) error {
	return c.submitChange(ctx, http.MethodDelete, "/v1/cluster/groups/"+cli.FormatNumber(group), nil)
}

// withGroup returns a verb whose first argument is the number of a group.
func (c *clusterCall) withGroup(run func(ctx context.Context, group uint64) error) func(context.Context) error {
	return func(ctx context.Context) error {
		group, err := strconv.ParseUint(c.Args[0], 10, 53)
		if err != nil {
			return cli.Usagef("%q is not the number of a group; lockd cluster groups shows them", c.Args[0])
		}
		return run(ctx, group)
	}
}

func (c *clusterCall) transferLeadership(ctx context.Context, group uint64) error {
	node := c.Args[1]
	path := "/v1/cluster/groups/" + cli.FormatNumber(group) + "/leader"
	r := client.Request{Method: http.MethodPost, Path: path, Body: map[string]string{"node": node}}
	return c.Show(ctx, r, func(out io.Writer, _ *api.GroupLeader) { fmt.Fprintf(out, "%s leads group %d\n", node, group) })
}

// withChangeQuery adds --dry-run and --force to the path of a change.
func (c *clusterCall) withChangeQuery(path string) string {
	query := url.Values{}
	for name, isSet := range map[string]bool{"dry_run": c.dryRun, "force": c.force} {
		if isSet {
			query.Set(name, "true")
		}
	}
	if encoded := query.Encode(); encoded != "" {
		path += "?" + encoded
	}
	return path
}

// submitChange requests a change and waits until it ends. With --dry-run it only prints
// the plan.
func (c *clusterCall) submitChange(ctx context.Context, method, path string, body any) error {
	r := client.Request{Method: method, Path: c.withChangeQuery(path), Body: body}
	var others []connect.Address
	if !c.dryRun {
		r.IdempotencyKey = rand.Text()
		if c.wait {
			others = c.OtherNodes(ctx)
		}
	}
	var response struct {
		api.Plan           // of a dry run
		api.ChangeAccepted // else
	}
	answer, err := c.Ask(ctx, r, &response)
	switch {
	case err != nil:
		return err
	case c.dryRun:
		return c.Print(answer, func(out io.Writer) { writePlan(out, &response.Plan) })
	case !c.wait:
		return c.Print(answer, func(out io.Writer) { fmt.Fprintf(out, "change %s\n", cli.SanitizeText(response.ID)) })
	}
	return c.followChange(ctx, response.ID, others)
}

func (c *clusterCall) waitForChange(ctx context.Context) error {
	return c.followChange(ctx, c.Args[0], c.OtherNodes(ctx))
}

const (
	changePollInterval = 200 * time.Millisecond
	// maxChangeLostTime is the time after which the command gives up if no node shows the
	// change. Restarts and elections take less.
	maxChangeLostTime = 30 * time.Second
)

// followChange shows the progress of a change until it ends. If the command fails or is
// interrupted, the change continues, and the error says so.
func (c *clusterCall) followChange(ctx context.Context, id string, others []connect.Address) error {
	c.AddNodes(others...)
	show := &changeProgress{output: c.Stderr, isTerminal: cli.IsANSITerminal(c.Stderr)}
	v, answer, err := c.pollChange(ctx, id, show)
	show.clearLine()
	hint := fmt.Sprintf("\"lockd cluster wait %[1]s\" waits for it again, \"lockd cluster cancel %[1]s\" cancels it", cli.SanitizeText(id))
	switch {
	case err != nil && ctx.Err() != nil:
		return fmt.Errorf("change %s continues; %s", cli.SanitizeText(id), hint)
	case err != nil && !connect.IsRetryable(err):
		return err
	case err != nil:
		return fmt.Errorf("cannot follow change %s, which may still be running: %w\n%s", cli.SanitizeText(id), err, hint)
	}
	err = c.Print(answer, func(out io.Writer) {
		if v.State == api.ChangeDone {
			fmt.Fprintf(out, "%s: done%s\n", changeTitle(v), outcomeSuffix(changeDuration(v), v.Detail))
		}
	})
	if err == nil && v.State != api.ChangeDone {
		err = fmt.Errorf("%s: %s%s (change %s)", changeTitle(v), cli.SanitizeText(string(v.State)), outcomeSuffix(changeDuration(v), v.Detail), cli.SanitizeText(id))
	}
	return err
}

func outcomeSuffix(took, detail string) string {
	text := ""
	if took != "" {
		text = " after " + took
	}
	if detail = cli.SanitizeText(detail); detail != "" {
		text += ": " + detail
	}
	return text
}

func (c *clusterCall) pollChange(ctx context.Context, id string, show *changeProgress) (*api.Change, json.RawMessage, error) {
	seen := time.Now()
	for {
		var v api.Change
		answer, err := c.Ask(ctx, client.Request{Path: changeURLPath(id)}, &v)
		switch {
		case err == nil:
			seen = time.Now()
			if v.State.Ended() {
				return &v, answer, nil
			}
			show.showChange(&v)
		case ctx.Err() != nil, !connect.IsRetryable(err), time.Since(seen) > maxChangeLostTime:
			return nil, nil, err
		}
		select {
		case <-time.After(changePollInterval):
		case <-ctx.Done():
			return nil, nil, ctx.Err()
		}
	}
}

func (c *clusterCall) cancelChange(ctx context.Context) error {
	return c.Show(ctx, client.Request{Method: http.MethodDelete, Path: changeURLPath(c.Args[0])}, func(out io.Writer, v *api.Change) {
		if v.State == api.ChangeCancelled {
			fmt.Fprintf(out, "%s: cancelled\n", changeTitle(v))
			return
		}
		fmt.Fprintf(out, "%s: will be cancelled, %s now%s\n", changeTitle(v), cli.SanitizeText(string(v.State)), outcomeSuffix("", v.Detail))
	})
}

func writePlan(out io.Writer, p *api.Plan) {
	if len(p.Moves)+len(p.Replicas)+len(p.Leaders) == 0 {
		fmt.Fprintln(out, "nothing would move")
		return
	}
	fmt.Fprintf(out, "%d of %s would move\n", p.Namespaces.Moved, cli.CountedNoun(p.Namespaces.Total, "namespace", "namespaces"))
	var moves, replicas, leaders [][]string
	for _, m := range p.Moves {
		row := []string{cli.FormatNumber(m.From), cli.FormatNumber(m.To), cli.FormatNumber(m.Namespaces)}
		moves = append(moves, row)
	}
	cli.WriteSection(out, "FROM TO NAMESPACES", moves)
	for _, r := range p.Replicas {
		replicas = append(replicas, []string{cli.FormatNumber(r.Group), string(r.Action), r.Node})
	}
	cli.WriteSection(out, "GROUP REPLICA NODE", replicas)
	for _, l := range p.Leaders {
		leaders = append(leaders, []string{cli.FormatNumber(l.Group), l.From, l.To})
	}
	cli.WriteSection(out, "GROUP LEADER NEXT", leaders)
	writeLargeNamespaces(out, p.LargeNamespaces)
}

func writeLargeNamespaces(out io.Writer, large []api.LargeNamespace) {
	if len(large) == 0 {
		return
	}
	var rows [][]string
	for _, n := range large {
		name, size := cmp.Or(n.Namespace, "(hidden)"), "-"
		if n.Bytes > 0 {
			size = formatSize(n.Bytes)
		}
		rows = append(rows, []string{name, cli.FormatNumber(n.Group), cli.FormatNumber(n.Records), size})
	}
	cli.WriteSection(out, "LARGE-NAMESPACE GROUP LOCKS+LEASES SIZE", rows)
	fmt.Fprintln(out, "\nThe change needs --force: holders in these namespaces can lose their locks during the move.")
}
