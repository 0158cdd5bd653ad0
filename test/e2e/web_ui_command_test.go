//go:build browser

package e2e

import (
	"bufio"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"lockd/internal/testing/proc"
	"lockd/test/internal/browser"
)

// startClusterWithOwnCA starts nodes whose certificates no browser trusts. Only the first has an admin token.
func startClusterWithOwnCA(t *testing.T, count int) []*proc.Node {
	t.Helper()
	c := proc.NewCluster(t, proc.Options{NodeCount: 1, NodeArgs: []string{"--secure", "--groups", "1"}})
	first := c.Nodes[0]
	start := func(n *proc.Node) {
		n.URL = strings.Replace(n.URL, "http://", "https://", 1)
		n.Start()
		n.AwaitReady(proc.Patience)
	}
	start(first)
	for _, name := range []string{"n2", "n3"}[:count-1] {
		invitation := regexp.MustCompile(`lockdj_\S+`).FindString(runOnNode(t, first, "access", "invite", name))
		n := c.PrepareTwin(first, filepath.Join(t.TempDir(), name))
		n.Name, n.Args = name, []string{
			"serve", "--secure", "--name", name, "--data-dir", n.DataDir, "--log-format", "json",
			"--listen", strings.TrimPrefix(n.URL, "http://"), "--peer-listen", n.PeerAddr(),
			"--join", first.PeerAddr(), "--invitation", invitation,
		}
		start(n)
		c.Nodes = append(c.Nodes, n)
	}
	return c.Nodes
}

// commandOnNode returns a command as root runs it on a node's machine.
func commandOnNode(t *testing.T, n *proc.Node, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(t.Context(), proc.BuildBinary(t), args...)
	cmd.Env = append(os.Environ(), "LOCKD_DATA_DIR="+n.DataDir, "LOCKD_ADDR="+strings.TrimPrefix(n.URL, "https://"))
	return cmd
}

// runOnNode returns the standard output of a commandOnNode.
func runOnNode(t *testing.T, n *proc.Node, args ...string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := commandOnNode(t, n, args...)
	cmd.Stderr = &stderr
	output, err := cmd.Output()
	if err != nil {
		t.Fatalf("lockd %q: %v: %s", args, err, &stderr)
	}
	return string(output)
}

// uiProcess is a running lockd ui.
type uiProcess struct {
	t       *testing.T
	cmd     *exec.Cmd
	address *url.URL
	stderr  strings.Builder // complete when exited is closed
	exited  chan struct{}
}

func startUI(t *testing.T, n *proc.Node, args ...string) *uiProcess {
	t.Helper()
	p := &uiProcess{t: t, cmd: commandOnNode(t, n, append([]string{"ui"}, args...)...), exited: make(chan struct{})}
	p.cmd.Env = append(p.cmd.Env, "SSH_CONNECTION=192.0.2.7 50000 192.0.2.1 22", "SUDO_USER=alice")
	p.cmd.Stderr = &p.stderr
	stdout, err := p.cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := p.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	line, err := bufio.NewReader(stdout).ReadString('\n')
	go func() {
		defer close(p.exited)
		p.cmd.Wait() // awaitExit checks the status
	}()
	t.Cleanup(func() { <-p.exited }) // the test's context has killed it
	if err != nil {
		<-p.exited
		t.Fatalf("lockd ui prints no address: %v: %s", err, &p.stderr)
	}
	if p.address, err = url.Parse(strings.TrimSpace(line)); err != nil {
		t.Fatal(err)
	}
	return p
}

// awaitExit checks the exit status and the messages.
func (p *uiProcess) awaitExit(status int, messages ...string) {
	p.t.Helper()
	proc.Eventually(p.t, proc.Patience, "lockd ui exits", func() bool {
		select {
		case <-p.exited:
			return true
		default:
			return false
		}
	})
	if got := p.cmd.ProcessState.ExitCode(); got != status || strings.Contains(p.stderr.String(), "lockd_") {
		p.t.Errorf("lockd ui exits with %d, want %d and no token:\n%s", got, status, &p.stderr)
	}
	for _, message := range messages {
		if !strings.Contains(p.stderr.String(), message) {
			p.t.Errorf("lockd ui does not print %q:\n%s", message, &p.stderr)
		}
	}
}

func (p *uiProcess) stop(signal syscall.Signal, messages ...string) {
	p.t.Helper()
	if err := p.cmd.Process.Signal(signal); err != nil {
		p.t.Fatal(err)
	}
	p.awaitExit(0, messages...)
}

// The command knows only the first node. The pages outlive it, and so do their buttons.
func TestUICommandOutlivesItsNode(t *testing.T) {
	nodes := startClusterWithOwnCA(t, 3)
	first := nodes[0]
	proc.Eventually(t, proc.Patience, "a node may fail", func() bool {
		return strings.Contains(runOnNode(t, first, "cluster", "status"), "tolerates the failure of 1 node")
	})
	runOnNode(t, first, "acquire", "--ttl", "10m", "--owner", "alice", "jobs/nightly")
	runOnNode(t, first, "acquire", "--ttl", "10m", "--owner", "bob", "jobs/a/../b")
	ui := startUI(t, first)
	tab := browser.OpenTab(t)
	tab.Open(ui.address.String())
	click(tab, `nav a[href="./locks"]`)
	tab.AwaitText("bob")
	click(tab, `main a[href*="lock="]`)
	tab.AwaitText("Held by bob")
	takeAway(tab)
	tab.AwaitText("lost it by force: stuck")
	requireNoStoredToken(t, tab)

	tab.Open(ui.address.String() + "locks/jobs/nightly")
	tab.Eval("document.querySelector('[name=reason]').value = 'stuck'") // this pauses the updates
	first.Kill()
	// Before a rejoin, the operator moves the directory away. It has the command's token and CA.
	if err := os.Rename(first.DataDir, first.DataDir+".old"); err != nil {
		t.Fatal(err)
	}
	takeAway(tab)
	tab.AwaitText("the form may or may not have taken effect")
	proc.Eventually(t, proc.Patience, "another node shows that the form was not retried", func() bool {
		tab.Open(ui.address.String() + "locks/jobs/nightly")
		words := strings.Fields(tab.Eval("document.body.innerText"))
		return strings.Contains(strings.Join(words, " "), "Held by alice")
	})
	takeAway(tab)
	tab.AwaitText("lost it by force: stuck")

	port := ui.address.Port()
	ui.stop(syscall.SIGINT, "as admin (rules: admin)", "ssh -N -L "+port+":127.0.0.1:"+port+" alice@192.0.2.1\n")
	tab.AwaitText("This page could not be updated")
}

func TestUICommandHasOnlyTheRightsOfItsToken(t *testing.T) {
	n := startClusterWithOwnCA(t, 1)[0]
	runOnNode(t, n, "acquire", "--ttl", "10m", "--owner", "alice", "jobs/nightly")
	token := runOnNode(t, n, "access", "token", "carol", "read:jobs/*")
	file := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(file, []byte(token), 0o600); err != nil {
		t.Fatal(err)
	}
	_, port, err := net.SplitHostPort(proc.FreeAddress(t))
	if err != nil {
		t.Fatal(err)
	}
	ui := startUI(t, n, "--token-file", file, "--port", port)
	output, err := commandOnNode(t, n, "ui", "--port", port).CombinedOutput()
	if err == nil || !strings.Contains(string(output), "choose another --port") {
		t.Errorf("a second command at the port: %v: %s", err, output)
	}

	tab := browser.OpenTab(t)
	tab.Open(ui.address.String() + "locks/other/a")
	tab.AwaitText("You may not see this")
	if text := tab.Eval("document.body.innerText"); strings.Contains(text, "Forget access token") {
		t.Errorf("the page names a button that it lacks:\n%s", text)
	}
	tab.Open(ui.address.String() + "locks/jobs/nightly")
	takeAway(tab)
	tab.AwaitText("force:jobs/nightly")
	tab.Open(ui.address.String() + "locks/jobs/nightly")
	tab.AwaitText("Held by alice")

	runOnNode(t, n, "access", "revoke", strings.Split(token, "_")[1])
	tab.AwaitText("no longer accepts the credentials of lockd ui")
	ui.stop(syscall.SIGTERM, "as carol (rules: read:jobs/*)")
	if output, err := commandOnNode(t, n, "ui", "--token-file", file).Output(); err == nil || len(output) > 0 {
		t.Errorf("lockd ui starts with a revoked token: %v: %s", err, output)
	}
}

func TestUICommandOnTheAdminSocketStopsWithItsNode(t *testing.T) {
	n := startClusterWithOwnCA(t, 1)[0]
	runOnNode(t, n, "acquire", "--ttl", "10m", "--owner", "alice@web1", "jobs/nightly")
	if err := os.Remove(filepath.Join(n.DataDir, "admin.token")); err != nil {
		t.Fatal(err)
	}
	ui := startUI(t, n)
	tab := browser.OpenTab(t)
	tab.Open(ui.address.String() + "leases/-?host=web1")
	tab.Eval("document.querySelector('[name=reason]').value = 'dead'")
	click(tab, "[name=at_once]")
	tab.AwaitText("Ended 1 lease.")
	n.Kill()
	ui.awaitExit(1, "so it stops when the node on this machine stops", "the node on this machine has stopped")

	n.Start()
	n.AwaitReady(proc.Patience)
	ui = startUI(t, n)
	n.Signal(syscall.SIGTERM)
	ui.awaitExit(1, "the node on this machine has stopped")
}
