package sharding

import (
	"testing"

	"lockd/consensus/storage"
	"lockd/lease"
)

// Every node stores the cluster's format with its data, and registers its version and
// format.
func TestNodesPublishTheirVersion(t *testing.T) { inBubble(t, testNodesPublishTheirVersion) }

func testNodesPublishTheirVersion(t *testing.T) {
	nodes := startNodes(t, 3)
	for _, n := range nodes {
		for {
			seen, changed := n.core.AdoptedTopology.Watch()
			heard := 0
			for _, m := range seen.Nodes {
				if m.Version == "test" && m.Format == lease.Format {
					heard++
				}
			}
			if heard == len(nodes) {
				break
			}
			<-changed
		}
		if f, err := storage.LoadDataFormat(n.cfg.Store); err != nil || f != (storage.DataFormat{FormatNumber: lease.Format, SetByVersion: "test"}) {
			t.Errorf("%s: data of format %+v, %v", n.cfg.Name, f, err)
		}
		c, err := n.DescribeCluster(t.Context())
		if err != nil || c.Format != lease.Format || c.Nodes[2].Version != "test" {
			t.Errorf("%s shows %+v, %v", n.cfg.Name, c, err)
		}
	}
}
