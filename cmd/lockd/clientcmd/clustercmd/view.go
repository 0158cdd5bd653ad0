package clustercmd

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/internal/nodetrouble"
)

// progressText returns a text such as "3 of 8 replicas", or "" if the total is unknown.
func progressText(p api.Progress) string {
	if p.Total == 0 {
		return ""
	}
	return fmt.Sprintf("%d of %d %s", p.Done, p.Total, p.Unit)
}

func changeTitle(c *api.Change) string { return cli.SanitizeText(c.Title()) }

// changeDuration returns the time from start to end of a change, or "" if it has not
// ended.
func changeDuration(c *api.Change) string {
	if c.StartedAt.IsZero() || c.FinishedAt.IsZero() {
		return ""
	}
	return c.FinishedAt.Sub(c.StartedAt.Time).Round(100 * time.Millisecond).String()
}

func yesNo(b bool) string {
	if b {
		return "yes"
	}
	return "NO"
}

func (c *clusterCall) showStatus(ctx context.Context) error {
	return c.Show(ctx, client.Request{Path: "/v1/cluster"}, writeStatus)
}

func writeStatus(out io.Writer, v *api.Cluster) {
	fmt.Fprintf(out, "cluster %s, data format %d, as seen by %s\n%s\n", v.ID, v.Format, v.Node, ToleranceText(v))
	if text := zoneToleranceText(v); text != "" {
		fmt.Fprintln(out, cli.SanitizeText(text))
	}
	fmt.Fprintln(out)
	WriteClosures(out, v.Closures)
	if !v.CreateUntil.IsZero() {
		fmt.Fprintf(out, "MAY CREATE until %s: if the nodes lose their data before then, they create a second cluster\n"+
			"  to end that sooner, remove the setting create-until from all nodes\n\n",
			v.CreateUntil.UTC().Format("2006-01-02 15:04:05 UTC"))
	}
	if v.Insecure {
		fmt.Fprintf(out, "INSECURE: %s serves clients without encryption, or lets anyone acquire every lock\n"+
			"  to encrypt, see --secure in lockd serve --help\n"+
			"  to end the anonymous access that lockd access enable leaves, run: lockd access allow anyone\n\n", v.Node)
	}
	for _, n := range v.Nodes {
		if n.DiskStalled {
			fmt.Fprintf(out, "DISK STALLED: %s waits for its disk, and counts as down\n\n", n.Name)
		}
	}
	for _, t := range nodetrouble.List(v) {
		fmt.Fprintf(out, "%s: %s\n\n", strings.ToUpper(t.Label), cli.SanitizeText(t.Sentence))
	}
	WriteTroubles(out, v.Tables)
	WriteNodes(out, v)
	fmt.Fprintln(out)
	writeSilentNodes(out, v.Nodes)
	writeGroups(out, v.Groups)
	if len(v.Moves) > 0 {
		fmt.Fprintln(out)
		writeMoves(out, v.Moves)
	}
	writeCapacity(out, v)
}

// WriteClosures writes a paragraph for each closure after a restore or a reset.
func WriteClosures(out io.Writer, closures []api.Closure) {
	for _, closure := range closures {
		fmt.Fprintf(out, "CLOSED for %s: %s\n\n", cli.FormatMillis(closure.ClosedForMillis), closure.Summary())
	}
}

// ToleranceText says how many more nodes may fail.
func ToleranceText(v *api.Cluster) string {
	switch n := v.ToleratedFailures(); {
	case n < 0:
		return "A GROUP HAS LOST ITS MAJORITY"
	case n == 0 && len(v.Nodes) < 3:
		return "tolerates no failure of a node: it takes three nodes for that"
	case n == 0:
		return "TOLERATES NO FURTHER FAILURE of a node"
	default:
		return "tolerates the failure of " + cli.CountedNoun(uint64(n), "node", "nodes")
	}
}

// zoneToleranceText says whether any one zone may fail, or names those that must not. It returns "" without zones, and
// if a group has stopped already. Scripts wait for a line that begins as ToleranceText does, so this one must not.
func zoneToleranceText(v *api.Cluster) string {
	t := v.ZoneTolerance()
	if len(t.Zones) == 0 || v.ToleratedFailures() < 0 {
		return ""
	}
	text, conjunction := "any one zone may fail", "but"
	if len(t.Critical) > 0 {
		text, conjunction = criticalZonesText(t), "and"
	}
	if len(t.NodesWithoutZone) > 0 {
		text += ", " + conjunction + " no zone is known for " + strings.Join(t.NodesWithoutZone, ", ")
	}
	return text
}

func criticalZonesText(t api.ZoneTolerance) string {
	noun := "zones "
	if len(t.Critical) == 1 {
		noun = "zone "
	}
	text := noun + strings.Join(t.Critical, ", ") + " must not fail"
	if t.HasEnoughZones() {
		return "ZONE AT RISK: " + text
	}
	return text + ": it takes three zones to survive the loss of any one"
}

// writeSilentNodes says what becomes of failed nodes, and of those that only the system group's leader cannot reach.
func writeSilentNodes(out io.Writer, nodes []api.Node) {
	for _, n := range nodes {
		if !n.SilentSince.IsZero() {
			fmt.Fprintf(out, "SILENT: %s, since %s UTC or earlier\n  next: %s\n\n",
				n.Name, n.SilentSince.UTC().Format(time.DateTime), cli.SanitizeText(cmp.Or(n.NextStep, "not known")))
		} else if !n.Up || n.DiskStalled {
			fmt.Fprintf(out, "SILENT: %s; since when, and what comes next, is not known\n\n", n.Name)
		}
	}
}

// WriteNodes writes the table of the nodes.
func WriteNodes(out io.Writer, v *api.Cluster) {
	leads, has := map[string]uint64{}, map[string]uint64{}
	for _, g := range v.Groups {
		leads[g.Leader]++
		for _, node := range g.Replicas {
			has[node]++
		}
	}
	headings := "NODE UP STATE ROLE REPLICAS LEADS VERSION REST PEER"
	hasZones := slices.ContainsFunc(v.Nodes, func(n api.Node) bool { return n.Zone != "" })
	if hasZones {
		headings += " ZONE" // last, because scripts count the columns
	}
	var rows [][]string
	for _, n := range v.Nodes {
		up := yesNo(n.Up)
		if n.DiskStalled {
			up = "STALLED"
		}
		row := []string{
			n.Name, up, string(n.State), n.Role, cli.FormatNumber(has[n.Name]), cli.FormatNumber(leads[n.Name]),
			n.Version, n.Listen, n.PeerListen,
		}
		if hasZones {
			row = append(row, n.Zone)
		}
		rows = append(rows, row)
	}
	cli.WriteTable(out, headings, rows)
}

func writeGroups(out io.Writer, groups []api.Group) {
	var rows [][]string
	for _, g := range groups {
		id, namespaces := cli.FormatNumber(g.ID), strconv.Itoa(g.Namespaces)
		if g.ID == 0 {
			id, namespaces = "0 (system)", ""
		}
		rows = append(rows, []string{
			id, cmp.Or(g.Leader, "none known"), strings.Join(g.Replicas, ","), strings.Join(g.Learners, ","),
			namespaces, cli.FormatNumber(g.Applied),
		})
	}
	cli.WriteTable(out, "GROUP LEADER REPLICAS LEARNERS NAMESPACES APPLIED", rows)
}

func (c *clusterCall) showGroups(ctx context.Context) error {
	var v api.Cluster
	answer, err := c.Ask(ctx, client.Request{Path: "/v1/cluster"}, &v)
	if err != nil {
		return err
	}
	var parts map[string]json.RawMessage
	if err := json.Unmarshal(answer, &parts); err != nil {
		return err
	}
	return c.Print(map[string]json.RawMessage{"groups": parts["groups"]}, func(out io.Writer) { writeGroups(out, v.Groups) })
}

func (c *clusterCall) showMoves(ctx context.Context) error {
	return c.Show(ctx, client.Request{Path: "/v1/cluster/moves"}, func(out io.Writer, v *api.MoveList) {
		if len(v.Moves) == 0 {
			fmt.Fprintln(out, "nothing moves")
			return
		}
		writeMoves(out, v.Moves)
	})
}

func writeMoves(out io.Writer, moves []api.Move) {
	var rows [][]string
	for _, m := range moves {
		rows = append(rows, []string{
			cli.FormatNumber(m.Number), cli.FormatNumber(m.From), cli.FormatNumber(m.To), string(m.State),
			strconv.Itoa(m.Ranges), progressText(m.Progress), m.Change,
		})
	}
	cli.WriteTable(out, "MOVE FROM TO STATE RANGES PROGRESS CHANGE", rows)
}

func (c *clusterCall) showChanges(ctx context.Context) error {
	if len(c.Args) == 1 {
		return c.Show(ctx, client.Request{Path: changeURLPath(c.Args[0])}, func(out io.Writer, v *api.Change) {
			writeChanges(out, []api.Change{*v})
		})
	}
	return c.Show(ctx, client.Request{Path: "/v1/cluster/changes"}, func(out io.Writer, v *api.ChangeList) {
		if len(v.Changes) == 0 {
			fmt.Fprintln(out, "no changes are known")
			return
		}
		writeChanges(out, v.Changes)
	})
}

func changeURLPath(id string) string { return "/v1/cluster/changes/" + url.PathEscape(id) }

func writeChanges(out io.Writer, changes []api.Change) {
	var rows [][]string
	for i := range changes {
		c := &changes[i]
		started := ""
		if !c.StartedAt.IsZero() {
			started = c.StartedAt.Local().Format(time.DateTime)
		}
		rows = append(rows, []string{c.ID, changeTitle(c), string(c.State), progressText(c.Progress), started, changeDuration(c), c.Detail})
	}
	cli.WriteTable(out, "CHANGE WHAT STATE PROGRESS STARTED TOOK DETAIL", rows)
}

// explainAdd prints the command that starts a new node of this cluster.
func (c *clusterCall) explainAdd(ctx context.Context) error {
	var v api.Cluster
	if err := c.Read(ctx, "/v1/cluster", &v); err != nil {
		return err
	}
	name := "NAME"
	if len(c.Args) == 1 {
		name = c.Args[0]
		if !api.IsName(name, api.MaxNodeNameBytes) {
			return cli.Usagef("%q is not a name: 1 to 63 of A-Z a-z 0-9 . _ -, beginning with a letter or digit", name)
		}
	}
	var join []string
	for _, n := range v.Nodes {
		if n.Name == name {
			return fmt.Errorf("%s is a node of this cluster already, at %s; "+
				"remove that one first, or choose another name", name, n.PeerListen)
		}
		if n.Up && n.PeerListen != "" {
			join = append(join, n.PeerListen)
		}
	}
	command := fmt.Sprintf("lockd serve --name %s --data-dir DIR --listen HOST:8080 --peer-listen HOST:7080 --join %s", name, strings.Join(join, ","))
	return c.Print(map[string]any{"join": join, "command": command}, func(out io.Writer) {
		fmt.Fprintf(out, "A node joins by itself. Start it where it is to run, with a name, a directory and addresses of its own:\n\n"+
			"  %s\n\nFor a secured cluster, \"lockd access invite\" prints the whole command.\n\"lockd cluster status\" shows it joining, then active; \"lockd cluster changes\" shows how far its replicas are.\n", command)
	})
}
