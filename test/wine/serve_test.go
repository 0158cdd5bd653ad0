//go:build wine

package wine

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"lockd/internal/testing/proc"
)

func TestClientCommands(t *testing.T) {
	url := startCluster(t)
	wantText(t, lockd(t, url, 0, "version"), "lockd v")
	lease := strings.TrimSpace(lockd(t, url, 0, "acquire", "--ttl=5m", "--owner=tester", "w/a"))
	lockd(t, url, 75, "acquire", "--ttl=30s", "-n", "w/a")
	for _, command := range [][]string{{"status", "w/a"}, {"locks"}, {"leases"}} {
		wantText(t, lockd(t, url, 0, command...), "tester")
	}
	t.Setenv("LOCKD_LEASE", lease)
	lockd(t, url, 0, "keepalive")
	lockd(t, url, 0, "release")
	if isHeld(t, url, "w/a") {
		t.Error("the lock is still held")
	}
	wantText(t, lockd(t, url, 0, "cluster", "status"), "n1", "n2", "n3")
}

func TestRestoreFromAPipe(t *testing.T) {
	url, dir := startCluster(t), t.TempDir()
	backup := filepath.Join(dir, "backup.zip")
	lockd(t, url, 0, "cluster", "backup", backup)
	archive, err := os.ReadFile(backup)
	must(t, err)
	data := t.TempDir()
	restore := start(t, url, jobExe, "pipes", lockdExe, "restore", "--from=-", "--data-dir", data, "--closed-for=1m")
	restore.send(string(archive))
	must(t, restore.input.Close())
	restore.wantExit(0)
	if copies, err := filepath.Glob(filepath.Join(data, "lockd-restore-*")); err != nil || len(copies) > 0 {
		t.Errorf("copies of the backup are left: %q, %v", copies, err)
	}
}

// startWindowsNode starts a cluster of one lockd.exe.
func startWindowsNode(t *testing.T, args ...string) *proc.Node {
	launcher := filepath.Join(t.TempDir(), "lockd")
	must(t, os.WriteFile(launcher, fmt.Appendf(nil, "#!/bin/sh\nexec wine '%s' \"$@\"\n", lockdExe), 0o700))
	n := proc.NewCluster(t, proc.Options{NodeCount: 1, NodeArgs: args}).Nodes[0]
	n.SetBinary(launcher)
	n.Start()
	return n
}

func TestServe(t *testing.T) {
	auditLog := filepath.Join(t.TempDir(), "audit.json")
	n := startWindowsNode(t, "--audit-log", auditLog)
	n.AwaitReady(proc.Patience)
	acquire(t, n.URL, "w/kept")
	acquire(t, n.URL, "w/taken")
	wantText(t, n.OutputTail(), "for development")

	for listen, want := range map[string]string{
		strings.TrimPrefix(n.URL, "http://"): "is in use, perhaps by another lockd",
		proc.FreeAddress(t):                  "is in use by another lockd",
	} {
		second := start(t, "", lockdExe, "serve", "--data-dir", n.DataDir, "--listen", listen,
			"--peer-listen", proc.FreeAddress(t))
		second.wantExit(1)
		wantText(t, second.stderr.String(), want)
	}

	n.Kill()
	n.Start()
	n.AwaitReady(proc.Patience)
	if !isHeld(t, n.URL, "w/kept") {
		t.Error("the restart has lost a lock")
	}
	lockd(t, n.URL, 0, "take", "w/taken", "--reason", "an audited reason")
	lines, err := os.ReadFile(auditLog)
	must(t, err)
	wantText(t, string(lines), "an audited reason")

	n.Signal(syscall.SIGINT) // wine turns it into Ctrl-C
	if status := n.AwaitExit(proc.Patience); status != 0 {
		t.Errorf("status %d after Ctrl-C, want 0", status)
	}
}

func TestServeSecure(t *testing.T) {
	n := startWindowsNode(t, "--secure")
	url := strings.Replace(n.URL, "http:", "https:", 1)
	t.Setenv("LOCKD_DATA_DIR", n.DataDir) // for the CA and the admin token
	awaitStart := func(count int) {
		proc.Eventually(t, proc.Patience, "a ready node", func() bool { return len(n.OutputLines("try: lockd run")) == count })
	}
	awaitStart(1)
	lockd(t, url, 0, "acquire", "--ttl=1h", "w/a")
	n.Kill()
	n.Start()
	awaitStart(2)
	lockd(t, url, 75, "acquire", "--ttl=30s", "-n", "w/a")
}

func TestLockdtest(t *testing.T) {
	must(t, runToEnd("env", "GOOS=windows", "GOARCH=amd64",
		"go", "test", "-count=1", "-vet=off", "-timeout=1m", "-tags=wine", "-exec=wine", "./usertest"))
}
