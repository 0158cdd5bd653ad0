package webui

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"lockd/api"
)

// restInZones returns a cluster with a node for each zone. The groups are on the first three.
func restInZones(t *testing.T, zones ...string) *fakeREST {
	f := newFakeREST(t)
	f.cluster.Nodes = nil
	for i, zone := range zones {
		node := api.Node{Name: fmt.Sprint("n", i+1), Up: true, State: api.NodeActive, Zone: zone}
		f.cluster.Nodes = append(f.cluster.Nodes, node)
	}
	return f
}

var anyTag = regexp.MustCompile(`<[^>]*>`)

// pictureText returns the words of the picture, which must say everything that its colours do.
func pictureText(t *testing.T, f *fakeREST) string {
	t.Helper()
	_, picture, _ := strings.Cut(pageAt(t, f, "/ui/cluster"), `<figure class="picture">`)
	picture, _, _ = strings.Cut(picture, "<figcaption")
	return strings.Join(strings.Fields(anyTag.ReplaceAllString(picture, " ")), " ")
}

func TestPictureHasZonesNodesAndGroups(t *testing.T) {
	const n1, n2, n3 = "n1 Leads system Follows 1", "n2 Leads 1 Follows system", "n3 Follows system 1"
	for want, zones := range map[string][]string{
		n1 + " " + n2 + " " + n3 + " n4 Learns 1 n5 In no group": {"", "", "", "", ""},

		"Zone z2 must not fail " + n2 + " " + n3 + " Zone z10 n4 Learns 1 No zone " + n1: {"", "z2", "z2", "z10"},
	} {
		f := restInZones(t, zones...)
		f.cluster.Groups[1].Learners = []string{"n4"}
		if got := pictureText(t, f); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}

func TestPictureExplainsASilentNode(t *testing.T) {
	since := api.Time{Time: time.Now().Add(-3 * time.Hour)}
	known := "Silent for at least 3 hours , since " + moment(since).Exact() + ". Next: it stays. "
	const cutOff = "cut off from the system group’s leader "
	const unknown = "Since when, and what lockd will do next, is not known. "
	for node, want := range map[api.Node]string{
		{SilentSince: since, NextStep: "it stays"}:           "does not answer " + known + "Still in system 1",
		{SilentSince: since, NextStep: "it stays", Up: true}: cutOff + known + "Leads 1",
		{}:                            "does not answer " + unknown + "Still in system 1",
		{Up: true, DiskStalled: true}: "disk stalled " + unknown + "Still in system 1",
	} {
		f := restInZones(t, "", "", "")
		node.Name, node.State = "n2", api.NodeActive
		f.cluster.Nodes[1] = node
		mustContain(t, pictureText(t, f), "n2 "+want)
	}
}

func TestPictureBoundsItsLists(t *testing.T) {
	f := restInZones(t, "", "", "")
	for id := range uint64(300) {
		f.cluster.Groups = append(f.cluster.Groups, api.Group{ID: id + 2, Leader: "n3", Replicas: []string{"n3"}})
	}
	mustContain(t, pictureText(t, f), "n3 Leads 2 3 4 5 6 7 8 9 10 11 and 290 more Follows system 1")
}

func TestZonesAndNextStepsStayText(t *testing.T) {
	f := restInZones(t, "<i>\u202e", "<i>\u202e", "b", "c")
	f.cluster.Nodes[3].SilentSince, f.cluster.Nodes[3].NextStep = api.Time{Time: time.Now()}, "<i>\u202e"
	for _, path := range []string{"/ui/", "/ui/cluster"} {
		if html := pageAt(t, f, path); strings.Contains(html, "<i>") || strings.Contains(html, "\u202e") {
			t.Errorf("%s: %s", path, html)
		}
	}
}

func TestHealthSaysWhichZonesMayFail(t *testing.T) {
	const healthy, atRisk = "Cluster healthy", "Cluster at risk"
	const tooFew = "Zone a must not fail. It takes three zones to survive the loss of any one."
	for _, test := range []struct {
		zones               string
		down                int // the number of nodes, from the first
		state, end, runbook string
	}{
		{",,", 0, healthy, "the loss of 1 node.", ""},
		{"a,b,c", 0, healthy, "1 node. Any one zone may fail.", ""},
		{"a,a,a", 0, healthy, tooFew, ""},
		{"a,a,b", 0, healthy, tooFew, ""},
		{"a,a,b,c", 0, atRisk, "1 node. Zone a must not fail.", "lockdzoneatrisk"},
		{"a,b,c", 1, atRisk, "Zones b and c must not fail.", "lockdnodedown"},
		{"a,b,c", 2, "Cluster unhealthy", "n1 and n2 do not answer.", "lockdnoleader"},
		{"a,,", 0, healthy, "may fail. No zone is known for n2 and n3, which could fail together with one.", ""},
	} {
		f := restInZones(t, strings.Split(test.zones, ",")...)
		for i := range test.down {
			f.cluster.Nodes[i].Up = false
		}
		end := test.end + "</span></p>"
		if test.runbook != "" {
			end = test.end + `</span> <a href="./runbook#` + test.runbook + `">`
		}
		for _, path := range []string{"/ui/", "/ui/cluster"} {
			mustBeInOrder(t, pageAt(t, f, path), test.state, end)
		}
	}
}

func TestGroupsOfManyNodesAreListedInOneColumn(t *testing.T) {
	f := restInZones(t, make([]string, 12)...)
	f.cluster.Nodes[2].Up = false
	_, table, _ := strings.Cut(pageAt(t, f, "/ui/cluster"), `<table class="groups">`)
	mustContain(t, strings.Join(strings.Fields(anyTag.ReplaceAllString(table, " ")), " "),
		"Group Nodes Namespaces system group n1: leads n2: follows n3: down 0 group 1 n1: follows n2: leads n3: down 0")
}
