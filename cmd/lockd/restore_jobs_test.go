package main

import (
	"io"
	"path/filepath"
	"testing"

	"lockd/internal/testing/testenv"
)

func TestRestoreWarnsThatJobsAreSetBack(t *testing.T) {
	t.Parallel()
	dir := testenv.ShortTempDir(t)
	data, backup := filepath.Join(dir, "old"), filepath.Join(dir, "old.zip")
	node := start(t, io.Discard, "--data-dir", data)
	mustRun(t, "cluster", "backup", backup, "--addr", node.URL)
	node.Stop()
	for from, want := range map[string]string{
		"--from=" + backup:        "runs after the backup are missing",
		"--from-data-dir=" + data: "runs that the directories lack are missing",
	} {
		requireTexts(t, mustRun(t, "restore", from, "--data-dir", t.TempDir()), want, "Do not repeat a job")
	}
}
