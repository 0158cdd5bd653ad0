package webui

import (
	"slices"
	"strings"
	"testing"

	"lockd/api"
)

func TestAFillingClusterIsNotHealthy(t *testing.T) {
	for state, want := range map[api.TableState]string{
		api.TableOK:         "Cluster healthy",
		api.TableNearlyFull: "Cluster at risk</strong> <span>Group 1 is nearly full",
		api.TableFull:       "Cluster unhealthy</strong> <span>Group 1 is full",
	} {
		f := newFakeREST(t)
		f.cluster.Tables = []api.TableUsage{{Table: "locks", Group: 1, Ratio: 0.9, State: state}}
		mustContain(t, pageAt(t, f, "/ui/cluster"), want)
		html := pageAt(t, f, "/ui/")
		mustContain(t, html, want)
		for _, help := range []string{"--max-group-bytes", "./runbook#" + tableRunbook, "./cluster#capacity"} {
			if strings.Contains(html, help) == (state == api.TableOK) {
				t.Errorf("%s: the page is wrong about %q: %s", state, help, html)
			}
		}
	}
	mustContain(t, pageAt(t, newFakeREST(t), "/ui/runbook"), `<h2 id="`+tableRunbook+`">`)
}

func TestAMissingLeaderComesBeforeAFullTable(t *testing.T) {
	f := newFakeREST(t)
	f.cluster.Groups[1].Leader = ""
	f.cluster.Tables = []api.TableUsage{{Table: "waits", Node: "n3", Ratio: 1, State: api.TableFull}}
	mustBeInOrder(t, pageAt(t, f, "/ui/"), "No leader is known", "Node n3 is full", "#lockdnoleader")
}

func TestClusterShowsWhatTakesTheRoom(t *testing.T) {
	f := newFakeREST(t)
	f.cluster.Tables = []api.TableUsage{{Table: "keys", Group: 1, Ratio: 0.85, State: api.TableNearlyFull}}
	f.cluster.LargestNamespaces = []api.NamespaceSize{{Namespace: "leak", Group: 1, Bytes: 3 << 20, Locks: 5000}}
	f.cluster.OldestHolds = []api.OldestHold{{LockName: f.lock.LockName, HeldMillis: 3 * 3600_000}}
	mustBeInOrder(t, pageAt(t, f, "/ui/cluster"), `id="capacity"`, "Idempotency keys", "group 1",
		"85% <strong>nearly full",
		"./locks?search=leak/", "3 MiB", "5,000", "Oldest holds", "./locks/jobs/nightly", "3 hours")
}

func TestNodesAreSortedByName(t *testing.T) {
	want := []string{"1", "a", "n", "n01", "n1", "n1-2", "n1-10", "n1a", "n2", "n10", "n99999999999999999999", "na"}
	f := newFakeREST(t)
	f.cluster.Nodes = nil
	var boxes, rows, parts []string
	for _, name := range want {
		f.cluster.Nodes = slices.Insert(f.cluster.Nodes, 0, api.Node{Name: name})
		f.cluster.Groups[0].Learners = slices.Insert(f.cluster.Groups[0].Learners, 0, name)
		boxes = append(boxes, "<strong>"+name+"<")
		rows, parts = append(rows, `<th scope="row">`+name), append(parts, ">"+name+":<")
	}
	mustBeInOrder(t, pageAt(t, f, "/ui/cluster"), slices.Concat(boxes, rows, parts)...)
	mustContain(t, pageAt(t, f, "/ui/"), "1, a, n, n01, n1 and 7 more do not answer")
}
