//go:build python

package python_test

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"lockd/client/lockdtest"
	"lockd/internal/testing/manual"
)

// pageExamples returns the Python examples of the page: those for asyncio, or those for the blocking client.
func pageExamples(t *testing.T, forAsyncio bool) []*manual.Block {
	const page = "docs/clients.md"
	return slices.DeleteFunc(manual.Parse(page, manual.Read(t, page)), func(b *manual.Block) bool {
		return b.Language != "python" || strings.Contains(b.Text(), "async def") != forAsyncio
	})
}

// startPageNode starts a node whose programs use the modules that the page's command downloads.
func startPageNode(t *testing.T) *testNode {
	n := &testNode{Node: lockdtest.Start(t)}
	shell := manual.NewShell(t, "/bin/false") // the page does not run lockd
	shell.Rewrite = strings.NewReplacer("127.0.0.1:8080", n.Addr()).Replace
	n.moduleDir = shell.Dir
	shell.Run(manual.Blocks(t, "docs/clients.md", "Python")[0])
	if reference, _ := shell.Script("python3 -m pydoc lockd"); !strings.Contains(reference, "class LockLost") {
		t.Errorf("pydoc does not describe the module:\n%s", reference)
	}
	return n
}

// The page's examples for the blocking client run as one program.
func TestPage(t *testing.T) {
	n := startPageNode(t)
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
	for _, b := range pageExamples(t, false) {
		if b.IsUnder("Web servers") {
			continue // TestPageWebApplication runs it
		}
		if strings.HasPrefix(b.Text(), "def follow") { // the leader calls it
			source = b.Text() + source
		} else {
			source += b.Text()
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

// The page's application has a response for a free lock, a held one and a lost one.
func TestPageWebApplication(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	source := manual.Blocks(t, "docs/clients.md", "Web servers")[0].Text() + `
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
