//go:build slow || curl

package e2e

import (
	"slices"
	"syscall"
	"testing"

	"lockd/internal/testing/proc"
)

// killTogether kills all nodes at the same moment.
func killTogether(nodes []*proc.Node) {
	for _, n := range nodes {
		n.Signal(syscall.SIGKILL)
	}
	for _, n := range nodes {
		n.Kill()
	}
}

// nodesOfOneGroup returns two nodes that have most replicas of a data group, and all groups for
// which that is so.
func nodesOfOneGroup(t *testing.T, c *proc.Cluster) (nodes []string, lost []int64) {
	view := proc.GetJSON(c.Nodes[0].URL, "/v1/cluster").RequireStatus(t, 200)
	for _, g := range view.Body["groups"].([]any) {
		id := int64(g.(m)["id"].(float64))
		if id == 0 {
			continue
		}
		count := 0
		var replicas []string
		for _, n := range g.(m)["replicas"].([]any) {
			replicas = append(replicas, n.(string))
			if slices.Contains(nodes, n.(string)) {
				count++
			}
		}
		if nodes == nil {
			nodes, count = replicas[:2], 2
		}
		if count == 2 {
			lost = append(lost, id)
		}
	}
	return nodes, lost
}
