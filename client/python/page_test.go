//go:build python

package python_test

import (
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
fetch_issues = lambda: say("fetched")
transfer = lambda sender, receiver, amount: say("transferred", amount)
train = lambda gpu: say("trained on", gpu)
run_tests = lambda device: say("tested", device in ("pixel-7", "pixel-8", "iphone-15"))
deploy = lambda: say("deployed")
send_invoices = lambda: say("invoiced")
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
		if strings.HasPrefix(b.Text(), "def follow") { // the leader calls it
			source = b.Text() + source
		} else if !b.IsShell() {
			source += b.Text()
		} else if reference := shell.Run(b); !strings.Contains(reference, "class LockLost") {
			t.Errorf("pydoc does not describe the module:\n%s", reference)
		}
	}
	p := n.start(t, source)
	p.want("saved True", "saved True", "fetched", "tested True", "trained on 0", "deployed")
	p.want("transferred 100", "cleaned up", "invoiced", "False [] 0", "scheduled", "following 10.0.0.7:9000")
	p.wantEnd()
	n.Take("jobs/cleanup")
	p = n.start(t, source)
	p.want("saved True", "saved True", "fetched", "tested True", "trained on 0", "deployed")
	p.want("transferred 100", "held by lockdtest.Take")
	p.want("True ['lockdtest.Take'] 0", "scheduled", "following 10.0.0.7:9000")
	p.wantEnd()
}
