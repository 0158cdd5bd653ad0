package webui

import (
	"cmp"
	"slices"

	"lockd/internal/nodetrouble"
)

// withNodeTroubles adds what is wrong with nodes that are up.
func (h health) withNodeTroubles(troubles []nodetrouble.Trouble) health {
	if len(troubles) == 0 {
		return h
	}
	for _, t := range troubles[:min(len(troubles), maxListedNames)] {
		h.Sentence += " " + t.Sentence + "."
	}
	if h.Class != "bad" {
		h.State, h.Class, h.Runbook = "Cluster at risk", "warning", cmp.Or(h.Runbook, troubles[0].Runbook)
	}
	return h
}

// TroublesOf returns what is wrong with a node that is up.
func (c *clusterContent) TroublesOf(node string) []nodetrouble.Trouble {
	return slices.DeleteFunc(nodetrouble.List(&c.Cluster), func(t nodetrouble.Trouble) bool { return t.Node != node })
}
