package api

import (
	"strconv"
	"strings"
	"testing"
)

func TestZoneTolerance(t *testing.T) {
	// The nodes are named 1, 2 and so on. Each has a letter for its zone, or "-" for none.
	for _, test := range []struct {
		name, zones, down, stalled, groups   string
		wantZones, wantCritical, wantWithout string
	}{
		{name: "no zones", zones: "---", groups: "123"},
		{name: "one zone", zones: "aaa", groups: "123", wantZones: "a", wantCritical: "a"},
		{name: "two zones", zones: "bba", groups: "123", wantZones: "ab", wantCritical: "b"},
		{name: "three zones", zones: "cab", groups: "123", wantZones: "abc"},
		{name: "spread groups", zones: "aabbcc", groups: "135 246 12345", wantZones: "abc"},
		{name: "crowded groups", zones: "aabbcc", groups: "135 123 156", wantZones: "abc", wantCritical: "ac"},
		{name: "half of the voters", zones: "aabc", groups: "1234", wantZones: "abc", wantCritical: "a"},
		{name: "one replica", zones: "abc", groups: "123 2", wantZones: "abc", wantCritical: "b"},
		{name: "a dead voter", zones: "abc", down: "3", groups: "123", wantZones: "abc", wantCritical: "ab"},
		{name: "a stalled voter", zones: "abc", stalled: "1", groups: "123", wantZones: "abc", wantCritical: "bc"},
		{name: "a dead node without a vote", zones: "abca", down: "4", groups: "123", wantZones: "abc"},
		{name: "a lost majority", zones: "abc", down: "12", groups: "123", wantZones: "abc", wantCritical: "abc"},
		{name: "no zone is not a zone", zones: "-a-", groups: "123", wantZones: "a", wantWithout: "13"},
		{name: "no groups", zones: "aaa", wantZones: "a"},
	} {
		t.Run(test.name, func(t *testing.T) {
			var c Cluster
			for i, zone := range test.zones {
				name := strconv.Itoa(i + 1)
				c.Nodes = append(c.Nodes, Node{
					Name: name, Zone: strings.Trim(string(zone), "-"),
					Up: !strings.Contains(test.down, name), DiskStalled: strings.Contains(test.stalled, name),
				})
			}
			for _, voters := range strings.Fields(test.groups) {
				c.Groups = append(c.Groups, Group{Replicas: strings.Split(voters, "")})
			}
			z := c.ZoneTolerance()
			got := [...]string{
				strings.Join(z.Zones, ""), strings.Join(z.Critical, ""), strings.Join(z.NodesWithoutZone, ""),
			}
			if want := [...]string{test.wantZones, test.wantCritical, test.wantWithout}; got != want {
				t.Errorf("zones, critical zones and nodes without a zone are %q, want %q", got, want)
			}
		})
	}
}
