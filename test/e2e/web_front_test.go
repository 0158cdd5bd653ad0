//go:build browser

package e2e

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"

	"lockd/internal/testing/proc"
	"lockd/test/internal/browser"
)

func TestFrontPageLeadsWithTrouble(t *testing.T) {
	url := proc.StartCluster(t, proc.Options{}).Nodes[0].URL
	ctx, cancel := context.WithCancel(t.Context())
	var waiters sync.WaitGroup
	defer waiters.Wait()
	defer cancel()
	hold := func(namespace, lock string, body m) string {
		return proc.PostJSON(url, acquirePath(namespace, lock), body).RequireStatus(t, 200).StringField("lease")
	}
	queue := func(namespace, lock string, body m) {
		body["wait"] = "10m"
		waiters.Go(func() { proc.SendRequest(ctx, http.MethodPost, url, acquirePath(namespace, lock), body, "") })
	}
	tab := browser.OpenTab(t)
	hold("services", "scheduler", m{"ttl": "10m", "owner": "app-1"})
	queue("services", "scheduler", m{"owner": "app-2"})
	tab.Open(url + "/ui/")
	tab.AwaitText("app-2")
	// As in a minimum hold, the earlier, longer TTL keeps the lease of a holder that has stopped renewing.
	dead := hold("deploy", "production", m{"ttl": "10m", "owner": "ci-3 deploy 4711"})
	proc.PostJSON(url, "/v1/leases/"+dead+"/keepalive", m{"ttl": "1s"}).RequireStatus(t, 200)
	for i := range 3 {
		queue("deploy", "production", m{"owner": fmt.Sprint("ci-7 deploy ", 4712+i)})
	}
	billing := hold("db", "orders", m{"ttl": "10m", "owner": "billing"})
	export := hold("db", "invoices", m{"ttl": "10m", "owner": "export"})
	queue("db", "invoices", m{"lease": billing})
	queue("db", "orders", m{"lease": export})
	proc.Eventually(t, proc.Patience, "the page shows the trouble", func() bool {
		update(t, tab)
		return tab.Eval("document.querySelector('h2').textContent") == "1 deadlock and 1 lock with a silent holder"
	})
	locks := tab.Eval("String([...document.querySelectorAll('.awaited .namespace')].map(e => e.textContent))")
	if want := "db/,db/,deploy/,services/"; locks != want {
		t.Errorf("the rows are %s, want %s", locks, want)
	}

	long := strings.Repeat("W", 120)
	hold("jobs", long, m{"ttl": "10m", "owner": "<img src=x>\u202e" + long})
	queue("jobs", long, m{"owner": long})
	proc.Eventually(t, proc.Patience, "the owner is shown as text", func() bool {
		update(t, tab)
		return strings.Contains(tab.Eval("document.body.innerText"), "<img src=x>[U+202E]")
	})
	const overflow = "String([document.documentElement, document.querySelector('.awaited')]" +
		".some(e => e.scrollWidth > e.clientWidth))"
	for _, width := range []int64{360, 660, 820, 1280} {
		tab.SetScreen(width, 600, "dark")
		if tab.Eval(overflow) != "false" {
			t.Errorf("the page is wider than %d px", width)
		}
	}
}
