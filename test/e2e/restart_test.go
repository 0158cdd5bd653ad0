//go:build slow

package e2e

import (
	"bufio"
	"context"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"lockd/internal/testing/proc"
)

// A watcher resumes at a node that has started from a snapshot, which is newer than the watcher's position.
func TestWatcherMissesNothingAcrossARestart(t *testing.T) {
	t.Parallel()
	const patience = 2 * time.Minute
	c := proc.StartCluster(t, proc.Options{NodeCount: 3, NodeArgs: []string{"--groups", "1"}})
	n, other := c.Nodes[0], c.Nodes[1]
	var want []string
	acquire := func(count int) {
		for range count {
			lock := fmt.Sprint("lock-", len(want))
			body := m{"ttl": "1h", "metadata": m{"padding": strings.Repeat("x", 3000)}}
			proc.PostJSON(other.URL, "/v1/namespaces/jobs/locks/"+lock+"/acquire", body).RequireStatus(t, http.StatusOK)
			want = append(want, lock)
		}
	}
	position := positionOfNewWatcher(t, n)
	// watch returns the locks of the events from that position up to the newest one, and "lost" for a gap.
	watch := func() (got []string) {
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		stream, err := proc.OpenStream(ctx, n.URL, "/v1/namespaces/jobs/events", position)
		if err != nil {
			t.Fatal(err)
		}
		defer stream.Close()
		for lines := bufio.NewScanner(stream); !slices.Contains(got, want[len(want)-1]) && lines.Scan(); {
			if _, rest, ok := strings.Cut(lines.Text(), `"lock":"`); ok {
				got = append(got, rest[:strings.IndexByte(rest, '"')])
			} else if lines.Text() == "event: lost" {
				got = append(got, "lost")
			}
		}
		return got
	}
	start := func() {
		acquire(1) // while the node is down
		n.Start()
		n.AwaitReady(patience)
	}

	// A starved node may run out of time for saving. Its watchers must then miss nothing either.
	var caches []string
	proc.Eventually(t, patience, "a stop saves the events", func() bool {
		acquire(30)
		watch() // the node has applied them
		n.Signal(syscall.SIGTERM)
		if status := n.AwaitExit(patience); status != 0 {
			t.Fatalf("exit status %d", status)
		}
		start()
		if got := watch(); !slices.Equal(got, want) {
			t.Fatalf("after a restart, the watcher gets %v", got)
		}
		var err error
		if caches, err = fs.Glob(os.DirFS(n.DataDir), "snapshots/*.cache"); err != nil {
			t.Fatal(err)
		}
		return len(caches) > 0
	})

	n.Kill()
	start()
	if got := watch(); !slices.Equal(got, want) {
		t.Fatalf("after a later crash, the watcher gets %v", got)
	}

	n.Kill()
	if err := os.WriteFile(filepath.Join(n.DataDir, caches[0]), []byte("damaged by the disk"), 0o600); err != nil {
		t.Fatal(err)
	}
	start()
	if got := watch(); got[0] != "lost" || slices.Contains(got, want[0]) {
		t.Errorf("with a damaged cache, the watcher gets %v", got)
	}
}

// positionOfNewWatcher returns the id with which a stream of the namespace "jobs" begins.
func positionOfNewWatcher(t *testing.T, n *proc.Node) string {
	t.Helper()
	stream, err := proc.OpenStream(t.Context(), n.URL, "/v1/namespaces/jobs/events", "")
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	for lines := bufio.NewScanner(stream); lines.Scan(); {
		if id, ok := strings.CutPrefix(lines.Text(), "id: "); ok {
			return id
		}
	}
	t.Fatal("the stream has no id")
	return ""
}
