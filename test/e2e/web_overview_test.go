//go:build browser

package e2e

import (
	"fmt"
	"io"
	"regexp"
	"testing"

	"lockd/internal/testing/proc"
	"lockd/test/internal/browser"
)

// A visitor types a node's address, sees what clients of another node have done, and follows a failure to the runbook.
func TestWebPagesShowTheWholeCluster(t *testing.T) {
	c := proc.StartCluster(t, proc.Options{})
	for i := range 12 {
		proc.PostJSON(c.Nodes[1].URL, acquirePath(fmt.Sprint("ns", i), "a"), m{"ttl": "10m"}).RequireStatus(t, 200)
	}
	backup, err := proc.OpenStream(t.Context(), c.Nodes[1].URL, "/v1/cluster/backup", "")
	if err != nil {
		t.Fatal(err)
	}
	defer backup.Close()
	if _, err := io.Copy(io.Discard, backup); err != nil {
		t.Fatal(err)
	}
	tab := browser.OpenTab(t)
	tab.Open(c.Nodes[0].URL)
	tab.AwaitURL("/ui/")
	tab.AwaitText("cluster " + proc.GetJSON(c.Nodes[0].URL, "/v1/cluster").StringField("id")[:8])
	tab.AwaitText("Locks held 12")
	tab.AwaitText("The whole cluster, with 12 leases")

	click(tab, `header a[href="./cluster"]`)
	tab.AwaitText("ago, from n2")
	c.Nodes[2].Kill()
	tab.AwaitText("n3 does not answer")
	const partsOfN3 = `String([...document.querySelectorAll('.groups [data-label=n3]')].map(td => td.textContent))`
	if got := tab.Eval(partsOfN3); !regexp.MustCompile(`^down(,down)+$`).MatchString(got) {
		t.Errorf("the groups show n3 as %s", got)
	}
	click(tab, ".nodes a.silent")
	tab.AwaitURL("/ui/runbook#lockdnodedown")
	if top := tab.Eval("String(Math.abs(Math.round(document.getElementById('lockdnodedown').getBoundingClientRect().top)))"); top != "0" {
		t.Errorf("the section begins %s px from the top", top)
	}
}

func TestWebPagesTakeAPermitFromTheChosenHolder(t *testing.T) {
	n := proc.StartCluster(t, proc.Options{NodeCount: 1}).Nodes[0]
	for _, owner := range []string{"alice", "bob"} {
		permit := m{"ttl": "10m", "mode": "permit", "limit": 2, "owner": owner}
		proc.PostJSON(n.URL, acquirePath("jobs", "nightly"), permit).RequireStatus(t, 200)
	}
	tab := browser.OpenTab(t)
	tab.Open(n.URL + webLockPage)
	tab.AwaitText("2 of 2")
	tab.Eval("document.querySelector('select').selectedIndex = 2; " + updateNow)
	tab.AwaitText("not updated while you write")
	takeAway(tab)
	tab.AwaitText("bob lost it by force: stuck")
	tab.AwaitText("1 of 2")
}
