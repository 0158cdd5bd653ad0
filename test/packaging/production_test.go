//go:build systemd

package packaging

import (
	"encoding/json"
	"net/url"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"lockd/api"
	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

var (
	invitationText = regexp.MustCompile(`lockdj_\S+`)
	printedJoin    = regexp.MustCompile(`(?m)^lockd join .*\n.*\nEND$`)
)

// enter runs a block in root's home directory, and returns its output. replacements are pairs of the page's text and
// what the page tells the reader to put in its place. The commands of a console block must print what it shows.
func (c *container) enter(b *manual.Block, replacements ...string) string {
	c.t.Helper()
	text := strings.NewReplacer(replacements...).Replace(b.Text())
	var shown string
	if b.Language == "console" {
		steps := manual.ConsoleSteps(text)
		text = ""
		for _, step := range steps {
			text += step.Command
			shown += step.Output
		}
	}
	output := c.run("timeout", "120", "bash", "-ec", "cd; "+strings.ReplaceAll(text, "amd64", c.architecture))
	if b.Language == "console" {
		for _, difference := range manual.Differences(shown, output) {
			c.t.Errorf("%s:%d: %s", b.Page, b.Line, difference)
		}
	}
	return output
}

var versionText = regexp.MustCompile(`\bv\d+\.\d+\.\d+\b`)

// requireExcerpt checks that an output has consecutive lines like those of a text block, whatever lockd's version is.
func requireExcerpt(t *testing.T, b *manual.Block, output string) {
	t.Helper()
	shown := versionText.ReplaceAllString(strings.TrimSpace(b.Text()), "…")
	lines, count := strings.Split(output, "\n"), strings.Count(shown, "\n")+1
	for first := 0; first+count <= len(lines); first++ {
		if manual.Differences(shown, strings.Join(lines[first:first+count], "\n")) == nil {
			return
		}
	}
	t.Errorf("%s:%d shows\n%s\nbut the output is\n%s", b.Page, b.Line, shown, output)
}

// copyTo copies a directory in root's home directory to a directory of another container.
func (c *container) copyTo(other *container, name, destination string) {
	c.t.Helper()
	other.run("mkdir", "-p", destination)
	runOutside(c.t, "cp", "--archive", filepath.Join(c.root, "root", name), filepath.Join(other.root, destination))
}

// runAsCron runs the command in the last line of a crontab as cron does: with sh, in the home directory, and with
// hardly any variables but those of the earlier lines.
func (c *container) runAsCron(crontab string) string {
	c.t.Helper()
	lines := strings.Split(strings.TrimSpace(crontab), "\n")
	variables, line := lines[:len(lines)-1], lines[len(lines)-1]
	const scheduleFields = 5
	command := strings.SplitN(line, " ", scheduleFields+1)[scheduleFields]
	if strings.Count(command, "%") != strings.Count(command, `\%`) {
		c.t.Fatalf("cron turns %% into a newline: %s", line)
	}
	command = strings.ReplaceAll(command, `\%`, "%")
	bare := []string{"env", "-i", "--chdir=/root", "HOME=/root", "PATH=/usr/bin:/bin"}
	return c.run(slices.Concat(bare, variables, []string{"/bin/sh", "-c", command})...)
}

// awaitMembers waits until the cluster has exactly these nodes, all active, and a leader for each group.
func (c *container) awaitMembers(names ...string) {
	c.t.Helper()
	proc.Eventually(c.t, patience, "the cluster has "+strings.Join(names, ", "), func() bool {
		status, err := c.command("lockd", "cluster", "status", "--output", "json").Output()
		var view api.Cluster
		if err != nil || json.Unmarshal(status, &view) != nil {
			return false
		}
		isActive := func(node api.Node, name string) bool { return node.Name == name && node.State == "active" }
		slices.SortFunc(view.Nodes, func(a, b api.Node) int { return strings.Compare(a.Name, b.Name) })
		return slices.EqualFunc(view.Nodes, names, isActive) &&
			!slices.ContainsFunc(view.Groups, func(g api.Group) bool { return g.Leader == "" })
	})
}

// longLock is acquired in the new cluster, and must survive every change and restore.
const longLock = "lab/device"

func (c *container) requireLockIsHeld() {
	c.t.Helper()
	status := c.run("lockd", "status", longLock, "--output", "json")
	var lock struct{ Held bool }
	if err := json.Unmarshal([]byte(status), &lock); err != nil || !lock.Held {
		c.t.Errorf("%s is not held: %v\n%s", longLock, err, status)
	}
}

// site has the machines of the manual. The job hosts also serve as the other machines that the pages need: for
// Prometheus, for backups, and as new nodes.
type site struct {
	n1, n2, n3, host1, host2 *container
	// cronJob is the job hosts' crontab.
	cronJob string
}

// A reader follows docs/getting-started.md from top to bottom, and then upgrades, operates and restores that cluster.
func TestFromGettingStartedToRecovery(t *testing.T) {
	t.Parallel()
	machines := bootNetwork(t, 5)
	s := &site{n1: machines[0], n2: machines[1], n3: machines[2], host1: machines[3], host2: machines[4]}
	installation := manual.Blocks(t, "docs/getting-started.md", "1. Install lockd")
	if build := manual.Blocks(t, "docs/install.md", "Build")[0].Text(); installation[0].Text() != build {
		t.Errorf("the page does not build the package as bootDebian has: %s", build)
	}
	for i, c := range machines {
		c.run("hostname", []string{"n1.example.com", "n2", "n3", "web-1", "web-2"}[i])
		c.run("sh", "-c", "cp /src/dist/*.deb /root")
		c.enter(installation[1])
	}
	s.startCluster(t)
	s.n1.run("lockd", "acquire", "--ttl", "1h", longLock)
	s.scheduleJob(t)
	s.monitorAndBackUp(t)
	s.upgrade(t)
	s.growAndShrink(t)
	s.replaceNodes(t)
	s.n2.requireLockIsHeld()
	s.restore(t)
}

func (s *site) startCluster(t *testing.T) {
	b := manual.Blocks(t, "docs/getting-started.md", "2. Create the cluster")
	create, join, shownStatus := b[0], b[1], b[2]
	invitation := invitationText.FindString(s.n1.enter(create))
	s.checkFailedJoins(t, invitation)
	s.n2.enter(join, "lockdj_…", invitation)
	requireExcerpt(t, shownStatus, s.n3.enter(join, "lockdj_…", invitation))
	s.checkRepeatedSetUp(t, invitation)

	s.n2.run("systemctl", "restart", "lockd")
	s.n2.awaitReady("https://127.0.0.1:8080")
	if state := s.n2.run("systemctl", "is-enabled", "lockd"); state != "enabled" {
		t.Error("the node would not start after a reboot:", state)
	}
}

func (s *site) scheduleJob(t *testing.T) {
	b := manual.Blocks(t, "docs/getting-started.md", "3. Give the job access")
	s.n2.enter(b[0])
	if copying := b[1].Text(); !strings.HasPrefix(copying, "scp -r nightly report@web-1:\n") { // there is no sshd
		t.Errorf("the page does not copy the directory as this test does: %s", copying)
	}
	b = manual.Blocks(t, "docs/getting-started.md", "4. Schedule the job")
	s.cronJob = b[1].Text()
	if readme := manual.Parse("README.md", manual.Read(t, "README.md"))[0].Text(); readme != s.cronJob {
		t.Errorf("the README begins with another crontab:\n%s", readme)
	}
	for _, host := range []*container{s.host1, s.host2} {
		s.n2.copyTo(host, "nightly", "/home/report")
		host.enter(b[0], "~", "/home/report")
		host.run("sh", "-c", `printf '#!/bin/sh\necho reported\n' >/usr/local/bin/report; chmod +x /usr/local/bin/report`)
	}
	refusal := s.host1.refuse("LOCKD_CLIENT_DIR=/home/report/nightly lockd run jobs/other -- true")
	if !strings.Contains(refusal, "lock:jobs/other") {
		t.Errorf("another lock is not refused for its missing rule: %s", refusal)
	}
	if output := s.host1.runAsCron(s.cronJob); output != "reported" {
		t.Errorf("the first host did not run the job: %q", output)
	}
	s.requireJobIsSkipped(t)
	b = manual.Blocks(t, "docs/getting-started.md", "5. See how the job went")
	s.n3.enter(b[0])
	s.n1.openWebPages(b[1].Text())
	ui := manual.Blocks(t, "docs/web-pages.md", "Open the pages of a secured cluster")[0]
	s.n3.openWebPages(manual.ConsoleSteps(ui.Text())[0].Command) // n3 has no admin token
}

// openWebPages requests the page of the jobs through a line that runs lockd ui.
func (c *container) openWebPages(line string) {
	c.t.Helper()
	process := c.run("sh", "-c", ": >~/ui.out; "+strings.TrimSpace(line)+" >~/ui.out 2>~/ui.err & echo $!")
	var address string
	proc.Eventually(c.t, patience, "lockd ui prints its address", func() bool {
		address = c.run("cat", "/root/ui.out")
		return address != ""
	})
	page := runOutside(c.t, "nsenter", "--target", c.firstProcess, "--net", "curl", "--silent", "--show-error",
		"--fail-with-body", address+"jobs")
	if !strings.Contains(page, "./locks/jobs/nightly") {
		c.t.Errorf("the page does not show the job:\n%s", page)
	}
	c.run("sh", "-c", "kill "+process)
}

// upgrade takes each node through docs/upgrade.md, with no other credentials than those of docs/getting-started.md. The
// new package is the same release, which restarts the node just as a newer one does.
func (s *site) upgrade(t *testing.T) {
	b := manual.Blocks(t, "docs/upgrade.md", "Rolling upgrade")
	check, install, await, shown := b[0], b[1], b[2], b[3]
	for _, node := range []*container{s.n1, s.n2, s.n3} {
		node.run("sh", "-ec", "mkdir ~/new; cp /src/dist/*.deb ~/new")
		process := node.run("systemctl", "show", "--property=MainPID", "lockd")
		node.enter(check)
		node.enter(install)
		requireExcerpt(t, shown, node.enter(await))
		if node.run("systemctl", "show", "--property=MainPID", "lockd") == process {
			t.Error("the node was not restarted")
		}
		node.requireLockIsHeld()
		s.requireJobIsSkipped(t)
	}
}

// requireJobIsSkipped checks that the job host reaches the cluster, and that the first run still keeps the job out.
func (s *site) requireJobIsSkipped(t *testing.T) {
	t.Helper()
	if output := s.host2.runAsCron(strings.TrimSpace(s.cronJob) + "; echo $?"); output != "75" {
		t.Errorf("the second host ran the job, or makes cron send mail: %q", output)
	}
}

func (s *site) monitorAndBackUp(t *testing.T) {
	b := manual.Blocks(t, "docs/monitoring.md", "Scrape the nodes")
	s.n1.enter(b[0])
	s.n1.copyTo(s.host1, "lockd-metrics", "/etc/prometheus")
	// This machine's Prometheus runs in the container's network, and reads the container's files.
	configuration := strings.NewReplacer("/usr/share", s.host1.root+"/usr/share", "15s", "1s").Replace(b[1].Text())
	s.host1.run("sh", "-c", `printf %s "$0" >/etc/prometheus/prometheus.yml`, configuration)
	inNetwork := func(args ...string) *exec.Cmd {
		return exec.Command("nsenter", append([]string{"--target", s.host1.firstProcess, "--net"}, args...)...)
	}
	flags := strings.NewReplacer("/usr/share", s.host1.root+"/usr/share", "prometheus.example.com", "127.0.0.1")
	startProcess(t, inNetwork(append([]string{
		"prometheus", "--config.file", s.host1.root + "/etc/prometheus/prometheus.yml",
		"--storage.tsdb.path", t.TempDir(), "--log.level", "error",
	}, strings.Fields(flags.Replace(b[2].Text()))...)...))
	await := func(query string) {
		proc.Eventually(t, patience, "Prometheus has "+query, func() bool {
			response, err := inNetwork("curl", "http://127.0.0.1:9090/api/v1/query?query="+url.QueryEscape(query)).Output()
			return err == nil && strings.Contains(string(response), `"value"`)
		})
	}
	const noBackup = `ALERTS{alertname="LockdNoBackup"}`
	await(`sum(up{job="lockd"}) == 3 and count(lockd_node_info) == 3`)
	await(noBackup)
	requireRunbook(t, func(address string) string {
		page, err := inNetwork("curl", "--fail", "--silent", "--show-error", address).CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", address, err, page)
		}
		return string(page)
	})

	b = manual.Blocks(t, "docs/backups.md", "Schedule a backup")
	s.n1.enter(b[0])
	s.n1.copyTo(s.host1, "lockd-backup", "/root")
	s.host1.run("sh", "-c", "cd ~/lockd-backup; touch -d '40 days ago' old.zip token; touch -d '1 day ago' recent.zip")
	s.host1.enter(b[1])
	s.host1.run("sh", "-ec", "cd ~/lockd-backup; test ! -e old.zip; rm recent.zip; mv *.zip ../first.zip")
	if output := s.host1.runAsCron(b[2].Text()); output != "" {
		t.Errorf("the backup makes cron send mail: %q", output)
	}
	await("absent(" + noBackup + ")")
	if output := s.host1.enter(b[3]); !strings.Contains(output, "intact") {
		t.Errorf("the backup does not pass its check: %q", output)
	}
}

var (
	runbookLink = regexp.MustCompile(`"runbook_url":"(http://127\.0\.0\.1:9090/[^"]*/)([^"/#]+)#(\w+)"`)
	manualLink  = regexp.MustCompile(`href="([\w-]+\.md)`)
)

// requireRunbook follows the link of an active alert to its section, and the runbook's links to the manual.
func requireRunbook(t *testing.T, get func(address string) string) {
	t.Helper()
	alerts := get("http://127.0.0.1:9090/api/v1/alerts")
	link := runbookLink.FindStringSubmatch(alerts)
	if link == nil {
		t.Fatalf("no alert links to Prometheus: %s", alerts)
	}
	directory, file, section := link[1], link[2], link[3]
	runbook := get(directory + file)
	if !strings.Contains(runbook, `id="`+section+`"`) {
		t.Errorf("%s has no section %s", file, section)
	}
	for _, m := range manualLink.FindAllStringSubmatch(runbook, -1) {
		get(directory + m[1])
	}
}

func (s *site) growAndShrink(t *testing.T) {
	b := manual.Blocks(t, "docs/operations.md", "Grow and shrink")
	invite, shownJoin, remove := b[0], b[1], b[2]
	n4 := s.host1
	output := s.n2.enter(invite)
	requireExcerpt(t, shownJoin, output)
	n4.run("sh", "-c", printedJoin.FindString(output))
	n4.awaitMembers("n1", "n2", "n3", "n4")
	s.n2.enter(manual.Blocks(t, "docs/operations.md", "Add groups")[0])
	s.n2.enter(remove)
	s.n2.awaitMembers("n1", "n2", "n3")
	proc.Eventually(t, patience, "the removed node has stopped, and systemd leaves it so", func() bool {
		return n4.run("systemctl", "show", "--value", "--property=SubState", "lockd") == "dead"
	})
	n4.run("dpkg", "--purge", "lockd")
	n4.run("sh", "-c", "dpkg --install ~/*.deb")
	s.n2.enter(manual.Blocks(t, "docs/operations.md", "Drain a node")[0])
	s.requireJobIsSkipped(t)
}

// crash kills the node, and loses its data.
func (c *container) crash() {
	c.t.Helper()
	c.run("systemctl", "kill", "--signal=KILL", "lockd")
	c.run("dpkg", "--purge", "lockd")
	c.run("sh", "-c", "dpkg --install ~/*.deb")
}

func (s *site) replaceNodes(t *testing.T) {
	add := manual.Parse("docs/operations.md", manual.Read(t, "docs/operations.md"))
	add = slices.DeleteFunc(add, func(b *manual.Block) bool { return !b.IsUnder("Add a node") })
	invite := add[0]
	b := manual.Blocks(t, "docs/operations.md", "Replace a node")
	status := manual.Blocks(t, "docs/operations.md", "Run a command")

	s.n1.crash()
	s.requireJobIsSkipped(t)
	proc.Eventually(t, patience, "n2 has noticed that n1 is down", func() bool {
		output := s.n2.run("lockd", "cluster", "status")
		return strings.Contains(output, "TOLERATES NO FURTHER FAILURE") && strings.Contains(output, "SILENT: n1")
	})
	requireExcerpt(t, status[1], s.n2.enter(status[0]))
	s.n1.requireFailedSetUp("lockd init", "this would be a second cluster")
	s.host1.run("sh", "-c", printedJoin.FindString(s.n2.enter(invite)))
	s.n2.awaitMembers("n1", "n2", "n3", "n4")
	if output := s.n2.enter(b[0]); !strings.Contains(output, "tolerates the failure of 1 node") {
		t.Errorf("after the replacement:\n%s", output)
	}
	s.n2.awaitMembers("n2", "n3", "n4")
	s.requireJobIsSkipped(t)

	// n3 loses its disk, and returns with the same name and address.
	s.n3.crash()
	s.n2.enter(b[1])
	s.n3.run("sh", "-c", printedJoin.FindString(s.n2.enter(invite, "n4", "n3")))
	s.n2.awaitMembers("n2", "n3", "n4")
	s.requireJobIsSkipped(t)
}

// restore restores the scheduled backup on n1, and then n1's data directory.
func (s *site) restore(t *testing.T) {
	for _, c := range []*container{s.n2, s.n3, s.host1} {
		c.run("systemctl", "stop", "lockd")
	}
	blocks := manual.Blocks(t, "docs/backups.md", "Restore a backup")
	s.n1.run("sh", "-c", `printf %s "$0" >`+packageConfig, blocks[0].Text())
	s.host1.run("sh", "-c", "mv ~/lockd-backup/*.zip ~/lockd.zip")
	s.host1.copyTo(s.n1, "lockd.zip", "/root")
	var restores int
	for _, b := range append(blocks, manual.Parse("docs/recovery.md", manual.Read(t, "docs/recovery.md"))...) {
		if !b.IsShell() || !strings.Contains(b.Text(), "lockd restore") {
			continue
		}
		restores++
		s.n1.enter(b)
		s.n1.awaitMembers("n1")
		s.n1.requireLockIsHeld()
	}
	if restores != 2 {
		t.Errorf("the pages have %d restores, want one from a backup and one from a directory", restores)
	}
	s.n1.enter(manual.Blocks(t, "docs/backups.md", "After the restore")[0])
	s.n1.run("sh", "-ec", "cd; LOCKD_CLIENT_DIR=$PWD/new-backup lockd cluster backup restored.zip; test -s restored.zip")
}
