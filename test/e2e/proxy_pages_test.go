//go:build browser

package e2e

import (
	"net/url"
	"strings"
	"testing"

	lockclient "lockd/client"
	"lockd/internal/testing/proc"
	"lockd/test/internal/browser"
)

// pagesURL returns the address of the pages under a DNS name. Over plain HTTP, the browser then sends no
// Sec-Fetch-Site, as in a company's network, and the node has to go by Origin.
func pagesURL(proxyAddr, host string) string {
	return "http://" + strings.Replace(proxyAddr, "127.0.0.1", host, 1) + "/ui/"
}

func click(tab *browser.Tab, selector string) {
	tab.Eval("document.querySelector('" + selector + "').click(); ''")
}

// takeAway submits the form on the page of a lock.
func takeAway(tab *browser.Tab) {
	tab.AwaitText("Take it away")
	tab.Eval("document.querySelector('[name=reason]').value = 'stuck'")
	click(tab, "[name=at_once]")
}

func TestWebPagesBehindProxies(t *testing.T) {
	args := []string{"--groups", "1", "--allowed-hosts", "lockd.example"}
	n := proc.StartCluster(t, proc.Options{NodeCount: 1, NodeArgs: args}).Nodes[0]
	hold := func(namespace, owner string) {
		path := "/v1/namespaces/" + namespace + "/locks/-/acquire?lock=" + url.QueryEscape("/a/../b")
		proc.PostJSON(n.URL, path, m{"ttl": "10m", "owner": owner}).RequireStatus(t, 200)
	}
	openLock := func(tab *browser.Tab, pages, namespace string) {
		tab.Open(pages)
		tab.Eval("document.getElementById('search').value = '" + namespace + "/'")
		click(tab, "header button")
		tab.AwaitURL("=" + namespace) // the first page may show the lock too
		tab.AwaitText(namespace + "//a/../b")
		click(tab, "a.lock")
	}
	tab := browser.OpenTab(t)
	for _, config := range plainProxyConfigs(t) {
		if config.subPath == "" && config.isDocumented {
			continue // for a browser, these differ from the others only in lacking the sub-path
		}
		t.Log(config.name)
		pages := pagesURL(config.start(t, n, n, ""), "lockd.example")
		hold(config.name, "alice")
		openLock(tab, pages, config.name)
		takeAway(tab)
		tab.AwaitText("lost it by force: stuck")
		hold(config.name, "bob")
		update(t, tab)
		tab.AwaitText("Held by bob")

		// The lock's page is deeper than the others, and must work as the first page too.
		tab.Open(tab.Eval("location.href"))
		tab.AwaitText("Held by bob")
		if tab.Eval("String(document.styleSheets[0].cssRules.length > 0)") != "true" {
			t.Error("the page has no styles")
		}
		for _, page := range [][2]string{{"cluster", "Groups"}, {"", "Nobody waits"}} {
			click(tab, `header a[href="./`+page[0]+`"]`)
			tab.AwaitText(page[1])
			got := tab.Eval("location.href + ' ' + document.querySelector('header [aria-current]').href")
			if want := pages + page[0]; got != want+" "+want {
				t.Errorf("the address and the marked link are %s, want %s", got, want)
			}
		}
		tab.Eval("history.go(-2); ''")
		tab.AwaitText("Held by bob")
	}

	proxyAddr := decodingNginx.start(t, n, n, "")
	hold("jobs", "alice")
	openLock(tab, pagesURL(proxyAddr, "unknown.example"), "jobs")
	takeAway(tab)
	tab.AwaitText(`if "unknown.example" is your proxy for this node, add that name to --allowed-hosts`)

	tab.DisableScripts()
	openLock(tab, pagesURL(proxyAddr, "lockd.example"), "jobs")
	takeAway(tab)
	tab.AwaitText("lost it by force: stuck")
}

func TestWebPagesAskForATokenBehindAProxy(t *testing.T) {
	c := startSecuredCluster(t, proc.Options{NodeCount: 1, NodeArgs: []string{"--allowed-hosts", "lockd.example"}})
	n := c.Nodes[0]
	hold := lockclient.Request{Method: "POST", Path: acquirePath("jobs", "-") + "?lock=a%2Fb", Body: m{"ttl": "10m"}}
	c.askAsAdmin(n, hold).RequireStatus(t, 200)
	tab := browser.OpenTab(t)
	tab.Open(pagesURL(decodingNginx.start(t, n, n, ""), "lockd.example") + "locks/jobs/-?lock=a%2Fb")
	tab.AwaitText("Access token")
	tab.Eval("document.getElementById('token').value = '" + c.adminToken + "'")
	click(tab, "#token-form button")
	takeAway(tab)
	tab.AwaitText("lost it by force: stuck")

	// Under a sub-path, the proxy's other applications could read what the pages store.
	for _, config := range plainProxyConfigs(t) {
		if config.subPath == "" {
			continue
		}
		t.Log(config.name)
		tab.Open(pagesURL(config.start(t, n, n, ""), "lockd.example") + "cluster")
		enterToken(t, tab, c.adminToken)
		tab.AwaitText("Groups")
		requireNoStoredToken(t, tab)
		click(tab, "#forget-token")
		tab.AwaitText("Who are you?")
	}
}
