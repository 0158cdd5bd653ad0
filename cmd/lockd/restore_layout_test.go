package main

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"lockd/sharding"
)

func TestRestoreWarnsOfAChangedLayout(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	old, backup, config := filepath.Join(dir, "old"), filepath.Join(dir, "old.zip"), filepath.Join(dir, "lockd.yaml")
	if err := os.WriteFile(config, []byte("replicas: 3\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	node := start(t, io.Discard, "--data-dir", old, "--groups=6", "--replicas=5")
	node.acquire(t, `{"ttl":"5m"}`)
	mustRun(t, "cluster", "backup", backup, "--addr", node.url)
	node.stop()

	for _, from := range []string{"--from=" + backup, "--from-data-dir=" + old} {
		requireTexts(t, mustRun(t, "restore", from, "--data-dir", t.TempDir()),
			"from 6 to the default, 4", "--groups 6", "lockd cluster groups add 2\n",
			"from 5 to the default, 3", "--replicas 5", "lockd cluster replicas 5\n")
		out := mustRun(t, "restore", from, "--data-dir", t.TempDir(), "--groups=4", "--config", config)
		if strings.Contains(out, "to the default") {
			t.Errorf("%s warns of values that were given:\n%s", from, out)
		}
	}
}

func TestRestoreDoesNotWarnOfAnEqualOrUnknownLayout(t *testing.T) {
	for _, replicas := range []int{0, 3} {
		var out strings.Builder
		r := &restoreOptions{config: defaultConfig()}
		r.warnOfChangedLayout(&out, sharding.RestoreSummary{SourceGroups: 4, SourceReplicas: replicas})
		if out.Len() > 0 {
			t.Errorf("%d replicas: %s", replicas, &out)
		}
	}
}
