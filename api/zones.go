package api

import "slices"

// ZoneTolerance says which zones the cluster can lose now. All lists are sorted.
type ZoneTolerance struct {
	// Zones has every zone that a node names, whether the node is up or not.
	Zones []string
	// Critical has the zones that must not fail: without their nodes, a group has no majority. While a group has
	// none anyway, these are all zones.
	Critical []string
	// NodesWithoutZone are assumed to survive the failure of any zone, although they may be in one.
	NodesWithoutZone []string
}

// ZoneTolerance applies the rule of ToleratedFailures to the failure of each zone, so voters that are no spares count
// as failed too. The result is empty if no node names a zone.
func (c *Cluster) ZoneTolerance() ZoneTolerance {
	var t ZoneTolerance
	for _, n := range c.Nodes {
		if n.Zone == "" {
			t.NodesWithoutZone = append(t.NodesWithoutZone, n.Name)
		} else {
			t.Zones = append(t.Zones, n.Zone)
		}
	}
	if len(t.Zones) == 0 {
		return ZoneTolerance{}
	}
	slices.Sort(t.NodesWithoutZone)
	slices.Sort(t.Zones)
	t.Zones = slices.Compact(t.Zones)
	for _, zone := range t.Zones {
		survivors := slices.DeleteFunc(slices.Clone(c.Nodes), func(n Node) bool { return n.Zone == zone })
		rest := Cluster{Nodes: survivors, Groups: c.Groups}
		if _, dependable := rest.margins(); dependable < 0 {
			t.Critical = append(t.Critical, zone)
		}
	}
	return t
}

// HasEnoughZones reports whether the nodes name at least three zones. With fewer, one zone has at least half of a
// group's voters wherever they are placed, so a critical zone is no fault that could be repaired.
func (t ZoneTolerance) HasEnoughZones() bool { return len(t.Zones) >= 3 }
