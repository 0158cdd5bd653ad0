package accesscmd_test

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/testenv"
)

// newAddressesDir returns a client's directory that has only addresses.
func newAddressesDir(t *testing.T, text string) string {
	t.Helper()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "addresses"), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return dir
}

// savedAddresses returns the file addresses without its stamp.
func savedAddresses(t *testing.T, dir string) string {
	t.Helper()
	text, _, _ := strings.Cut(readSaved(t, dir, "addresses"), "\n# lockd keeps this list current")
	return text
}

func TestScheduledCommandsFollowTheNodes(t *testing.T) {
	first := start(t, io.Discard, "--data-dir", t.TempDir(), "--groups=1")
	defer first.Stop()
	c := client.New(first.URL)
	defer c.Close()
	held, err := c.Lock(t.Context(), client.Exclusive("jobs/held"))
	if err != nil {
		t.Fatal(err)
	}
	defer held.Unlock()
	commands := []string{"run --overdue-after 1h jobs/free -- true", "run -n -q -E 0 jobs/held -- false", "jobs --check"}
	dirs := make(map[string]string)
	runAll := func(want string) {
		t.Helper()
		for _, command := range commands {
			if dirs[command] == "" {
				dirs[command] = newAddressesDir(t, first.URL)
			}
			output := runAsClient(t, dirs[command], strings.Fields(command)...)
			if got := savedAddresses(t, dirs[command]); got != want || output != "" {
				t.Errorf("lockd %s prints %q, and leaves the addresses %q; want %q", command, output, got, want)
			}
		}
	}
	runAll(first.URL)

	var cluster api.Cluster
	if err := c.Do(t.Context(), client.Request{Path: "/v1/cluster"}, &cluster); err != nil {
		t.Fatal(err)
	}
	second := start(t, io.Discard, "--data-dir", t.TempDir(), "--name=n2", "--join", cluster.Nodes[0].PeerListen)
	defer second.Stop()
	proc.Eventually(t, time.Minute, "the new node is ready", func() bool {
		status, _, _ := lockd(t, "health", "--listen", strings.TrimPrefix(second.URL, "http://"))
		return status == cli.ExitOK
	})
	runAll(first.URL + "\n" + second.URL)
}

func TestRotateRefreshesOnlyTheNodesOwnAddresses(t *testing.T) {
	data := filepath.Join(testenv.ShortTempDir(t), "data")
	t.Setenv("LOCKD_DATA_DIR", data)
	old := start(t, io.Discard, "--data-dir", data, "--secure")
	t.Setenv("LOCKD_ADDR", old.URL)
	own, _ := saveClientDir(t)
	edited, _ := saveClientDir(t)
	const proxy = "https://10.0.0.9:443"
	text := strings.Replace(readSaved(t, edited, "addresses"), old.URL, proxy, 1)
	if err := os.WriteFile(filepath.Join(edited, "addresses"), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	old.Stop()

	moved := start(t, io.Discard, "--data-dir", data, "--secure") // at another port
	defer moved.Stop()
	t.Setenv("LOCKD_ADDR", moved.URL)
	proc.Eventually(t, time.Minute, "the node has announced its address", func() bool {
		_, stdout, _ := lockd(t, "access", "whoami", "--output=json")
		return strings.Contains(stdout, strings.TrimPrefix(moved.URL, "https://"))
	})
	for dir, want := range map[string]string{own: moved.URL, edited: proxy} {
		_, stderr := mustRunAccess(t, "rotate", readSaved(t, dir, "token"), "--save", dir)
		hasWarned := strings.Contains(stderr, "no node advertises")
		if got := savedAddresses(t, dir); got != want || hasWarned != (dir == edited) {
			t.Errorf("the addresses are %q, want %q: %s", got, want, stderr)
		}
	}
}
