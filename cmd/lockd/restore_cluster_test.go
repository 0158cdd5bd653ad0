package main

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"lockd/api"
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
	old := start(t, io.Discard, "--data-dir", filepath.Join(dir, "old"), "--groups=2", "--replicas=5")
	old.Acquire(t, `{"ttl":"5m"}`)
	if status, output := command("cluster", "backup", backup, "--addr", old.URL); status != cli.ExitOK {
		t.Fatalf("backup: %d, %s", status, output)
	}
	old.Stop()

	addrs := map[string]string{"n1": proc.FreeAddress(t), "n2": proc.FreeAddress(t), "n3": proc.FreeAddress(t)}
	flags := func(name string) []string {
		return []string{
			"--name", name, "--data-dir", filepath.Join(dir, name), "--peer-listen", addrs[name],
			"--cluster", "n1=" + addrs["n1"] + ",n2=" + addrs["n2"] + ",n3=" + addrs["n3"],
			"--await-all-nodes", // a restored cluster exists, and waits for nobody
		}
	}
	restore := func(name string) (int, string) {
		return command(append([]string{"restore", "--from", backup, "--closed-for=0"}, flags(name)...)...)
	}
	if status, output := restore("n2"); status == cli.ExitOK || !strings.Contains(output, "restore only n1") {
		t.Fatalf("a second node was restored: %d, %s", status, output)
	}
	if status, output := restore("n1"); status != cli.ExitOK {
		t.Fatalf("restore: %d, %s", status, output)
	}
	for _, name := range []string{"n1", "n2"} {
		node := start(t, io.Discard, flags(name)...)
		defer node.Stop()
		proc.Eventually(t, time.Minute, name+" knows the restored lock", func() bool {
			status, _ := node.Acquire(t, `{}`)
			return status == http.StatusConflict
		})
	}
}

func TestStatusSaysUntilWhenARestoredClusterIsClosed(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	backup, data := filepath.Join(dir, "backup.zip"), filepath.Join(dir, "new")
	command := func(args ...string) string {
		var output bytes.Buffer
		if status := cli.Run(t.Context(), program(), withCommand(args), &output, &output); status != cli.ExitOK {
			t.Fatalf("%v: %d, %s", args, status, &output)
		}
		return output.String()
	}
	old := start(t, io.Discard, "--data-dir", filepath.Join(dir, "old"))
	if status := command("cluster", "status", "--addr", old.URL); strings.Contains(status, "CLOSED") {
		t.Errorf("an open cluster looks closed:\n%s", status)
	}
	command("cluster", "backup", backup, "--addr", old.URL)
	old.Stop()
	command("restore", "--from", backup, "--data-dir", data)
	earliest := time.Now().Add(2 * time.Hour).Truncate(time.Second)
	node := start(t, io.Discard, "--data-dir", data)
	defer node.Stop()

	const sentence = "After a restore, no lock is granted until about 20"
	if status := command("cluster", "status", "--addr", node.URL); !strings.Contains(status, sentence) {
		t.Errorf("the status lacks the closure:\n%s", status)
	}
	var view api.Cluster
	output := command("cluster", "status", "--output=json", "--addr", node.URL)
	if err := json.Unmarshal([]byte(output), &view); err != nil {
		t.Fatal(err)
	}
	latest := time.Now().Add(2 * time.Hour)
	if c := view.Closures; len(c) != 1 || c[0].Group != 0 || c[0].Until.Before(earliest) || c[0].Until.After(latest) {
		t.Errorf("got %+v, want all groups closed for two hours", c)
	}
}
