//go:build upgrade

package upgrade

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"lockd/client"
	"lockd/internal/testing/proc"
	"lockd/lease"
)

// A cluster of the previous release is upgraded node by node, under load. No lock may have two holders, tokens must
// grow, and all grants must stay, with either version as the leader. In between, nodes of both versions must serve
// requests, grant multi-locks and move namespaces and replicas together. Until the last node, all others can go back.
func TestRollingUpgrade(t *testing.T) {
	t.Parallel()
	old, current := previous.binary(t), proc.BuildBinary(t)
	c, h := newCluster(t, 3, "--groups", "2"), newHistory()
	c.start(old, c.Nodes...)
	c.awaitFormat(previous.format)
	w := writer{c, h, "old-"}
	w.writeModes()
	w.writeWideLease()
	w.writeSuccessions()
	w.writeJobsAndLongLeases()
	want := h.acknowledged(c)

	l := startLoad(c)
	for _, binary := range []string{current, old} {
		for _, n := range c.Nodes[:2] {
			c.restart(binary, n)
			c.awaitRegistration(n)
			l.awaitProgress()
		}
	}
	withHold := post(lockPath("ns0", "with-hold")+"/acquire", object{"hold": "1h"})
	for i, n := range c.Nodes {
		c.restart(current, n)
		c.awaitRegistration(n)
		h.requireState(c, want)
		w.acquireAll(w.newLease("ns0", object{}), multiLock(namespaces, "kept-"+n.Name))
		want = h.acknowledged(c)
		for _, namespace := range namespaces {
			path := lockPath(namespace, "kept-"+n.Name)
			if !strings.Contains(want[path], fmt.Sprintf(" token=%d ", h.lastTokens[path])) {
				t.Errorf("%s was granted with token %d, but is %s", path, h.lastTokens[path], want[path])
			}
		}
		if i < 2 {
			if format := c.format(n); format != previous.format {
				t.Errorf("format %d with nodes of %s, which have format %d", format, previous.name, previous.format)
			}
			for _, asked := range c.Nodes { // a node of either version refuses what the old one would ignore in its log
				if r := c.sendTo(asked, withHold); r.StatusCode != 400 || r.StringField("field") != "hold" {
					t.Errorf("%s responds to a minimum hold with %d %v", asked.Name, r.StatusCode, r.Body)
				}
			}
			// First the new version carries out the change with nodes of the old one, then the reverse.
			driver := post("/v1/cluster/groups/0/leader", object{"node": c.Nodes[2*i].Name})
			proc.Eventually(t, patience, "the system group has another leader", func() bool {
				return c.send(driver).StatusCode == 200
			})
			c.change(post("/v1/cluster/groups", object{"add": 1}))
		}
		for _, replicas := range []int{1, 3} { // nodes of either version lose replicas and get new ones (R21)
			c.change(client.Request{Method: "PUT", Path: "/v1/cluster/replicas", Body: object{"replicas": replicas}})
		}
		l.awaitProgress()
	}
	c.awaitFormat(lease.Format)
	l.awaitBatches()
	l.stop()
	h.requireWhole(c, want)
}

// awaitRegistration waits until the cluster lists a node with the version that the node runs.
func (c *cluster) awaitRegistration(n *proc.Node) {
	c.t.Helper()
	proc.Eventually(c.t, patience, "the cluster knows the version of "+n.Name, func() bool {
		status := c.sendTo(n, get("/v1/cluster"))
		return slices.ContainsFunc(objects(status.Body["nodes"]), func(listed object) bool {
			return listed["name"] == n.Name && listed["version"] == status.StringField("version")
		})
	})
}
