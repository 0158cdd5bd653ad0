//go:build browser

package e2e

import (
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	lockclient "lockd/client"
	"lockd/internal/testing/proc"
	"lockd/test/internal/adapter"
	"lockd/test/internal/browser"
)

func readPage(t *testing.T, url string) string {
	t.Helper()
	response, err := http.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	html, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(html)
}

// --host knows the owners that the clients send by default.
func TestEndTheLeasesOfAllClientsOnAHost(t *testing.T) {
	t.Parallel()
	c := proc.StartCluster(t, proc.Options{NodeCount: 1})
	n := c.Nodes[0]
	host, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	goClient := lockclient.New(n.URL)
	goClient.TTL = 10 * time.Minute
	defer goClient.Close()
	if _, err := goClient.Lock(t.Context(), lockclient.Want{Name: "jobs/go"}); err != nil {
		t.Fatal(err)
	}
	lockd(t, "acquire", "--addr", n.URL, "--ttl", "10m", "jobs/acquire")
	job := startJob(t, c, "jobs/run", "held").wantLine("held")
	const python = `import lockd, os; lockd.Client(ttl=600).lock("jobs/python").__enter__(); os._exit(0)`
	const javaScript = `new (require("../../client/js").Client)({ttlMs: 600000})
		.request("jobs/js", () => process.exit(0))`
	for _, line := range [][]string{{"python3", "-B", "-c", python}, {"node", "-e", javaScript}} {
		cmd := exec.CommandContext(t.Context(), line[0], line[1:]...)
		cmd.Env = append(os.Environ(), "LOCKD_ADDR="+n.URL, "PYTHONPATH=../../client/python")
		if output, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", line[0], err, output)
		}
	}
	lockd(t, "acquire", "--addr", n.URL, "--ttl", "10m", "--owner", "ci@"+host+"8", "jobs/neighbour")
	output := lockd(t, "leases", "end", "--addr", n.URL, "--host", host, "--reason", "dead", "--yes")
	if !strings.Contains(output, "ended 5 leases; others can have 5 locks within 10m") {
		t.Error(output)
	}
	job.finish(124)
}

// A minimum hold keeps the lease of a dead holder for long, so its expiry says nothing about the holder.
func TestWebPagesShowDeadHoldersWithAHold(t *testing.T) {
	t.Parallel()
	n := proc.StartCluster(t, proc.Options{NodeCount: 1}).Nodes[0]
	for _, client := range adapter.Libraries {
		t.Run(string(client), func(t *testing.T) {
			t.Parallel()
			name := string(client) + "-job" // or the search for the owner java would find javascript too
			holder := adapter.Start(t, adapter.Options{
				CommandLine: client.CommandLine(t), Addrs: []string{n.URL}, Owner: name, TTL: 6 * time.Second,
			})
			command := adapter.Acquire(0, "jobs/"+name)
			command.HoldMillis = time.Hour.Milliseconds()
			if _, err := holder.Begin(command).AwaitGrant(t.Context()); err != nil {
				t.Fatal(err)
			}
			proc.Eventually(t, proc.Patience, "the first renewal has shortened the TTL", func() bool {
				return strings.Contains(readPage(t, n.URL+"/v1/leases?owner="+name), `"ttl":"6s"`)
			})
			holder.Stop()
			proc.Eventually(t, proc.Patience, "the holder is shown as dead", func() bool {
				return strings.Contains(readPage(t, n.URL+"/ui/locks/jobs/"+name), "probably dead")
			})
		})
	}
}

// A new leader has never heard from the holder. What is left of the hold must not pass for a recent renewal.
func TestWebPagesShowADeadHolderAfterAnElection(t *testing.T) {
	t.Parallel()
	n := proc.StartCluster(t, proc.Options{NodeCount: 1}).Nodes[0]
	grant := proc.PostJSON(n.URL, acquirePath("jobs", "nightly"), m{"ttl": "1h"}).RequireStatus(t, 200)
	lease := grant.StringField("lease")
	proc.PostJSON(n.URL, "/v1/leases/"+lease+"/keepalive", m{"ttl": "1s"}).RequireStatus(t, 200)
	n.Kill()
	n.Start()
	n.AwaitReady(proc.Patience)
	proc.Eventually(t, proc.Patience, "the holder is shown as dead", func() bool {
		return strings.Contains(readPage(t, n.URL+webLockPage), "probably dead")
	})
}

func TestWebPagesEndTheLeasesOfAHost(t *testing.T) {
	n := proc.StartCluster(t, proc.Options{NodeCount: 1}).Nodes[0]
	hold := func(owner, lock string) {
		proc.PostJSON(n.URL, acquirePath("jobs", lock), m{"ttl": "10m", "owner": owner}).RequireStatus(t, 200)
	}
	var holders sync.WaitGroup
	for worker := range 13 {
		holders.Go(func() {
			for i := range 77 { // 1,001 in all, one more than a form takes
				hold("ci@host-3", fmt.Sprint(worker, "-", i))
			}
		})
	}
	holders.Wait()
	hold("ci@host-38", "neighbour")
	tab := browser.OpenTab(t)
	tab.Open(n.URL + "/ui/locks?search=host-3")
	click(tab, `.links a[href$="host=host-3"]`)
	tab.AwaitText("These are the first 1,000 of 1,001.")
	tab.Eval("document.querySelector('[name=reason]').value = 'dead'")
	click(tab, "button.danger")
	tab.AwaitText("Ended 1,000 leases. Others can have 1,000 locks within 10 minutes")
	tab.AwaitText("1 lease with 1 lock")

	hold("ci@host-3", "later")
	click(tab, "[name=at_once]")
	tab.AwaitText("Ended 1 lease. Others can have 1 lock now.")
	if held := heldTokens(t, n.URL, "jobs"); len(held) != 2 || held["later"] == 0 || held["neighbour"] == 0 {
		t.Errorf("held: %v", held)
	}
}

// However often the button of a closed lock is pressed, it does not evict the waiter that it has let in.
func TestWebPagesOpenAClosedLockOnce(t *testing.T) {
	t.Parallel()
	n := proc.StartCluster(t, proc.Options{NodeCount: 1}).Nodes[0]
	const lock = "/v1/namespaces/jobs/locks/nightly"
	holdAndAwait(t, n, "")
	awaitQueue(t, n, "nightly", 1)
	proc.PostJSON(n.URL, lock+"/force-release", m{"reason": "hangs", "lock_delay": "1h"}).RequireStatus(t, 200)
	lastToken := proc.GetJSON(n.URL, lock).NumberField("last_token")
	form := url.Values{"closed_after": {fmt.Sprint(lastToken)}, "reason": {"off"}}
	press := func() {
		response, err := http.PostForm(n.URL+webLockPage, form)
		if err != nil {
			t.Error(err)
			return
		}
		response.Body.Close()
		if response.StatusCode != http.StatusOK && response.StatusCode != http.StatusConflict {
			t.Errorf("status %d", response.StatusCode)
		}
	}
	var presses sync.WaitGroup
	for range 16 {
		presses.Go(press)
	}
	presses.Wait()
	if html := readPage(t, n.URL+webLockPage); !strings.Contains(html, "Held by bob") {
		t.Errorf("bob does not hold the lock: %s", html)
	}
}

func TestEndTheLeasesOfAHostWithinOnesRules(t *testing.T) {
	t.Parallel()
	s := startSecuredCluster(t, proc.Options{NodeCount: 1})
	n := s.Nodes[0]
	for _, namespace := range []string{"mine", "readable", "hidden"} {
		body := m{"ttl": "10m", "owner": "ci@host-3"}
		acquire := lockclient.Request{Method: "POST", Path: acquirePath(namespace, "x"), Body: body}
		s.askAsAdmin(n, acquire).RequireStatus(t, 200)
	}
	token, _ := s.newToken("ops", "read:mine", "force:mine", "read:readable")
	args := []string{"leases", "end", "--addr", n.URL, "--host", "host-3", "--reason", "dead", "--yes"}
	cmd := exec.CommandContext(t.Context(), proc.BuildBinary(t), args...)
	cmd.Env = append(os.Environ(), "LOCKD_TOKEN="+token)
	output, err := cmd.CombinedOutput()
	isShown := map[string]bool{"ended 1 lease": true, "refused": true, "1 of 2 leases": true, "hidden": false}
	for text, want := range isShown {
		if cmd.ProcessState.ExitCode() != 1 || strings.Contains(string(output), text) != want {
			t.Errorf("%v, and wrong about %q:\n%s", err, text, output)
		}
	}
}
