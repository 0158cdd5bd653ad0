package webui

import (
	"net/http"
	"slices"

	"lockd/api"
)

// clusterContent is the state of the cluster.
type clusterContent struct {
	api.Cluster
	Health  health
	Problem string // why the changes cannot be read, "" if they can
	Storage []api.NodeStorage
	// NoStorage says why Storage cannot be read.
	NoStorage string
	Running   []api.Change // and queued ones
	Ended     []api.Change // newest first
	// EndedCount includes the changes that are cut from Ended.
	EndedCount int
}

// shownEndedChanges is the number of changes in the list of those that have ended.
const shownEndedChanges = 5

func (p *pages) showCluster(w http.ResponseWriter, r *http.Request) {
	rest := p.callerFor(r)
	var content clusterContent
	var changes api.ChangeList
	if err := rest.get("/v1/cluster", nil, &content.Cluster); err != nil {
		p.renderProblem(w, r, err)
		return
	}
	sortNodes(content.Nodes)
	if err := rest.get("/v1/cluster/changes", nil, &changes); err != nil {
		content.Problem = err.Error() // without a leader of the system group, the nodes still know each other
	}
	if activity, absence := rest.readActivity(); activity != nil {
		content.Storage = activity.Nodes
	} else {
		content.NoStorage = absence
	}
	content.Health = healthOf(&content.Cluster)
	for _, c := range changes.Changes {
		if c.State.Ended() {
			content.Ended = append(content.Ended, c)
		} else {
			content.Running = append(content.Running, c)
		}
	}
	slices.Reverse(content.Ended)
	content.EndedCount = len(content.Ended)
	content.Ended = content.Ended[:min(len(content.Ended), shownEndedChanges)]
	shown := &page{Title: "Cluster", Path: "./cluster", News: content.Health.Sentence, Content: &content}
	p.render(w, r, http.StatusOK, "cluster.html", shown)
}

// Part returns what a node does for a group.
func (c *clusterContent) Part(g api.Group, node api.Node) string {
	isLeader, isVoter := g.Leader == node.Name, slices.Contains(g.Replicas, node.Name)
	switch {
	case !isLeader && !isVoter && !slices.Contains(g.Learners, node.Name):
		return ""
	case !node.Up:
		return "down"
	case node.DiskStalled:
		return "stalled"
	case isLeader:
		return "leads"
	case isVoter:
		return "follows"
	}
	return "learns" // perhaps for good, because the number of voters is odd
}

// maxNodeColumns is the number of nodes that fit side by side in the table of groups.
const maxNodeColumns = 6

// HasNodeColumns reports whether the table of groups has a column for each node, or lists a group's nodes in one.
func (c *clusterContent) HasNodeColumns() bool { return len(c.Nodes) <= maxNodeColumns }

// NamespaceCount returns the number of namespaces in all groups. It returns 0 unless the visitor may read all locks,
// as Storage proves: the lists of other visitors are not the first of that number.
func (c *clusterContent) NamespaceCount() (n int) {
	if c.Storage == nil {
		return 0
	}
	for _, g := range c.Groups {
		n += int(g.Namespaces)
	}
	return n
}
