// Package nodetrouble describes what is wrong with nodes that are up, in the same words for the status and the pages.
package nodetrouble

import (
	"fmt"
	"slices"
	"time"

	"lockd/api"
	"lockd/internal/clocks"
)

// Trouble is one thing that is wrong.
type Trouble struct {
	Node     string // "" if it concerns no single node
	Label    string // a few words in lower case
	Sentence string // without a full stop
	Runbook  string // the id of the section that says what to do
}

// List returns the troubles of a cluster, the most urgent kind first.
func List(c *api.Cluster) []Trouble {
	var lost, unlinked, behind, wrongClocks []Trouble
	for _, n := range c.Nodes {
		if n.DataLost {
			text := n.Name + " has lost files of its data directory, and counts as no spare: take a backup now"
			lost = append(lost, Trouble{n.Name, "data lost", text, "lockddatalost"})
		}
		if n.LinkBroken {
			text := n.Name + " does not reach every node that is running, and counts as no spare"
			unlinked = append(unlinked, Trouble{n.Name, "broken link", text, "lockdpeerunreachable"})
		}
		lagging := countGroups(c, func(g api.Group) bool { return slices.Contains(g.Behind, n.Name) })
		if lagging > 0 && n.Up && !n.DiskStalled {
			text := fmt.Sprintf("%s does not keep up in %d of %d groups, and counts as no spare there",
				n.Name, lagging, len(c.Groups))
			behind = append(behind, Trouble{n.Name, "behind", text, behindRunbook})
		}
		if n.ClockOffsetMillis != 0 {
			offset := time.Duration(n.ClockOffsetMillis) * time.Millisecond
			text := n.Name + " has a clock that is " + clocks.Describe(offset)
			wrongClocks = append(wrongClocks, Trouble{n.Name, "wrong clock", text, "lockdclockwrong"})
		}
	}
	if silent := countGroups(c, func(g api.Group) bool { return g.ProgressUnknown && g.Leader != "" }); silent > 0 {
		text := fmt.Sprintf("%d of %d groups have not reported whether their voters keep up", silent, len(c.Groups))
		behind = append(behind, Trouble{"", "unknown", text, behindRunbook})
	}
	return slices.Concat(lost, unlinked, behind, wrongClocks)
}

const behindRunbook = "a-node-is-behind"

func countGroups(c *api.Cluster, matches func(api.Group) bool) (n int) {
	for _, g := range c.Groups {
		if matches(g) {
			n++
		}
	}
	return n
}
