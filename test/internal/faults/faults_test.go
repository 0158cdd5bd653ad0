package faults

import (
	"strings"
	"testing"
)

// recordingCluster has a leader L, a follower F and another node O. It records crashed nodes and cut links.
type recordingCluster struct{ hit []string }

func (c *recordingCluster) CrashNodes(isChosen func(rune) bool) {
	for _, n := range "LFO" {
		if isChosen(n) {
			c.hit = append(c.hit, string(n))
		}
	}
}

func (c *recordingCluster) CutLinks(isChosen func(from, to rune) bool) {
	for _, from := range "LFO" {
		for _, to := range "LFO" {
			if isChosen(from, to) {
				c.hit = append(c.hit, string(from)+">"+string(to))
			}
		}
	}
}

func TestFaultsMatchTheirNames(t *testing.T) {
	want := map[string]string{
		"kill -9 of the leader":                           "L",
		"kill -9 of a follower":                           "F",
		"kill -9 of all":                                  "L F O",
		"leader cut off from the others":                  "L>F L>O F>L O>L",
		"leader sends but does not receive":               "F>L O>L",
		"leader receives but does not send":               "L>F L>O",
		"follower cut off from the others":                "L>F F>L F>O O>F",
		"link between the leader and one follower is cut": "L>F F>L",
	}
	for _, f := range Catalogue {
		var c recordingCluster
		Inject(&c, f, 'L', 'F')
		if got := strings.Join(c.hit, " "); got != want[f.Name] {
			t.Errorf("%s hits %q, want %q", f.Name, got, want[f.Name])
		}
	}
}
