package main

import (
	"bytes"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"lockd/cmd/lockd/cli"
	"lockd/internal/testing/proc"
)

func TestRestoreKeepsTheClusterFlag(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	backup := filepath.Join(dir, "backup.zip")
	command := func(args ...string) (int, string) {
		var output bytes.Buffer
		return cli.Run(t.Context(), program(), withCommand(args), io.Discard, &output), output.String()
	}
	old := start(t, io.Discard, "--data-dir", filepath.Join(dir, "old"))
	old.acquire(t, `{"ttl":"5m"}`)
	if status, output := command("cluster", "backup", backup, "--addr", old.url); status != cli.ExitOK {
		t.Fatalf("backup: %d, %s", status, output)
	}
	old.stop()

	addrs := map[string]string{"n1": proc.FreeAddress(t), "n2": proc.FreeAddress(t), "n3": proc.FreeAddress(t)}
	flags := func(name string) []string {
		return []string{
			"--name", name, "--data-dir", filepath.Join(dir, name), "--peer-listen", addrs[name],
			"--cluster", "n1=" + addrs["n1"] + ",n2=" + addrs["n2"] + ",n3=" + addrs["n3"],
			"--await-all-nodes", // a restored cluster exists, and waits for nobody
		}
	}
	restore := func(name string) (int, string) {
		return command(append([]string{"restore", "--from", backup}, flags(name)...)...)
	}
	if status, output := restore("n2"); status == cli.ExitOK || !strings.Contains(output, "restore only n1") {
		t.Fatalf("a second node was restored: %d, %s", status, output)
	}
	if status, output := restore("n1"); status != cli.ExitOK {
		t.Fatalf("restore: %d, %s", status, output)
	}
	for _, name := range []string{"n1", "n2"} {
		node := start(t, io.Discard, flags(name)...)
		defer node.stop()
		proc.Eventually(t, time.Minute, name+" knows the restored lock", func() bool {
			status, _ := node.acquire(t, `{}`)
			return status == http.StatusConflict
		})
	}
}
