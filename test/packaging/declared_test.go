//go:build systemd

package packaging

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

// cloudConfig lets cloud-init read only the files in cloudSeed, so that it looks for no metadata service. It has no
// module for packages, because the containers reach only each other.
const cloudConfig = `datasource_list: [NoCloud]
datasource: {NoCloud: {fs_label: null}}
network: {config: disabled}
preserve_hostname: true
cloud_init_modules: [write-files]
cloud_config_modules: [runcmd]
cloud_final_modules: [scripts-user]
`

const cloudSeed = "/var/lib/cloud/seed/nocloud"

// cloudImage has mmdebstrap's options for an image with cloud-init, and with the packages that the texts ask for. A
// container gets its network only after it has booted, so cloud-init is disabled until runCloudInit.
var cloudImage = []string{
	"--include=cloud-init,apt,hostname,passwd,curl,cron",
	`--customize-hook=printf %s '` + cloudConfig + `' >"$1/etc/cloud/cloud.cfg.d/99_test.cfg"`,
	`--customize-hook=touch "$1/etc/cloud/cloud-init.disabled"`,
}

func (c *container) writeFile(path, text string) {
	c.t.Helper()
	c.run("sh", "-ec", `mkdir -p "$(dirname "$0")"; printf %s "$1" >"$0"`, path, text)
}

var packageList = regexp.MustCompile(`(?m)^packages: \[(.*)\]$`)

// runCloudInit runs the stages of a first boot on all machines at the same time, each with its user data.
func runCloudInit(t *testing.T, userData map[*container]string) {
	t.Helper()
	for c, text := range userData {
		c.writeFile(cloudSeed+"/user-data", text)
		c.writeFile(cloudSeed+"/meta-data", "instance-id: "+c.run("hostname")+"\n")
		c.run("cloud-init", "schema", "--config-file", cloudSeed+"/user-data")
		c.run(append([]string{"dpkg", "--status"}, strings.Split(packageList.FindStringSubmatch(text)[1], ", ")...)...)
	}
	const stages = `rm /etc/cloud/cloud-init.disabled
		cloud-init init --local; cloud-init init; cloud-init modules --mode config; cloud-init modules --mode final`
	var boots sync.WaitGroup
	for c := range userData {
		boots.Go(func() {
			if output, err := c.command("timeout", "600", "sh", "-ec", stages).CombinedOutput(); err != nil {
				t.Errorf("cloud-init: %v\n%s", err, output)
			}
		})
	}
	boots.Wait()
	if t.Failed() {
		t.FailNow()
	}
}

// declaredSite has the machines of docs/declared.md, and a fourth node that its list does not name.
type declaredSite struct {
	nodes   []*container
	jobHost *container
	// dir is on the reader's own computer.
	dir string
}

func (s *declaredSite) read(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(s.dir, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// Four machines boot at once from one cloud-init text. Later they all lose their disks.
func TestDeclaredCluster(t *testing.T) {
	t.Parallel()
	machines := bootNetwork(t, 5, cloudImage...)
	s := &declaredSite{nodes: machines[:4], jobHost: machines[4], dir: t.TempDir()}
	names, hosts := []string{"n1", "n2", "n3", "n4", "web-1"}, "127.0.0.1 localhost\n"
	for i, name := range names {
		hosts += fmt.Sprintf("10.0.0.%d %s\n", i+1, name)
	}
	for i, c := range machines {
		c.run("hostname", names[i])
		c.writeFile("/etc/hosts", hosts)
		c.run("sh", "-c", "cp /src/dist/*.deb /src/lockd.deb")
	}
	s.boot(t)
	s.checkSecrets(t)
	s.runJob(t)
	s.loseAllDisks(t)
}

func (s *declaredSite) boot(t *testing.T) {
	for name, blocks := range map[string][]*manual.Block{
		"node.tpl": manual.Blocks(t, "docs/declared.md", "2. Describe the nodes"),
		"job.tpl":  manual.Blocks(t, "docs/declared.md", "3. Describe the job's hosts"),
	} {
		if err := os.WriteFile(filepath.Join(s.dir, name), []byte(blocks[0].Text()), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	secrets := manual.Blocks(t, "docs/declared.md", "1. Create the secrets")[0]
	b := manual.Blocks(t, "docs/declared.md", "4. Boot the machines")
	fillIn, status, terraform := b[0], b[1], b[2]
	script := strings.ReplaceAll(fillIn.Text(), "https://files.example.com/", "file:///src/")
	runOutside(t, "bash", "-ec", "cd \"$0\"\n"+secrets.Text()+script, s.dir)
	for _, m := range regexp.MustCompile(`\$\{(\w+)\}`).FindAllStringSubmatch(s.read(t, "node.tpl"), -1) {
		if !strings.Contains(terraform.Text(), "    "+m[1]+" ") {
			t.Errorf("Terraform does not fill in %s", m[0])
		}
	}

	userData := map[*container]string{s.jobHost: s.read(t, "job.yaml")}
	for _, node := range s.nodes {
		userData[node] = s.read(t, "node.yaml")
	}
	runCloudInit(t, userData)
	s.awaitCluster()
	if output := s.nodes[3].enter(status); !strings.Contains(output, "tolerates the failure of 1 node") {
		t.Errorf("the status of the cluster:\n%s", output)
	}
	for _, node := range s.nodes {
		if state := node.property("UnitFileState"); state != "enabled" {
			t.Error("the node would not start after a reboot:", state)
		}
	}
}

func (s *declaredSite) awaitCluster() {
	for _, node := range s.nodes {
		node.awaitReady("https://127.0.0.1:8080")
		proc.Eventually(node.t, patience, "the service has started", func() bool {
			return node.property("ActiveState") == "active"
		})
	}
	s.nodes[3].awaitMembers("n1", "n2", "n3", "n4")
}

func (s *declaredSite) checkSecrets(t *testing.T) {
	for _, name := range []string{"ca.key", "nightly.token"} {
		if mode := s.nodes[0].run("stat", "--format", "%U %G %a", "/etc/lockd/"+name); mode != "root lockd 640" {
			t.Errorf("%s has the owner and mode %s", name, mode)
		}
	}
	if strings.Contains(s.read(t, "job.tpl"), "ca_key") {
		t.Error("the job's host gets the CA's key")
	}
	if ca := s.nodes[3].run("lockd", "access", "ca"); ca != strings.TrimSpace(s.read(t, "ca.crt")) {
		t.Errorf("lockd access ca prints\n%s", ca)
	}
}

// asJob begins a line that runs a command as the job does.
const asJob = "LOCKD_CLIENT_DIR=/var/lib/nightly setpriv --reuid report --regid report --clear-groups "

// runJob lets cron itself run the job, so that it also judges the file.
func (s *declaredSite) runJob(t *testing.T) {
	s.jobHost.writeFile("/usr/local/bin/report", "#!/bin/sh\nlockd access whoami >~/caller\n")
	s.jobHost.run("chmod", "755", "/usr/local/bin/report")
	s.jobHost.run("sed", "-i", `s/^0 3 /* * /`, "/etc/cron.d/nightly")
	proc.Eventually(t, 2*patience, "the job has succeeded", func() bool {
		jobs, err := s.nodes[0].command("lockd", "jobs").Output()
		return err == nil && strings.Contains(string(jobs), "succeeded on web-1")
	})
	s.jobHost.run("rm", "/etc/cron.d/nightly")
	if caller := s.jobHost.run("cat", "/home/report/caller"); !strings.Contains(caller, "lock:jobs/nightly") {
		t.Errorf("the job has run as\n%s", caller)
	}
	if refusal := s.jobHost.refuse(asJob + "lockd run jobs/other -- true"); !strings.Contains(refusal, "lock:jobs/other") {
		t.Errorf("another lock is not refused for its missing rule: %s", refusal)
	}
}

// loseAllDisks empties the nodes after the permission has expired, and then permits a new cluster.
func (s *declaredSite) loseAllDisks(t *testing.T) {
	for _, node := range s.nodes {
		node.run("systemctl", "stop", "lockd")
	}
	for _, node := range s.nodes {
		node.run("find", "/var/lib/lockd", "-mindepth", "1", "-delete")
		node.run("sed", "-i", "s/^create-until:.*/create-until: 2020-01-01/", packageConfig)
		node.run("systemctl", "start", "--no-block", "lockd")
	}
	listed := s.nodes[:3]
	processes := func() (ids []string) {
		for _, node := range listed {
			ids = append(ids, node.property("MainPID"))
		}
		return ids
	}
	for _, node := range listed {
		proc.Eventually(t, patience, "lockd health names both ways out", func() bool {
			health, err := node.command("lockd", "health").CombinedOutput()
			return err != nil && strings.Contains(string(health), "create-until") &&
				strings.Contains(string(health), "restore")
		})
	}
	waiting := processes()
	const job = asJob + "lockd run -w 1s jobs/nightly -- true"
	s.jobHost.refuse(job)

	permit := manual.Blocks(t, "docs/declared.md", "When a cluster is created")[0]
	for _, node := range listed {
		node.enter(permit)
	}
	s.awaitCluster()
	if now := processes(); !slices.Equal(now, waiting) {
		t.Errorf("the waiting processes were %v, and are now %v", waiting, now)
	}
	s.jobHost.run("sh", "-c", strings.Replace(job, "1s", "2m", 1))
}
