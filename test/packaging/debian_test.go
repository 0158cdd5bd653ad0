//go:build systemd

// Package packaging tests the Debian package in a container with a minimal Debian, where systemd is
// the first process.
package packaging

import (
	"crypto/sha256"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/soak"
	"lockd/internal/testing/testenv"
)

// patience only guards against hanging.
const patience = 2 * time.Minute

var containerCount atomic.Int64

// container is a running Debian without a network to the outside.
type container struct {
	t testing.TB
	// firstProcess is the process id of its systemd, as seen from outside.
	firstProcess string
	architecture string
	// root is its root directory, as seen from outside.
	root string
}

func runOutside(t testing.TB, name string, args ...string) string {
	t.Helper()
	out, err := exec.Command(name, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s %s: %v\n%s", name, strings.Join(args, " "), err, out)
	}
	return strings.TrimSpace(string(out))
}

// archive keeps the containers of one run from each making their own.
var archive = struct {
	sync.Mutex
	isNew map[string]bool // by path
}{isNew: make(map[string]bool)}

// debianArchive returns the path of a tar file with a minimal Debian. It stays in the user's cache directory, because
// making it takes a minute and needs the network. The soak makes a new one, with Debian's latest updates. image has
// further options for mmdebstrap.
func debianArchive(t testing.TB, image ...string) string {
	t.Helper()
	minimal := []string{"--quiet", "--variant=essential", "--include=systemd-sysv,ca-certificates", "--format=tar"}
	args := slices.Concat(minimal, image, []string{"bookworm"})
	cache, err := os.UserCacheDir()
	if err != nil {
		t.Fatal(err)
	}
	key := sha256.Sum256([]byte(strings.Join(args, " ")))
	path := filepath.Join(cache, "lockd-test", fmt.Sprintf("debian-%x.tar", key[:8]))
	archive.Lock()
	defer archive.Unlock()
	if _, err := os.Stat(path); err == nil && (!soak.Enabled() || archive.isNew[path]) {
		return path
	}
	archive.isNew[path] = true
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	// Another process must never find half an archive.
	staging := fmt.Sprint(path, ".", os.Getpid())
	runOutside(t, "mmdebstrap", append(args, staging, "http://deb.debian.org/debian")...)
	if err := os.Rename(staging, path); err != nil {
		t.Fatal(err)
	}
	return path
}

// release is the directory that has dist, with a release for this machine. All tests share it.
var release struct {
	dir     string
	once    sync.Once
	isBuilt bool
}

func TestMain(m *testing.M) {
	testenv.UnsetLockdVariables()
	var err error
	if release.dir, err = os.MkdirTemp("", "lockd-release-"); err != nil {
		log.Fatal(err)
	}
	m.Run()
	if err := os.RemoveAll(release.dir); err != nil {
		log.Fatal(err)
	}
}

// buildRelease returns the directory with the release, which the first call builds.
func buildRelease(t testing.TB, architecture string) string {
	t.Helper()
	dist := filepath.Join(release.dir, "dist")
	release.once.Do(func() {
		build := manual.Blocks(t, "docs/install.md", "Build")[0].Text()
		build = strings.NewReplacer(" dist ", " "+dist+" ", "amd64", architecture).Replace(build)
		if !soak.Enabled() {
			build = "export DPKG_DEB_COMPRESSOR_TYPE=none; " + build // xz takes longer than the rest of the test
		}
		runOutside(t, "bash", "-ec", "cd ../..; "+build)
		release.isBuilt = true
	})
	if !release.isBuilt {
		t.Fatal("the release could not be built; another test has the error")
	}
	return dist
}

// bootDebian starts a container that has a release for this machine in /src/dist, and deploy in /src/deploy. image is
// as for debianArchive.
func bootDebian(t testing.TB, image ...string) *container {
	t.Helper()
	dir := t.TempDir()
	root := filepath.Join(dir, fmt.Sprint("lockd-", os.Getpid(), "-", containerCount.Add(1))) // names the machine
	source := filepath.Join(root, "src")
	architecture := runOutside(t, "dpkg", "--print-architecture")
	if err := os.MkdirAll(source, 0o755); err != nil {
		t.Fatal(err)
	}
	runOutside(t, "tar", "--extract", "--numeric-owner", "--file", debianArchive(t, image...), "--directory", root)
	runOutside(t, "cp", "--recursive", "../../deploy", buildRelease(t, architecture), source)

	console, err := os.Create(filepath.Join(dir, "console"))
	if err != nil {
		t.Fatal(err)
	}
	defer console.Close()
	options := []string{"--quiet", "--register=no", "--keep-unit", "--private-network", "--directory", root}
	// Containers that share a cgroup would stop each other's units, and mistake each other's processes for their own.
	const script = `for procs in $CGROUPS; do echo $$ >"$procs/cgroup.procs"; done; exec systemd-nspawn "$@" --boot`
	cmd := exec.Command("sh", append([]string{"-ec", script, "sh"}, options...)...)
	cmd.Env = append(os.Environ(), "CGROUPS="+strings.Join(newCgroups(t), " "))
	cmd.Stdout, cmd.Stderr = console, console
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	c := &container{t: t, architecture: architecture, root: root}
	t.Cleanup(func() {
		if t.Failed() {
			lines, err := os.ReadFile(console.Name())
			t.Logf("the console of the container: %v\n%s", err, lines)
		}
		if err := cmd.Process.Signal(syscall.SIGTERM); err != nil { // shuts the container down
			t.Error(err)
		}
		if err := cmd.Wait(); err != nil {
			t.Error("systemd-nspawn:", err)
		}
	})
	proc.Eventually(t, patience, "the container has started", func() bool {
		children, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%d/children", cmd.Process.Pid, cmd.Process.Pid))
		c.firstProcess = strings.TrimSpace(string(children))
		if err != nil || c.firstProcess == "" {
			return false
		}
		state, err := c.command("systemctl", "is-system-running").Output()
		return err == nil && string(state) == "running\n"
	})
	return c
}

func (c *container) command(args ...string) *exec.Cmd {
	cmd := exec.Command("nsenter", append([]string{"--target", c.firstProcess, "--all"}, args...)...)
	cmd.Env = []string{"HOME=/root", "PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
	return cmd
}

// run runs a command in the container and returns its output. The test fails if the command does.
func (c *container) run(args ...string) string {
	c.t.Helper()
	out, err := c.command(args...).CombinedOutput()
	if err != nil {
		journal, _ := c.command("journalctl", "--unit", "lockd", "--no-pager").CombinedOutput() // it has the error, too
		c.t.Fatalf("%s: %v\n%s\n%s", strings.Join(args, " "), err, out, journal)
	}
	return strings.TrimSpace(string(out))
}

// follow runs a block of the manual in the container.
func (c *container) follow(b *manual.Block) string {
	c.t.Helper()
	return c.run("bash", "-ec", "cd /src; "+strings.ReplaceAll(b.Text(), "amd64", c.architecture))
}

// request sends a request to the node in the container, with the curl of this machine.
func (c *container) request(path string, options ...string) string {
	c.t.Helper()
	args := append([]string{"--target", c.firstProcess, "--net", "curl", "--silent", "--show-error", "--fail-with-body", "http://127.0.0.1:8080" + path}, options...)
	return runOutside(c.t, "nsenter", args...)
}

// awaitReady waits until the node at a URL has leaders. systemd reports it as started before that.
func (c *container) awaitReady(url string) {
	c.t.Helper()
	proc.Eventually(c.t, patience, "the node is ready", func() bool {
		curl := []string{"--target", c.firstProcess, "--net", "curl", "--fail", "--insecure", url + "/readyz"}
		return exec.Command("nsenter", curl...).Run() == nil
	})
}

func (c *container) exists(path string) bool {
	return c.command("test", "-e", path).Run() == nil
}

// checkPreset does to the service what systemd does at the first boot of a machine image.
func checkPreset(c *container) {
	c.t.Helper()
	c.run("systemctl", "preset", "--preset-mode=enable-only", "lockd")
	if state := c.run("systemctl", "show", "--value", "--property=UnitFileState", "lockd"); state != "disabled" {
		c.t.Errorf("the service is %s, so each copy of an image would run its own cluster", state)
	}
}

// checkRestartPolicy begins and ends with a running node.
func checkRestartPolicy(c *container) {
	process := c.property("MainPID")
	c.run("systemctl", "reload", "lockd")
	proc.Eventually(c.t, patience, "the node logs the reload", func() bool {
		return strings.Contains(c.run("journalctl", "--unit", "lockd"), "SIGHUP: reloading")
	})
	if c.property("MainPID") != process {
		c.t.Error("the node did not survive a reload")
	}

	c.run("systemctl", "kill", "--signal=QUIT", "lockd") // Go exits with status 2, as after a panic
	proc.Eventually(c.t, patience, "systemd restarts a crashed node", func() bool {
		return c.property("NRestarts") == "1" && c.property("SubState") == "running"
	})

	for _, wrong := range []string{"grups: 1", "audit-log: /nonexistent/audit.log"} {
		c.run("sh", "-c", "echo '"+wrong+"' >>/etc/lockd/lockd.yaml")
		if c.command("systemctl", "restart", "lockd").Run() == nil {
			c.t.Error("the node starts with", wrong)
		}
		if state := c.property("SubState"); state != "failed" {
			c.t.Errorf("with %s, the unit's state is %s, want failed", wrong, state)
		}
		c.run("sed", "-i", "$d", "/etc/lockd/lockd.yaml")
	}
	c.run("systemctl", "start", "lockd")
}

func TestDebianPackage(t *testing.T) {
	t.Parallel()
	const lock = "/v1/namespaces/jobs/locks/nightly"
	debian := manual.Blocks(t, "docs/install.md", "Debian and Ubuntu")
	install, start := debian[0], debian[1]
	c := bootDebian(t)
	c.follow(install)
	if c.exists("/var/lib/lockd") {
		t.Error("a node has begun a cluster before it was configured")
	}
	checkPreset(c)
	for _, file := range []string{
		"deploy/lockd.rules.yml", "deploy/lockd.locks.rules.yml", "deploy/grafana/lockd.json", "docs/runbook.html",
		"deploy/with-lock", "deploy/run-job",
	} {
		c.run("sh", "-c", `tar --list --wildcards --file /src/dist/*_deploy.tar.gz "*/$0"`, file)
		c.run("test", "-s", "/usr/share/lockd/"+strings.NewReplacer("deploy/", "", "grafana/", "").Replace(file))
	}
	c.run("test", "-x", "/usr/share/lockd/with-lock")
	c.run("test", "-x", "/usr/share/lockd/run-job")
	if problems := c.run("systemd-analyze", "verify", "--man=no", "lockd.service"); problems != "" {
		t.Error("the unit:", problems)
	}
	c.follow(start)
	c.run("systemd-analyze", "security", "--threshold=15", "lockd") // fails above 1.5 of 10
	c.awaitReady("http://127.0.0.1:8080")
	if got := c.request(lock+"/acquire", "--data", `{"ttl":"10m"}`); !strings.Contains(got, `"token":`) {
		t.Error("acquire:", got)
	}
	if user := c.run("stat", "--format", "%U %a", "/var/lib/lockd", "/var/lib/lockd/admin.sock"); user != "lockd 700\nlockd 700" {
		t.Error("the data directory and the admin socket:", user)
	}

	checkRestartPolicy(c)

	process := c.run("systemctl", "show", "--property=MainPID", "lockd")
	c.follow(install)
	if c.run("systemctl", "show", "--property=MainPID", "lockd") == process {
		t.Error("the node was not restarted by an upgrade")
	}
	c.awaitReady("http://127.0.0.1:8080")
	if got := c.request(lock); !strings.Contains(got, `"held":true`) {
		t.Error("after an upgrade:", got)
	}

	c.run("dpkg", "--remove", "lockd")
	if c.command("pidof", "lockd").Run() == nil || !c.exists("/var/lib/lockd") {
		t.Error("a removed package leaves the data, and no process")
	}
	c.run("dpkg", "--purge", "lockd")
	for _, path := range []string{"/var/lib/lockd", "/var/log/lockd", "/etc/lockd", "/etc/systemd/system/multi-user.target.wants/lockd.service"} {
		if c.exists(path) {
			t.Errorf("%s is left", path)
		}
	}

	// The first of three nodes starts, although it is not ready before the second one. A secured
	// node starts again after root has made a token for it.
	c.follow(install)
	c.run("sh", "-c", "echo 'cluster: {n1: 127.0.0.1:7080, n2: 127.0.0.1:7081, n3: 127.0.0.1:7082}' >>/etc/lockd/lockd.yaml")
	c.run("timeout", fmt.Sprint(patience.Seconds()), "systemctl", "start", "lockd")
	if state := c.run("systemctl", "is-active", "lockd"); state != "active" {
		t.Error("the first of three nodes is", state)
	}
	c.run("dpkg", "--purge", "lockd")
	c.follow(install)
	c.run("sh", "-c", "echo 'secure: true' >>/etc/lockd/lockd.yaml")
	c.run("systemctl", "start", "lockd")
	c.awaitReady("https://127.0.0.1:8080")
	c.run("lockd", "health")
	if advice := c.run("sh", "-c", "! setpriv --reuid nobody lockd health"); !strings.Contains(advice, "as root") {
		t.Error("for a user who may not read the configuration:", advice)
	}
	c.run("lockd", "access", "recover")
	c.run("systemctl", "restart", "lockd")

	c.run("dpkg", "--purge", "lockd")
	// The commands must create the user themselves. A minimal Debian has no userdel.
	c.run("sh", "-c", "sed -i /^lockd:/d /etc/passwd /etc/group /etc/*shadow")
	c.follow(manual.Blocks(t, "docs/install.md", "systemd without the package")[0])
	if mode := c.run("stat", "--format", "%U %G %a", "/etc/lockd/lockd.yaml"); mode != "root lockd 640" {
		t.Error("the configuration file, which can contain an invitation:", mode)
	}
	checkPreset(c)
	c.follow(start)
	c.awaitReady("http://127.0.0.1:8080")
}
