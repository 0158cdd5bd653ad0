package proc

import (
	"fmt"
	"net/http"
)

// Some seconds after a start or a failure, the cluster gathers its leaders on one node. A test that needs a leader to
// stay, or leaders on different nodes, must choose them. The cluster then leaves them alone for two minutes.

// ChooseLeader makes a node the leader of a group. The cluster must be open.
func (c *Cluster) ChooseLeader(group int64, n *Node) {
	path := fmt.Sprintf("/v1/cluster/groups/%d/leader", group)
	Eventually(c.t, Patience, fmt.Sprintf("%s leads group %d", n.Name, group), func() bool {
		return PostJSON(n.URL, path, map[string]string{"node": n.Name}).StatusCode == http.StatusOK
	})
}

// PinLeader is AwaitLeader for a test that needs the leader to stay.
func (c *Cluster) PinLeader(url, namespace string) *Node {
	n := c.AwaitLeader(url, namespace)
	c.ChooseLeader(GetJSON(url, "/v1/cluster/ring?namespace="+namespace).NumberField("group"), n)
	return n
}

// SpreadLeaders gives the data groups from 1 to groups to the nodes in turn. Each node must vote in all of them.
func (c *Cluster) SpreadLeaders(groups int) {
	for i := range groups {
		c.ChooseLeader(int64(i+1), c.Nodes[i%len(c.Nodes)])
	}
}
