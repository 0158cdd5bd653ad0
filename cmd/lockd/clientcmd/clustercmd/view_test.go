package clustercmd

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"lockd/api"
)

// clusterInZones returns a cluster with a node for each zone, and a group on the first three.
func clusterInZones(zones ...string) *api.Cluster {
	c := &api.Cluster{Groups: []api.Group{{Leader: "n1", Replicas: []string{"n1", "n2", "n3"}}}}
	for i, zone := range zones {
		c.Nodes = append(c.Nodes, api.Node{Name: fmt.Sprint("n", i+1), Up: true, Zone: zone})
	}
	return c
}

func statusOf(c *api.Cluster) string {
	var out strings.Builder
	writeStatus(&out, c)
	return out.String()
}

func TestHeadOfTheStatusNamesOnlyCriticalZones(t *testing.T) {
	const (
		tolerant   = "tolerates the failure of 1 node\n"
		intolerant = "TOLERATES NO FURTHER FAILURE of a node\n"
		tooFew     = "zone a must not fail: it takes three zones to survive the loss of any one\n"
	)
	for _, test := range []struct {
		zones []string
		down  int // the number of nodes, from the first
		want  string
	}{
		{[]string{"", "", ""}, 0, tolerant},
		{[]string{"a", "b", "c"}, 0, tolerant + "any one zone may fail\n"},
		{[]string{"a", "a", "a"}, 0, tolerant + tooFew},
		{[]string{"a", "a", "b"}, 0, tolerant + tooFew},
		{[]string{"a", "a", "b", "c"}, 0, tolerant + "ZONE AT RISK: zone a must not fail\n"},
		{[]string{"a", "b", "c"}, 1, intolerant + "ZONE AT RISK: zones b, c must not fail\n"},
		{[]string{"a", "b", "c"}, 2, "A GROUP HAS LOST ITS MAJORITY\n"},
		{[]string{"a", "", ""}, 0, tolerant + "any one zone may fail, but no zone is known for n2, n3\n"},
		{[]string{"a", "a", ""}, 0, tolerant + strings.TrimSpace(tooFew) + ", and no zone is known for n3\n"},
	} {
		c := clusterInZones(test.zones...)
		for i := range test.down {
			c.Nodes[i].Up = false
		}
		_, rest, _ := strings.Cut(statusOf(c), "\n")
		if head, _, _ := strings.Cut(rest, "\nNODE "); head != test.want {
			t.Errorf("zones %q with %d down: got\n%swant\n%s", test.zones, test.down, head, test.want)
		}
	}
}

func TestZonesAddALastColumn(t *testing.T) {
	rowsOf := func(zones ...string) []string {
		var out strings.Builder
		WriteNodes(&out, clusterInZones(zones...))
		return strings.Split(out.String(), "\n")
	}
	without, with := rowsOf("", "", ""), rowsOf("a", "", "b")
	for i, last := range []string{"ZONE", "a", "-", "b"} {
		if got, want := strings.Fields(with[i]), append(strings.Fields(without[i]), last); !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestStatusSaysWhatBecomesOfSilentNodes(t *testing.T) {
	since := api.Time{Time: time.Date(2026, 12, 24, 4, 0, 0, 0, time.FixedZone("", 3600))}
	const known = "SILENT: n3, since 2026-12-24 03:00:00 UTC or earlier\n  next: its replicas move in 9m\n"
	const unknown = "SILENT: n3; since when, and what comes next, is not known\n"
	for node, want := range map[api.Node]string{
		{SilentSince: since, NextStep: "its replicas move in 9m"}:           known,
		{SilentSince: since, NextStep: "its replicas move in 9m", Up: true}: known,
		{}:                            unknown,
		{Up: true, DiskStalled: true}: unknown,
		{Up: true}:                    "",
	} {
		c := clusterInZones("", "", "")
		node.Name = "n3"
		c.Nodes[2] = node
		got := statusOf(c)
		if !strings.Contains(got, want) || strings.Count(got, "SILENT") != strings.Count(want, "SILENT") {
			t.Errorf("%+v: got\n%swant\n%s", node, got, want)
		}
	}
}
