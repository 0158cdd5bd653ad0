//go:build systemd

package packaging

import (
	"crypto/rand"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"lockd/internal/testing/proc"
)

// newCgroups creates a cgroup below this process's own in each hierarchy that systemd uses to track processes.
func newCgroups(t testing.TB) (dirs []string) {
	t.Helper()
	own, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		t.Fatal(err)
	}
	// The mount points of each hierarchy, with cgroup v1 and v2.
	mounts := map[string][]string{
		"name=systemd": {"/sys/fs/cgroup/systemd"},
		"":             {"/sys/fs/cgroup/unified", "/sys/fs/cgroup"},
	}
	name := "lockd-test-" + rand.Text()
	for line := range strings.Lines(string(own)) {
		fields := strings.SplitN(strings.TrimSpace(line), ":", 3)
		for _, mount := range mounts[fields[1]] {
			if _, err := os.Stat(filepath.Join(mount, fields[2], "cgroup.procs")); err != nil {
				continue
			}
			dir := filepath.Join(mount, fields[2], name)
			if err := os.Mkdir(dir, 0o755); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { removeCgroup(t, dir) })
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

func removeCgroup(t testing.TB, root string) {
	var dirs []string
	err := filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() {
			dirs = append(dirs, path)
		}
		return err
	})
	if err != nil {
		t.Error(err)
	}
	for _, dir := range slices.Backward(dirs) {
		if err := os.Remove(dir); err != nil {
			t.Error(err)
		}
	}
}

// startProcess starts a process that the end of the test kills, and returns its id.
func startProcess(t testing.TB, cmd *exec.Cmd) string {
	t.Helper()
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Kill() // fails only if it has exited
		cmd.Wait()
	})
	return fmt.Sprint(cmd.Process.Pid)
}

// bootNetwork starts containers with the addresses 10.0.0.1, 10.0.0.2 and so on. Their bridge is in a network
// namespace of its own, so they reach only each other. image is as for debianArchive.
func bootNetwork(t testing.TB, count int, image ...string) (containers []*container) {
	t.Helper()
	bridge := startProcess(t, exec.Command("unshare", "--net", "sleep", "infinity"))
	proc.Eventually(t, patience, "the bridge has its namespace", func() bool {
		name, err := os.ReadFile("/proc/" + bridge + "/comm")
		return err == nil && string(name) == "sleep\n"
	})
	ip := func(process, command string) {
		t.Helper()
		runOutside(t, "nsenter", append([]string{"--target", process, "--net", "ip"}, strings.Fields(command)...)...)
	}
	ip(bridge, "link add br0 up type bridge")
	for i := 1; i <= count; i++ {
		c := bootDebian(t, image...)
		ip(bridge, fmt.Sprintf("link add port%d up master br0 type veth peer name eth0 netns %s", i, c.firstProcess))
		ip(c.firstProcess, fmt.Sprintf("address add 10.0.0.%d/24 dev eth0", i))
		ip(c.firstProcess, "link set eth0 up")
		containers = append(containers, c)
	}
	return containers
}
