//go:build python

package python_test

import (
	"slices"
	"strings"
	"testing"

	"lockd/client/lockdtest"
	"lockd/internal/testing/manual"
)

// pageExamples returns the Python examples of the page: those for asyncio, or those for the blocking client.
func pageExamples(t *testing.T, forAsyncio bool) []*manual.Block {
	return slices.DeleteFunc(manual.LibraryExamples(t), func(b *manual.Block) bool {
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
save_row = lambda row, fence: say(row)
clean_up = lambda: say("cleaned up")
send_invoices = lambda lock: say("invoiced")
follower = lockd.Client()
def start_due_jobs(fence):
    say("scheduled")
    follow(follower)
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
	p.want("saved True", "cleaned up", "north", "invoiced", "scheduled", "following 10.0.0.7:9000")
	p.wantEnd()
	n.Take("jobs/cleanup")
	p = n.start(t, source)
	p.want("saved True", "held by lockdtest.Take", "north", "scheduled", "following 10.0.0.7:9000")
	p.wantEnd()
}

// The page's view has a response for a free lock, a held one, a lost one and an outage.
func TestPageWebApplication(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	n.Take("accounts/taken")
	view := manual.Blocks(t, "docs/clients.md", "Web servers")[0].Text()
	patientView := strings.Replace(view, "max_outage=0.5", "max_outage=60", 1) // a busy machine is no outage
	p := n.start(t, patientView+`
logging.disable()
def settle(name, fence):
    if name == "lost":
        locks.close()
    return "settled"
for name in "alice", "taken", "lost":
    say(settle_account(name)[1])
`+view+`
import socket
with socket.socket() as unreachable:
    unreachable.bind(("127.0.0.1", 0))
    locks = lockd.Client("%s:%d" % unreachable.getsockname())
    say(settle_account("alice")[1])
`)
	p.want("200", "409", "503", "503")
	p.wantEnd()
}

func TestPageAsyncioJob(t *testing.T) {
	t.Parallel()
	blocks := manual.Blocks(t, "docs/jobs.md", "A job in a program")
	i := slices.IndexFunc(blocks, func(b *manual.Block) bool { return strings.Contains(b.Text(), "async def") })
	if i < 0 {
		t.Fatal("the section has no example for asyncio")
	}
	p := startAsyncioNode(t).start(t, blocks[i].Text()+`
import asyncio, lockd_asyncio
async def send_invoices(lock): say("invoiced")
async def main():
    async with lockd_asyncio.Client() as client:
        say(await invoice(client), await invoice(client))
asyncio.run(main())
`)
	p.want("invoiced", "True False")
	p.wantEnd()
}
