package sharding

import (
	"slices"
	"testing"
	"time"
)

// awaitCriticalZones waits until each node reports all three zones, and the nodes together report these as critical.
func awaitCriticalZones(t *testing.T, nodes []*Node, want ...string) {
	t.Helper()
	within(t, time.Minute, "the critical zones", func() bool {
		var critical []string
		for _, n := range nodes {
			samples := n.ZoneSamples()
			if len(samples) != 3 {
				return false
			}
			for _, s := range samples {
				if s.IsCritical {
					critical = append(critical, s.Zone)
				}
			}
		}
		slices.Sort(critical)
		return slices.Equal(slices.Compact(critical), want)
	})
}

func TestLeadersReportCriticalZones(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		zones := map[string]string{"n1": "a", "n2": "a", "n3": "b", "n4": "b", "n5": "c"}
		nodes := startConfigured(t, 5, func(c *Config) { c.Zone, c.Cluster.ReplicationFactor = zones[c.Name], 3 })
		within(t, time.Minute, "the groups are spread", func() bool {
			view, err := nodes[0].DescribeCluster(t.Context())
			z := view.ZoneTolerance()
			return err == nil && len(z.Zones) == 3 && len(z.NodesWithoutZone)+len(z.Critical) == 0
		})
		awaitCriticalZones(t, nodes)

		stopNode(t, nodes[4])
		awaitCriticalZones(t, nodes[:4], "a", "b")

		// A node that reaches nobody cannot tell whether the others are down.
		for _, n := range nodes[1:4] {
			stopNode(t, n)
		}
		awaitCriticalZones(t, nodes[:1])
	})
}
