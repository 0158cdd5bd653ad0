//go:build curl

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"lockd/api"
	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

// runbookFaults make the trouble of an alert, which the commands in its section then repair. The
// other sections are followed without a fault.
var runbookFaults = map[string]func(*testing.T, *proc.Cluster){
	"LockdNoLeader": func(t *testing.T, c *proc.Cluster) {
		c.Node("n2").Kill()
		c.Node("n3").Kill()
		awaitNodes(t, c, 1)
	},
	"LockdNodeDown": func(t *testing.T, c *proc.Cluster) {
		c.Node("n3").Kill()
		awaitNodes(t, c, 2)
	},
	"LockdZoneAtRisk": func(t *testing.T, c *proc.Cluster) {
		for i, n := range c.Nodes {
			n.Kill()
			n.Args = append(n.Args, "--zone", "abc"[i:i+1])
			n.Start()
			n.AwaitReady(proc.Patience)
		}
		proc.Eventually(t, proc.Patience, "the nodes have reported their zones", func() bool {
			nodes := proc.GetJSON(c.Nodes[0].URL, "/v1/cluster").RequireStatus(t, 200).Body["nodes"].([]any)
			return !slices.ContainsFunc(nodes, func(n any) bool { return n.(map[string]any)["zone"] == nil })
		})
		c.Node("n3").Kill()
		t.Cleanup(func() {
			c.Node("n3").Start()
			c.Node("n3").AwaitReady(proc.Patience)
			awaitNodes(t, c, 3)
		})
		awaitNodes(t, c, 2)
	},
	"LockdPeerUnreachable": func(t *testing.T, c *proc.Cluster) {
		c.Node("n3").Pause() // looks like a firewall that drops packets
		t.Cleanup(func() {
			c.Node("n3").Resume()
			awaitNodes(t, c, 3)
		})
		awaitNodes(t, c, 2)
	},
	"LockdLongWait": func(t *testing.T, c *proc.Cluster) {
		hold(t, c, "deploy of v7", "deploy")
		waitFor(t, c, newLease(t, c, "deploy of v8"), "deploy")
	},
	"LockdDeadlock": func(t *testing.T, c *proc.Cluster) {
		job1, job2 := hold(t, c, "job 1", "table1"), hold(t, c, "job 2", "table2")
		waitFor(t, c, job1, "table2")
		waitFor(t, c, job2, "table1")
		proc.Eventually(t, proc.Patience, "the deadlock is found", func() bool {
			found, _ := proc.GetJSON(c.Nodes[0].URL, "/v1/waits").RequireStatus(t, 200).Body["deadlocks"].([]any)
			return len(found) == 1
		})
	},
	"LockdJobRunFailed": func(t *testing.T, c *proc.Cluster) {
		url := c.Nodes[0].URL
		run := proc.PostJSON(url, acquirePath("jobs", "nightly"), m{}).RequireStatus(t, 200)
		failure := m{"lease": run.StringField("lease"), "exit_status": 3, "lock_delay": "2h"}
		proc.PostJSON(url, lockPath("jobs", "nightly")+"/release", failure).RequireStatus(t, 200)
	},
	"LockdHoldersDie": func(t *testing.T, c *proc.Cluster) {
		url := c.Nodes[0].URL
		proc.PostJSON(url, acquirePath("jobs", "nightly"), m{"ttl": "1s", "owner": "host 7"}).RequireStatus(t, 200)
		proc.Eventually(t, proc.Patience, "the lock has expired", func() bool {
			return proc.GetJSON(url, lockPath("jobs", "nightly")).RequireStatus(t, 200).Body["held"] == false
		})
	},
}

func newLease(t *testing.T, c *proc.Cluster, owner string) string {
	t.Helper()
	request := m{"namespace": "jobs", "ttl": "10m", "owner": owner}
	return proc.PostJSON(c.Nodes[0].URL, "/v1/leases", request).RequireStatus(t, 201).StringField("lease")
}

// hold takes a lock of the namespace jobs with a new lease, and returns the lease.
func hold(t *testing.T, c *proc.Cluster, owner, lock string) (lease string) {
	t.Helper()
	lease = newLease(t, c, owner)
	body := m{"lease": lease, "metadata": m{"call": "anna@example.com"}}
	proc.PostJSON(c.Nodes[0].URL, acquirePath("jobs", lock), body).RequireStatus(t, 200)
	return lease
}

// waitFor makes a lease wait for a lock of the namespace jobs, until the end of the test.
func waitFor(t *testing.T, c *proc.Cluster, lease, lock string) {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		proc.SendRequest(ctx, "POST", c.Nodes[0].URL, acquirePath("jobs", lock), m{"lease": lease, "wait": "5m"}, "")
	}()
	t.Cleanup(func() { stop(); <-done })
	proc.Eventually(t, proc.Patience, "the request waits", func() bool {
		return proc.GetJSON(c.Nodes[0].URL, lockPath("jobs", lock)).RequireStatus(t, 200).NumberField("queue_length") == 1
	})
}

// awaitNodes waits until the first node knows that this many nodes are up, and who leads the
// groups if these are a majority.
func awaitNodes(t *testing.T, c *proc.Cluster, up int) {
	t.Helper()
	proc.Eventually(t, proc.Patience, fmt.Sprintf("%d nodes are up", up), func() bool {
		var view api.Cluster
		raw, err := json.Marshal(proc.GetJSON(c.Nodes[0].URL, "/v1/cluster").RequireStatus(t, 200).Body)
		if err != nil || json.Unmarshal(raw, &view) != nil {
			t.Fatalf("%s: %v", raw, err)
		}
		nodes := slices.DeleteFunc(view.Nodes, func(n api.Node) bool { return !n.Up })
		led := slices.DeleteFunc(slices.Clone(view.Groups), func(g api.Group) bool { return g.Leader == "" })
		return len(nodes) == up && (up == 1 && len(led) == 0 || up > 1 && len(led) == len(view.Groups))
	})
}

// TestRunbook follows docs/runbook.md from its beginning to its end. All alerts share one cluster.
func TestRunbook(t *testing.T) {
	t.Parallel()
	c := proc.StartCluster(t, proc.Options{})
	host := runbookHost{c, t.TempDir()}
	if err := os.Symlink(proc.BuildBinary(t), host.dir+"/lockd"); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(host.dir+"/journalctl", []byte("#!/bin/sh\ncat journal\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(host.dir+"/report", []byte("#!/bin/sh\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	var headings []string
	sections := make(map[string][]*manual.Block)
	for _, b := range manual.Blocks(t, "docs/runbook.md", "") {
		heading := b.Headings[1]
		if sections[heading] == nil {
			headings = append(headings, heading)
		}
		sections[heading] = append(sections[heading], b)
	}
	for heading := range runbookFaults {
		if sections[heading] == nil {
			t.Errorf("the runbook has no commands for %s", heading)
		}
	}
	t.Run("credentials", func(t *testing.T) { followRunbookCredentials(t, sections[headings[0]]) })
	for _, alert := range headings[1:] {
		t.Run(alert, func(t *testing.T) {
			if fault := runbookFaults[alert]; fault != nil {
				fault(t, c)
			}
			for _, b := range sections[alert] {
				for _, s := range runbookSteps(t, b) {
					host.follow(t, s)
				}
			}
		})
	}
	for _, n := range c.Nodes {
		n.AwaitReady(proc.Patience)
	}
}

// followRunbookCredentials runs the runbook's introduction against a secured node.
func followRunbookCredentials(t *testing.T, blocks []*manual.Block) {
	local, remote, readiness := blocks[0], blocks[1], blocks[2]
	address := proc.FreeAddress(t)
	shell := manual.NewShell(t, proc.BuildBinary(t))
	shell.Rewrite = strings.NewReplacer("127.0.0.1:8080", address, "$HOME", "$PWD").Replace
	shell.Script("lockd serve --secure --data-dir data --listen " + address +
		" --peer-listen " + proc.FreeAddress(t) + " &")
	proc.Eventually(t, proc.Patience, "the node is ready", func() bool {
		return exec.Command("curl", "-fsk", "https://"+address+"/readyz").Run() == nil
	})
	if response := shell.Run(readiness); !strings.Contains(response, "ready") {
		t.Errorf("/readyz without a token: %s", response)
	}
	// The variables stand for the default address and directory. A node that has joined has no admin token.
	shell.Script("export LOCKD_ADDR=https://" + address + " LOCKD_DATA_DIR=data; rm -f data/admin.token")
	shell.Run(local)
	shell.Script("lockd access token alice admin --save lockd-admin; unset LOCKD_ADDR LOCKD_DATA_DIR")
	shell.Run(remote)
}

// runbookStep is a command with the lines that the document shows of its output.
type runbookStep struct {
	node, command string // node: where it runs, or ""
	output        []string
}

var runbookPrompt = regexp.MustCompile(`(?m)^(n\d)?\$ `)

// runbookSteps returns the steps of a console block, whose prompts may name a node, as in "n3$".
func runbookSteps(t *testing.T, b *manual.Block) (steps []runbookStep) {
	t.Helper()
	for _, s := range manual.ConsoleSteps(runbookPrompt.ReplaceAllString(b.Text(), "$$ ${1}:")) {
		node, command, _ := strings.Cut(strings.TrimSpace(s.Command), ":")
		steps = append(steps, runbookStep{node, command, slices.Collect(strings.Lines(s.Output))})
	}
	if len(steps) == 0 {
		t.Fatalf("%s:%d has no prompt", b.Page, b.Line)
	}
	return steps
}

// runbookHost is a machine with the commands of the runbook. Its journal is that of one node.
type runbookHost struct {
	cluster *proc.Cluster
	dir     string
}

// follow carries out a step, and compares its output with the document.
func (h *runbookHost) follow(t *testing.T, s runbookStep) {
	t.Helper()
	if slices.Contains(s.output, "tolerates the failure of 1 node\n") {
		// A node that has just started counts as no spare until the leaders have seen it keep up.
		proc.Eventually(t, proc.Patience, "the cluster has a spare node again", func() bool {
			view := proc.GetJSON(h.cluster.Nodes[0].URL, "/v1/cluster").RequireStatus(t, 200)
			return fmt.Sprint(view.Body["tolerated_failures"]) == "1"
		})
	}
	addrs, journal := strings.Join(h.cluster.NodeURLs(), ","), ""
	command := s.command
	if watch, grep, ok := strings.Cut(command, " | "); ok && strings.HasPrefix(watch, "lockd watch") {
		// It never exits by itself. Stop it after the first match, as a person would.
		command = fmt.Sprintf("exec 3< <(exec timeout 60 %s); %s -m1 <&3; status=$?; kill $!; exit $status", watch, grep)
	}
	if s.node != "" {
		n := h.cluster.Node(s.node)
		if command == "systemctl start lockd" {
			if n.HasExited() {
				n.Start()
				n.AwaitReady(proc.Patience)
			}
			return
		}
		addrs, journal = n.URL, n.OutputTail()
		command = strings.ReplaceAll(command, "/var/lib/lockd", n.DataDir)
	}
	if err := os.WriteFile(h.dir+"/journal", []byte(journal), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("bash", "-c", command)
	cmd.Dir = h.dir
	cmd.Env = append(os.Environ(), "LOCKD_ADDR="+addrs, "PATH="+h.dir+":"+os.Getenv("PATH"))
	output, err := cmd.CombinedOutput()
	t.Logf("%s\n%s", s.command, output)
	if err != nil {
		t.Errorf("%s: %v", s.command, err)
	}
	printed := strings.Split(string(output), "\n")
	for _, line := range s.output {
		i := slices.IndexFunc(printed, func(p string) bool { return isLikeShown(p, line) })
		if i < 0 {
			t.Errorf("%s does not print a line such as %q", s.command, line)
			continue
		}
		printed = printed[i+1:]
	}
}

// isLikeShown reports whether a line begins with the words that the document shows. Words with
// digits differ from run to run.
func isLikeShown(printed, shown string) bool {
	got, want := strings.Fields(printed), strings.Fields(shown)
	return len(got) >= len(want) && slices.EqualFunc(got[:len(want)], want, func(g, w string) bool {
		return g == w || strings.ContainsAny(g, "0123456789") && strings.ContainsAny(w, "0123456789")
	})
}
