package webui

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"lockd/api"
)

func pageAt(t *testing.T, f http.Handler, path string) string {
	t.Helper()
	_, html := visit(t, f, httptest.NewRequest("GET", path, nil))
	return html
}

func mustBeInOrder(t *testing.T, html string, texts ...string) {
	t.Helper()
	rest := html
	for _, text := range texts {
		var found bool
		if _, rest, found = strings.Cut(rest, text); !found {
			t.Fatalf("%q is missing or too early:\n%s", text, html)
		}
	}
}

func TestNowShowsWaitsThenTotals(t *testing.T) {
	f := newFakeREST(t)
	f.waits.Deadlocks = [][]api.DeadlockedLease{{{Owner: "a"}, {Owner: "b"}}}
	f.activity.Current = api.ActivitySample{
		HeldLocks: 1_000_020, Leases: 1200, Waiters: 3, GrantsPerSecond: new(0.4), LatencyP99Millis: new(1500.0),
	}
	mustBeInOrder(t, pageAt(t, f, "/ui/"), "1 deadlock", "jobs/nightly", ">1,000,020<", ">3<", ">0.4<", ">1.5 s<",
		"The whole cluster, with 1,200 leases.", "as n1 has recorded")

	f.activity.Current.MissingGroups = []uint64{2}
	if html := pageAt(t, f, "/ui/"); !strings.Contains(html, "Without group 2") || strings.Contains(html, "whole cluster") {
		t.Errorf("incomplete totals are not marked: %s", html)
	}
}

func TestAGraphHasAGapWhileAGroupIsMissing(t *testing.T) {
	var samples []api.ActivitySample
	for i, held := range []int64{0, 40, 1, 20, 10} {
		samples = append(samples, api.ActivitySample{At: api.Time{Time: time.Unix(int64(15*i), 0)}, HeldLocks: held})
	}
	samples[2].MissingGroups = []uint64{1}
	for i, want := range []tile{
		{
			Name: "Locks held", Value: "10", Peak: "40", Line: "M0.0,40.0 50.0,0.0h0M150.0,20.0 200.0,30.0h0",
			Area: "M0.0,40.0 50.0,0.0V40H0.0ZM150.0,20.0 200.0,30.0V40H150.0Z",
		},
		{
			Name: "Requests waiting", Value: "0", Peak: "0", Line: "M0.0,40.0 50.0,40.0h0M150.0,40.0 200.0,40.0h0",
			Area: "M0.0,40.0 50.0,40.0V40H0.0ZM150.0,40.0 200.0,40.0V40H150.0Z",
		},
		{Name: "Grants a second", Value: "–"},
	} {
		if got := measures[i].tileOf(samples, time.Minute); got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}
}

func TestClusterShowsADeadNodeInEveryGroup(t *testing.T) {
	f := newFakeREST(t)
	if html := pageAt(t, f, "/ui/cluster"); strings.Contains(html, "runbook") {
		t.Errorf("a healthy cluster links to the runbook: %s", html)
	}
	f.cluster.Nodes[1].Up = false // it is still the known leader of group 1
	html := pageAt(t, f, "/ui/cluster")
	if n := strings.Count(html, `data-label="n2" class="down"`); n != len(f.cluster.Groups) {
		t.Errorf("n2 is down in %d groups: %s", n, html)
	}
	mustContain(t, html, `<a href="./runbook#lockdnodedown">What to do`)
}

func TestClusterShowsDisksAndTheNewestBackup(t *testing.T) {
	f := newFakeREST(t)
	ago := func(d time.Duration) api.Time { return api.Time{Time: time.Now().Add(-d)} }
	f.activity.Nodes = []api.NodeStorage{
		{Name: "n1", DiskBytes: 100 << 30, DiskFreeBytes: 5632 << 20, LastBackupAt: ago(90 * time.Hour)},
		{Name: "n2", DiskBytes: 2 << 40, DiskFreeBytes: 300 << 20, LastBackupAt: ago(3 * time.Hour)},
	}
	html := pageAt(t, f, "/ui/cluster")
	mustBeInOrder(t, html, "5.5 GiB free", "of 100 GiB", "#lockddiskfull", "only 300 MiB free", "of 2 TiB", "unknown",
		"3 hours</time> ago, from n2.", "Not all nodes have reported.")
	if strings.Contains(html, "#lockdnobackup") {
		t.Errorf("a recent backup is due: %s", html)
	}
	f.activity.Nodes[1].LastBackupAt = api.Time{}
	mustBeInOrder(t, pageAt(t, f, "/ui/cluster"), "3 days</time> ago, from n1.", "#lockdnobackup")
}

func TestTheRunbookNeedsNothingAndHasTheLinkedSections(t *testing.T) {
	f := newFakeREST(t)
	html := pageAt(t, f, "/ui/runbook")
	for _, id := range []string{
		"noleader", "nodedown", "diskstalled", "diskfull", "nobackup", "deadlock", "zoneatrisk",
	} {
		mustContain(t, html, `<h2 id="lockd`+id+`">`)
	}
	for _, link := range linkAttribute.FindAllStringSubmatch(html, -1) {
		if !strings.HasPrefix(link[1], "./") {
			t.Errorf("the node does not serve %s", link[1])
		}
	}
	if len(f.requests) > 0 {
		t.Errorf("the runbook needs %s", f.requests[0].URL)
	}
}

func TestASemaphoreShowsItsSlotsAndItsQueueBeforeAnyForm(t *testing.T) {
	f := newFakeREST(t)
	l := &f.lock
	l.Mode, l.Limit, l.Pool, l.HoldersCount = api.Permit, 4, []string{"a", "<b>", "c", "d"}, 2
	l.Holders = []api.Holder{
		{LeaseID: "a1", Owner: "alice", Token: 3, Permits: 2, Slots: []int{1, 3}, Resources: []string{"<b>", "d"}},
		{LeaseID: "a1", Owner: "carol", Token: 4, Permits: 1, Slots: []int{0}, Resources: []string{"a"}},
	}
	l.Queue[0].Mode, l.Queue[0].Permits = api.Permit, 2
	mustBeInOrder(t, pageAt(t, f, lockPage), "3 of 4", "1 request waits", "Without a holder: <bdi>c<", "0 a", "carol",
		"1 &lt;b&gt;, 3 d", "alice", "bob", "2 permits", `<option value="3">alice`, "Take it away safely")

	l.HoldersCount, l.Limit = 150, 200 // the permits of the holders on later pages are unknown
	html := pageAt(t, f, lockPage)
	mustContain(t, html, "150 holders</strong> share 200 permits")
	if strings.Contains(html, "Without a holder") {
		t.Errorf("the page guesses: %s", html)
	}
}
