package api

import (
	"slices"
	"testing"
)

func TestOnlyDependableVotersAreSpares(t *testing.T) {
	all := []string{"a", "b", "c"}
	for name, test := range map[string]struct {
		change   func(*Cluster)
		want     int
		critical []string
	}{
		"healthy":        {func(*Cluster) {}, 1, nil},
		"one is behind":  {func(c *Cluster) { c.Groups[1].Behind = []string{"n1"} }, 0, all[1:]},
		"two are behind": {func(c *Cluster) { c.Groups[1].Behind = []string{"n1", "n2"} }, 0, all},
		"no report":      {func(c *Cluster) { c.Groups[1].ProgressUnknown = true }, 0, all},
		"lost data":      {func(c *Cluster) { c.Nodes[0].DataLost = true }, 0, all[1:]},
		"broken link":    {func(c *Cluster) { c.Nodes[1].LinkBroken, c.Nodes[2].LinkBroken = true, true }, 0, all},
		"no member":      {func(c *Cluster) { c.Groups[1].Replicas[0] = "n1 (displaced)" }, 0, all[1:]},
		"two are down":   {func(c *Cluster) { c.Nodes[0].Up, c.Nodes[1].Up = false, false }, -1, all},
	} {
		c := Cluster{
			Nodes: []Node{
				{Name: "n1", Zone: "a", Up: true}, {Name: "n2", Zone: "b", Up: true}, {Name: "n3", Zone: "c", Up: true},
			},
			Groups: []Group{{Replicas: []string{"n1", "n2", "n3"}}, {Replicas: []string{"n1", "n2", "n3"}}},
		}
		test.change(&c)
		if got := c.ToleratedFailures(); got != test.want {
			t.Errorf("%s: tolerates %d failures, want %d", name, got, test.want)
		}
		if got := c.ZoneTolerance().Critical; !slices.Equal(got, test.critical) {
			t.Errorf("%s: the critical zones are %v, want %v", name, got, test.critical)
		}
	}
}
