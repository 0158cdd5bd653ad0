package webui

import (
	"math"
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
	Arcs      []ringArc
	Running   []api.Change // and queued ones
	Ended     []api.Change // newest first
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
	content.Health, content.Arcs = healthOf(&content.Cluster), ringArcs(content.Groups)
	for _, c := range changes.Changes {
		if c.State.Ended() {
			content.Ended = append(content.Ended, c)
		} else {
			content.Running = append(content.Running, c)
		}
	}
	slices.Reverse(content.Ended)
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
	return "learns"
}

// ringArc is the part of the hash ring that a group has, for an SVG picture. The ring is a circle
// with the circumference ringLength; an arc is a dash on it.
type ringArc struct {
	Group          api.Group
	Dash, Gap      float64
	Offset         float64
	LabelX, LabelY float64
	Percent        int
	Shade          int  // of the style sheet
	HasLabel       bool // there is room for the number of the group
}

const (
	ringLength = 100.0
	arcSpace   = 0.4 // between two arcs
	ringShades = 6
	// minLabelledArc is the length of an arc with a label.
	minLabelledArc = 4.0
)

// ringArcs returns the shares of the groups. They stand in the order of the groups: the real ring has
// many small ranges of each group, which no picture can show.
func ringArcs(groups []api.Group) (arcs []ringArc) {
	total := 0.0
	for _, g := range groups {
		total += float64(g.Weight)
	}
	begin := 0.0
	const radius = ringLength / (2 * math.Pi)
	for _, g := range groups {
		if g.Weight == 0 {
			continue
		}
		length := ringLength * float64(g.Weight) / total
		middle := (begin + length/2) / ringLength * 2 * math.Pi
		dash := max(length-arcSpace, length/2)
		arcs = append(arcs, ringArc{
			Group: g, Shade: len(arcs) % ringShades, Dash: dash, Gap: ringLength - dash, Offset: -begin, Percent: int(math.Round(length)), HasLabel: length >= minLabelledArc,
			LabelX: radius * math.Sin(middle), LabelY: -radius * math.Cos(middle),
		})
		begin += length
	}
	return arcs
}
