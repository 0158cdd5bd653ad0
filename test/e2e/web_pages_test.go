//go:build browser

package e2e

import (
	"context"
	"strings"
	"testing"

	"github.com/chromedp/chromedp/kb"

	lockclient "lockd/client"
	"lockd/internal/testing/proc"
	"lockd/test/internal/browser"
)

const webLockPage = "/ui/locks/jobs/nightly"

// holdAndAwait lets alice hold the lock jobs/nightly, and bob wait for it.
func holdAndAwait(t *testing.T, n *proc.Node, accessToken string) {
	t.Helper()
	ask := func(body m) proc.Response {
		return proc.SendAs(context.Background(), accessToken, n.URL, lockclient.Request{Method: "POST", Path: acquirePath("jobs", "nightly"), Body: body})
	}
	ask(m{"ttl": "10m", "owner": "alice"}).RequireStatus(t, 200)
	answered := make(chan struct{})
	go func() {
		defer close(answered)
		ask(m{"ttl": "10m", "owner": "bob", "wait": "5m"})
	}()
	t.Cleanup(func() {
		n.Kill()
		<-answered
	})
}

// focusByKeyboard presses Tab until an element has the focus.
func focusByKeyboard(t *testing.T, tab *browser.Tab, selector string) {
	t.Helper()
	for range 30 {
		if tab.Eval("String(document.activeElement.matches('"+selector+"'))") == "true" {
			return
		}
		tab.Press(kb.Tab)
	}
	t.Fatalf("the keyboard does not reach %s", selector)
}

// updateNow lets the script update the page, as it does when its tab is shown again.
const updateNow = "document.dispatchEvent(new Event('visibilitychange')); ''"

// update returns when the content of the page is new.
func update(t *testing.T, tab *browser.Tab) {
	t.Helper()
	tab.Eval("document.getElementById('main').dataset.old = 'yes'; " + updateNow)
	proc.Eventually(t, proc.Patience, "the page is updated", func() bool {
		return tab.Eval("document.getElementById('main').dataset.old || ''") == ""
	})
}

// Somebody finds the longest wait and takes the lock away, with the keyboard alone and with or without
// the script. With it, the page then shows by itself who has the lock.
func TestWebPagesTakeALockAway(t *testing.T) {
	for name, hasScript := range map[string]bool{"with script": true, "without script": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := proc.StartCluster(t, proc.Options{NodeCount: 1}).Nodes[0]
			holdAndAwait(t, n, "")
			tab := browser.OpenTab(t)
			if !hasScript {
				tab.DisableScripts()
			}
			tab.Open(n.URL + "/ui/")
			tab.AwaitText("bob")
			focusByKeyboard(t, tab, "main a.lock")
			if hasScript {
				update(t, tab)
				if tab.Eval("document.activeElement.className") != "lock" {
					t.Error("an update of the page takes the focus away")
				}
			}
			tab.Press(kb.Enter)
			tab.AwaitText("Take it away")
			focusByKeyboard(t, tab, "input[name=reason]")
			tab.Type("its host ")
			if hasScript {
				tab.Eval(updateNow)
				tab.AwaitText("not updated while you write")
			}
			tab.Type("is dead")
			tab.Press(kb.Enter)
			tab.AwaitText("The next one can have it in 10 minutes")
			tab.AwaitText("lost it by force: its host is dead")
			if !hasScript {
				return
			}
			proc.PostJSON(n.URL, "/v1/namespaces/jobs/locks/nightly/force-release", m{"reason": "alice has stopped", "lock_delay": "0s"}).RequireStatus(t, 200)
			tab.AwaitText("Held by bob")
		})
	}
}

// enterToken fills in the form that asks for an access token.
func enterToken(t *testing.T, tab *browser.Tab, accessToken string) {
	t.Helper()
	tab.AwaitText("Who are you?")
	focusByKeyboard(t, tab, "#token")
	tab.Type(accessToken)
	tab.Press(kb.Enter)
}

// requireNoStoredToken fails if the browser has stored anything for the page's origin.
func requireNoStoredToken(t *testing.T, tab *browser.Tab) {
	t.Helper()
	if stored := tab.Eval("document.cookie + JSON.stringify({...localStorage, ...sessionStorage})"); stored != "{}" {
		t.Fatalf("the browser has stored %s", stored)
	}
}

// With access control, the script asks for a token and sends it, also when it opens other pages, and after a reload.
// Without the script, the page names the command that shows the same.
func TestWebPagesAskForAToken(t *testing.T) {
	c := startSecuredCluster(t, proc.Options{NodeCount: 1})
	n := c.Nodes[0]
	holdAndAwait(t, n, c.adminToken)
	tab := browser.OpenTab(t)
	tab.Open(n.URL + webLockPage)
	tab.AwaitText("lockd access token NAME read")
	enterToken(t, tab, c.adminToken)
	tab.AwaitText("Held by alice")
	focusByKeyboard(t, tab, "header a[href=\"./cluster\"]")
	tab.Press(kb.Enter)
	tab.AwaitText("Groups")
	kept := tab.Eval("document.cookie + JSON.stringify({...localStorage}) + location.href")
	if kept != "{}"+n.URL+"/ui/cluster" {
		t.Errorf("the cookies, the local storage and the address outlast the tab, and have %s", kept)
	}
	tab.Open(n.URL + webLockPage)
	tab.AwaitText("Held by alice")

	focusByKeyboard(t, tab, "#forget-token")
	tab.Press(kb.Enter)
	tab.AwaitText("Who are you?")
	requireNoStoredToken(t, tab)
	if strings.Contains(tab.Eval("document.body.innerText"), "Forget access token") {
		t.Error("the page offers to forget a token, and has none")
	}

	tab.DisableScripts()
	tab.Open(n.URL + webLockPage)
	tab.AwaitText("lockd status")
}

// A token that merely lacks a rule is still good for the other pages. One that the node refuses is good for nothing.
func TestWebPagesForgetARefusedToken(t *testing.T) {
	c := startSecuredCluster(t, proc.Options{NodeCount: 1})
	n := c.Nodes[0]
	holdAndAwait(t, n, c.adminToken)
	reader, id := c.newToken("carol", "read")
	tab := browser.OpenTab(t)
	tab.Open(n.URL + webLockPage)
	enterToken(t, tab, reader)
	tab.AwaitText("Held by alice")
	takeAway(tab)
	proc.Eventually(t, proc.Patience, "the page shows the refusal", func() bool {
		return tab.Eval("String(document.querySelector('[role=alert], .nobody') !== null)") == "true"
	})
	tab.Open(n.URL + webLockPage)
	tab.AwaitText("Held by alice")

	revoke := lockclient.Request{Method: "DELETE", Path: "/v1/access/tokens/" + id}
	c.askAsAdmin(n, revoke).RequireStatus(t, 200)
	tab.Eval(updateNow)
	tab.AwaitText("Who are you?")
	requireNoStoredToken(t, tab)
}
