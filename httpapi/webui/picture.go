package webui

import (
	"cmp"
	"slices"
	"strings"

	"lockd/api"
)

// zoneBox is a zone in the picture of the cluster.
type zoneBox struct {
	Name       string // "" for the nodes that name no zone
	IsCritical bool
	Nodes      []nodeBox
}

// nodeBox is a node in the picture of the cluster.
type nodeBox struct {
	api.Node
	Groups []groupList // none is empty
}

// HasFailed reports whether the node is down or stalled, as the serving node sees it.
func (b nodeBox) HasFailed() bool { return !b.Up || b.DiskStalled }

// IsSilent also covers a node that only the leader of the system group cannot reach. That leader decides on repairs.
func (b nodeBox) IsSilent() bool { return b.HasFailed() || !b.SilentSince.IsZero() }

// groupList has the groups in which a node has the same part.
type groupList struct {
	Part, Label string
	IDs         []uint64 // the first ones
	More        int      // the number of the others
}

// shownGroupsPerList keeps a box to a few lines. The table of groups has them all.
const shownGroupsPerList = 10

// partLabels has the results of clusterContent.Part in the order of a box. A failed node neither leads nor follows.
var partLabels = []struct{ part, label string }{
	{"leads", "Leads"}, {"follows", "Follows"}, {"learns", "Learns"}, {"down", "Still in"}, {"stalled", "Still in"},
}

// Picture returns the nodes by zone. Those without a zone come last.
func (c *clusterContent) Picture() []zoneBox {
	tolerance := c.ZoneTolerance()
	zones := slices.SortedFunc(slices.Values(tolerance.Zones), func(a, b string) int {
		return cmp.Or(compareNames(a, b), strings.Compare(a, b))
	})
	hasMajorities := c.ToleratedFailures() >= 0 // otherwise the mark would be on every zone, even a dead one
	var boxes []zoneBox
	for _, zone := range append(zones, "") {
		box := zoneBox{Name: zone, IsCritical: hasMajorities && slices.Contains(tolerance.Critical, zone)}
		for _, n := range c.Nodes {
			if n.Zone == zone {
				box.Nodes = append(box.Nodes, nodeBox{Node: n, Groups: c.groupListsOf(n)})
			}
		}
		if len(box.Nodes) > 0 {
			boxes = append(boxes, box)
		}
	}
	return boxes
}

func (c *clusterContent) groupListsOf(node api.Node) (lists []groupList) {
	byPart := make(map[string][]uint64)
	for _, g := range c.Groups {
		part := c.Part(g, node)
		byPart[part] = append(byPart[part], g.ID)
	}
	for _, p := range partLabels {
		if ids := byPart[p.part]; len(ids) > 0 {
			shown := min(len(ids), shownGroupsPerList)
			lists = append(lists, groupList{Part: p.part, Label: p.label, IDs: ids[:shown], More: len(ids) - shown})
		}
	}
	return lists
}
