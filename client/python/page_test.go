//go:build python

package python_test

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"lockd/client/lockdtest"
	"lockd/internal/testing/manual"
)

// The page's commands download the module, and its examples run with it as one program.
func TestPage(t *testing.T) {
	n := &testNode{Node: lockdtest.Start(t)}
	shell := manual.NewShell(t, "/bin/false") // the page does not run lockd
	shell.Rewrite = strings.NewReplacer("127.0.0.1:8080", n.Addr()).Replace
	n.moduleDir = shell.Dir

	source := `
create_report = lambda: "report"
save = lambda report, fence: say("saved", fence > 0)
connect_to = lambda address: (say("following", address), follower.close())
clean_up = lambda: say("cleaned up")
follower = lockd.Client()
def start_due_jobs(fence):
    say("scheduled")
    try:
        follow(follower)
    except lockd.ClientClosed:
        client.close()
`
	for _, b := range manual.Blocks(t, "docs/python.md", "") {
		if b.IsUnder("Web servers and task queues") {
			continue // TestPageWebApplication runs it
		}
		if strings.HasPrefix(b.Text(), "def follow") { // the leader calls it
			source = b.Text() + source
		} else if !b.IsShell() {
			source += b.Text()
		} else if reference := shell.Run(b); !strings.Contains(reference, "class LockLost") {
			t.Errorf("pydoc does not describe the module:\n%s", reference)
		}
	}
	p := n.start(t, source)
	p.want("saved True", "cleaned up", "scheduled", "following 10.0.0.7:9000")
	p.wantEnd()
	n.Take("jobs/cleanup")
	p = n.start(t, source)
	p.want("saved True", "held by lockdtest.Take", "scheduled", "following 10.0.0.7:9000")
	p.wantEnd()
}

func TestReferenceMutex(t *testing.T) {
	t.Parallel()
	p := startNode(t).start(t, `
client = lockd.Client()
create_report = lambda: "report"
save = lambda report, fence: say("saved", fence > 0)
`+manual.Blocks(t, "docs/reference-clients.md", "A reusable mutex")[0].Text())
	p.want("saved True")
	p.wantEnd()
}

// The page's application has a response for a free lock, a held one and a lost one.
func TestPageWebApplication(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	source := manual.Blocks(t, "docs/python.md", "Web servers and task queues")[0].Text() + `
def settle(name, fence):
    if name == "lost":
        locks.close()
    return fence
`
	source = strings.Replace(source, "wait=5", "wait=0.1", 1)
	if err := os.WriteFile(filepath.Join(n.moduleDir, "page.py"), []byte(source), 0o600); err != nil {
		t.Fatal(err)
	}
	n.Take("accounts/taken")
	addr := n.startFramework(t, "", strings.Fields("/usr/bin/python3 -m uvicorn --log-level warning --fd 3 page:app"))
	post := func(account string, wantStatus int) {
		resp, err := (&http.Client{Timeout: testTimeout}).Post("http://"+addr+"/accounts/"+account+"/settle", "", nil)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		if resp.StatusCode != wantStatus {
			t.Errorf("%s: got %s, want %d", account, resp.Status, wantStatus)
		}
	}
	post("alice", http.StatusOK)
	post("taken", http.StatusConflict)
	post("lost", http.StatusServiceUnavailable)
}
