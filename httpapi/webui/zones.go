package webui

import (
	"cmp"

	"lockd/api"
)

// withZones adds whether any one zone may fail, or names those that must not.
func (h health) withZones(t api.ZoneTolerance) health {
	if len(t.Zones) == 0 || h.Class == "bad" { // a group has stopped already
		return h
	}
	if len(t.Critical) == 0 {
		h.Sentence += " Any one zone may fail."
	} else {
		h.Sentence += plural(t.Critical, " Zone ", " Zones ") + visibleText(listInWords(t.Critical)) + " must not fail."
		if t.HasEnoughZones() {
			h.State, h.Class, h.Runbook = "Cluster at risk", "warning", cmp.Or(h.Runbook, "lockdzoneatrisk")
		} else {
			h.Sentence += " It takes three zones to survive the loss of any one."
		}
	}
	if nodes := t.NodesWithoutZone; len(nodes) > 0 {
		h.Sentence += " No zone is known for " + listInWords(nodes) + ", which could fail together with one."
	}
	return h
}
