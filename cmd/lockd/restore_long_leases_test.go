package main

import (
	"io"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"lockd/cmd/lockd/cli"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/testenv"
)

func TestLongLeaseSurvivesEveryRestore(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	path := func(name string) string { return filepath.Join(dir, name) }
	node := start(t, io.Discard, "--data-dir", path("old"))
	status, grant := node.Acquire(t, `{"ttl":"14d","owner":"ann: freeze"}`)
	if status != http.StatusOK {
		t.Fatal(status, grant)
	}
	secret := grant["lease"].(string)
	node.Stop()
	if err := os.CopyFS(path("incomplete"), os.DirFS(path("old"))); err != nil {
		t.Fatal(err)
	}
	node = start(t, io.Discard, "--data-dir", path("old"))
	mustRun(t, "acquire", "--ttl=30s", "jobs/later", "--addr", node.URL)
	mustRun(t, "cluster", "backup", path("old.zip"), "--addr", node.URL)
	node.Stop()
	const listed = `of "ann: freeze", TTL 14d, holds jobs/nightly`
	out := mustRun(t, "restore", "--from-data-dir", path("old"), "--data-dir", path("whole"), "--grace=1s")
	requireTexts(t, out, listed, "for the first 1h0m0s", "accepts the earlier one for 1h0m0s", "only force ends")

	if err := os.Rename(path("old/acknowledged"), path("incomplete/acknowledged")); err != nil {
		t.Fatal(err)
	}
	for from, want := range map[string]string{
		"--from=" + path("old.zip"):             "2 restored leases can neither be renewed",
		"--from-data-dir=" + path("incomplete"): "Only long leases are restored",
	} {
		restored := t.TempDir()
		requireTexts(t, mustRun(t, "restore", from, "--data-dir", restored, "--closed-for=1s"), listed, want)
		node = start(t, io.Discard, "--data-dir", restored)
		proc.Eventually(t, time.Minute, "the end of the time without grants", func() bool {
			status, _ = node.Acquire(t, `{}`)
			return status != http.StatusServiceUnavailable
		})
		if status != http.StatusConflict {
			t.Errorf("%s: another client gets %d", from, status)
		}
		for _, body := range []map[string]any{{}, {"ttl": "20d"}} {
			proc.PostJSON(node.URL, "/v1/leases/"+secret+"/keepalive", body).RequireStatus(t, http.StatusNotFound)
		}
		release := map[string]any{"lease": secret}
		proc.PostJSON(node.URL, "/v1/namespaces/jobs/locks/nightly/release", release).RequireStatus(t, http.StatusOK)
		if status, body := node.Acquire(t, `{}`); status != http.StatusOK {
			t.Errorf("%s, after the release: %d, %v", from, status, body)
		}
		node.Stop()
	}
}

func TestRotationCountsALongLeaseAsAnHour(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(testenv.ShortTempDir(t), "data")
	node := start(t, io.Discard, "--data-dir", dir)
	defer node.Stop()
	node.Acquire(t, `{"ttl":"14d"}`)
	for grace, want := range map[string]string{"59m": "at least 1h0m0s", "1h": "after 1h0m0s only force ends"} {
		status, _, stderr := lockd(t, "access", "rotate-lease-key", "--grace", grace, "--data-dir", dir)
		if (status == cli.ExitOK) != (grace == "1h") {
			t.Errorf("--grace %s: status %d", grace, status)
		}
		requireTexts(t, stderr, want)
	}
}
