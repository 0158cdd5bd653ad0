package webui

import (
	"strings"
	"testing"

	"lockd/api"
)

func TestTroubleOfARunningNodePutsTheClusterAtRisk(t *testing.T) {
	for runbook, change := range map[string]func(*api.Cluster){
		"lockddatalost":        func(c *api.Cluster) { c.Nodes[1].DataLost = true },
		"lockdpeerunreachable": func(c *api.Cluster) { c.Nodes[1].LinkBroken = true },
		"lockdclockwrong":      func(c *api.Cluster) { c.Nodes[1].ClockOffsetMillis = 60000 },
		"a-node-is-behind":     func(c *api.Cluster) { c.Groups[0].Behind = []string{"n2"} },
	} {
		content := clusterContent{Cluster: api.Cluster{
			Nodes:  []api.Node{{Name: "n1", Up: true}, {Name: "n2", Up: true}, {Name: "n3", Up: true}},
			Groups: []api.Group{{Leader: "n1", Replicas: []string{"n1", "n2", "n3"}}},
		}}
		change(&content.Cluster)
		h := healthOf(&content.Cluster)
		if h.State != "Cluster at risk" || h.Runbook != runbook || !strings.Contains(h.Sentence, " n2 ") {
			t.Errorf("%s: got %+v", runbook, h)
		}
		if len(content.TroublesOf("n1")) != 0 || len(content.TroublesOf("n2")) != 1 {
			t.Errorf("%s: the trouble is not shown at n2 alone", runbook)
		}
	}
}
