//go:build python

package python_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"lockd/client/lockdtest"
	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/testca"
)

// pageExamples returns the Python examples of the manual that form one program: those for asyncio, or those for the
// blocking client. The reference comes before the guide's leader, which closes the client.
func pageExamples(t *testing.T, forAsyncio bool) []*manual.Block {
	guide := slices.DeleteFunc(parsePage(t, "docs/python.md"), hasOwnTest)
	leader := slices.IndexFunc(guide, func(b *manual.Block) bool { return b.IsUnder("A leader") })
	if leader < 0 {
		t.Fatal("the guide has no leader")
	}
	blocks := slices.Insert(guide, leader, parsePage(t, "docs/clients.md")...)
	return slices.DeleteFunc(blocks, func(b *manual.Block) bool {
		return b.Language != "python" || isForAsyncio(b) != forAsyncio
	})
}

func parsePage(t *testing.T, page string) []*manual.Block {
	return manual.Parse(page, manual.Read(t, page))
}

func isForAsyncio(b *manual.Block) bool { return strings.Contains(b.Text(), "async def") }

// hasOwnTest reports whether an example of the guide needs a setup of its own, which another test has.
func hasOwnTest(b *manual.Block) bool {
	isWholeProgram := b.IsUnder("A whole program") && !isForAsyncio(b)
	needsSecuredNode := b.IsUnder("Connect") && strings.Contains(b.Text(), "token_file")
	return isWholeProgram || needsSecuredNode || b.IsUnder("Web servers") || b.IsUnder("Tasks in Celery")
}

// startPageNode starts a node whose programs use the modules that the page's command downloads.
func startPageNode(t *testing.T) *testNode {
	n := &testNode{Node: lockdtest.Start(t)}
	shell := manual.NewShell(t, "/bin/false") // the page does not run lockd
	shell.Rewrite = strings.NewReplacer("127.0.0.1:8080", n.Addr()).Replace
	n.moduleDir = shell.Dir
	shell.Run(parsePage(t, "docs/python.md")[0])
	if reference, _ := shell.Script("python3 -m pydoc lockd"); !strings.Contains(reference, "class LockLost") {
		t.Errorf("pydoc does not describe the module:\n%s", reference)
	}
	return n
}

// The guide's commands download the same modules from an open node, and from a secured one.
func TestPageInstall(t *testing.T) {
	t.Parallel()
	blocks := manual.Blocks(t, "docs/python.md", "Install")
	listen := proc.FreeAddress(t)
	shell := manual.NewShell(t, proc.BuildBinary(t), "LOCKD_LISTEN="+listen)
	shell.Rewrite = strings.NewReplacer("127.0.0.1:8080", startNode(t).Addr()).Replace
	shell.Run(blocks[0])
	shell.Script(`mkdir open; mv lockd.py lockd_asyncio.py open
lockd serve --secure --peer-listen 127.0.0.1:0 &
until lockd health --secure; do kill -0 $!; sleep 0.1; done
lockd access token reports 'lock:reports/*' --save reports`)
	shell.Run(blocks[1])
	shell.Script("cmp lockd.py open/lockd.py; cmp lockd_asyncio.py open/lockd_asyncio.py")
}

// Two copies of the guide's program take turns, and print what the guide shows.
func TestPageWholeProgram(t *testing.T) {
	t.Parallel()
	n := startPageNode(t)
	blocks := manual.Blocks(t, "docs/python.md", "A whole program")
	if err := os.WriteFile(filepath.Join(n.moduleDir, "report.py"), []byte(blocks[0].Text()), 0o600); err != nil {
		t.Fatal(err)
	}
	shell := manual.NewShell(t, "/bin/false", "LOCKD_ADDR="+n.Addr(), "MODULES="+n.moduleDir)
	shell.Script(`cd "$MODULES"`)
	shell.Run(blocks[1])
}

func TestPageSecuredCluster(t *testing.T) {
	t.Parallel()
	ca := testca.New(t)
	server := testca.WriteFiles(t, t.TempDir(), ca.Issue(testca.Request{DNSNames: []string{"lockd.test"}}), ca)
	node := proc.NewCluster(t, proc.Options{NodeCount: 1, NodeArgs: []string{
		"--secure", "--tls-cert", server.Certificate, "--tls-key", server.Key,
	}}).Nodes[0]
	node.Start()
	addr, tokenFile := strings.TrimPrefix(node.URL, "http://"), filepath.Join(node.DataDir, "admin.token")
	proc.Eventually(t, proc.Patience, "the node accepts its access token", func() bool {
		return exec.Command(proc.BuildBinary(t), "status", "jobs/secured",
			"--addr", "https://"+addr, "--cacert", server.Authorities, "--token-file", tokenFile).Run() == nil
	})
	example := strings.NewReplacer(
		"10.0.0.1:8080", addr, "10.0.0.2:8080", addr, "10.0.0.3:8080", addr,
		"/etc/myapp/lockd.token", tokenFile, "/etc/myapp/ca.pem", server.Authorities,
	).Replace(manual.Blocks(t, "docs/python.md", "Connect")[1].Text())
	p := startNode(t).startWithAddrs(t, proc.RefusingAddress(t), example+`
with client.lock("jobs/secured"):
    say("locked")
`)
	p.want("locked")
	p.wantEnd()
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
		if strings.HasPrefix(b.Text(), "def follow") { // the leader calls it
			source = b.Text() + source
		} else {
			source += b.Text()
		}
	}
	p := n.start(t, source)
	p.want("saved True", "cleaned up", "invoiced", "total", "scheduled", "following 10.0.0.7:9000")
	p.wantEnd()
	n.Take("jobs/cleanup")
	p = n.start(t, source)
	p.want("saved True", "held by lockdtest.Take", "total", "scheduled", "following 10.0.0.7:9000")
	p.wantEnd()
}

func TestPageAsyncioJob(t *testing.T) {
	t.Parallel()
	call := manual.Blocks(t, "docs/python.md", "A scheduled job")[0].Text()
	p := startAsyncioNode(t).start(t, "async def invoice(client): "+strings.Replace(call, "ran =", "return await", 1)+`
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
