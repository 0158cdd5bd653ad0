package main

import (
	"archive/zip"
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"lockd/api"
)

// servedLayout serves a data directory, and returns its numbers of data groups and replicas as a backup records them.
func servedLayout(t *testing.T, dir string) (groups, replicas int) {
	t.Helper()
	node := start(t, io.Discard, "--data-dir", dir)
	defer node.Stop()
	backup := filepath.Join(t.TempDir(), "backup.zip")
	mustRun(t, "cluster", "backup", backup, "--addr", node.URL)
	editManifest(t, backup, func(manifest map[string]any) {
		groups, replicas = len(manifest["groups"].([]any)), int(manifest["replicas"].(float64))
	})
	return groups, replicas
}

// editManifest returns the path of a copy of a backup, whose manifest has been passed to edit.
func editManifest(t *testing.T, backup string, edit func(map[string]any)) string {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	from, err := zip.OpenReader(backup)
	check(err)
	defer from.Close()
	var archive bytes.Buffer
	to := zip.NewWriter(&archive)
	for _, file := range from.File {
		if file.Name != "manifest.json" {
			check(to.Copy(file))
			continue
		}
		text, err := file.Open()
		check(err)
		var manifest map[string]any
		check(errors.Join(json.NewDecoder(text).Decode(&manifest), text.Close()))
		edit(manifest)
		entry, err := to.Create(file.Name)
		check(err)
		check(json.NewEncoder(entry).Encode(manifest))
	}
	check(to.Close())
	path := filepath.Join(t.TempDir(), "edited.zip")
	check(os.WriteFile(path, archive.Bytes(), 0o600))
	return path
}

func TestRestoreInheritsTheLayout(t *testing.T) {
	dir := t.TempDir()
	old, file, config := filepath.Join(dir, "old"), filepath.Join(dir, "old.zip"), filepath.Join(dir, "lockd.yaml")
	if err := os.WriteFile(config, []byte("groups: 4\nreplicas: 3\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	node := start(t, io.Discard, "--data-dir", old, "--groups=6", "--replicas=5")
	node.Acquire(t, `{"ttl":"5m"}`)
	mustRun(t, "cluster", "backup", file, "--addr", node.URL)
	node.Stop()
	backup, dirs := "--from="+file, "--from-data-dir="+old
	older := "--from=" + editManifest(t, file, func(manifest map[string]any) { delete(manifest, "replicas") })

	const lowered, unrecorded = "lockd cluster replicas 5\n", "is not recorded, so the cluster gets the default, 3"
	for _, c := range []struct {
		name             string
		args             []string
		variable         string
		groups, replicas int
		text, warning    string
	}{
		{"backup", []string{backup}, "", 6, 5, "groups: 6, as before. Replicas per group: 5, as before.", ""},
		{"directories", []string{dirs}, "", 6, 5, "groups: 6, as before. Replicas per group: 5, as before.", ""},
		{"groups flag", []string{backup, "--groups=4"}, "", 4, 5, "groups: 4 instead of 6.", ""},
		{"more replicas", []string{dirs, "--replicas=7"}, "", 6, 7, "group: 7 instead of 5.", ""},
		{"fewer replicas", []string{backup, "--replicas=3"}, "", 6, 3, "group: 3 instead of 5.", lowered},
		{"groups variable", []string{dirs}, "LOCKD_GROUPS=4", 4, 5, "groups: 4 instead of 6.", ""},
		{"replicas variable", []string{backup}, "LOCKD_REPLICAS=3", 6, 3, "group: 3 instead of 5.", lowered},
		{"file", []string{dirs, "--config", config}, "", 4, 3, "groups: 4 instead of 6.", lowered},
		{"older backup", []string{older}, "", 6, 3, "groups: 6, as before. Replicas per group: 3.", unrecorded},
		{"older backup and flag", []string{older, "--replicas=5"}, "", 6, 5, "Replicas per group: 5.", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			if name, value, isSet := strings.Cut(c.variable, "="); isSet {
				t.Setenv(name, value)
			}
			data := filepath.Join(t.TempDir(), "new")
			out := mustRun(t, append([]string{"restore", "--data-dir", data}, c.args...)...)
			requireTexts(t, out, c.text, c.warning)
			if c.warning == "" && strings.Contains(out, "lockd cluster replicas") {
				t.Errorf("a needless warning:\n%s", out)
			}
			if groups, replicas := servedLayout(t, data); groups != c.groups || replicas != c.replicas {
				t.Errorf("%d groups with %d replicas, want %d with %d", groups, replicas, c.groups, c.replicas)
			}
		})
	}
}

func TestRestoreInheritsNoMoreGroupsThanAClusterMayHave(t *testing.T) {
	r := &restoreOptions{config: defaultConfig()}
	r.inheritLayout(api.MaxGroups+1, 3)
	if got := r.config.Cluster.GroupCount; got != api.MaxGroups {
		t.Errorf("%d groups, want %d", got, api.MaxGroups)
	}
}

func TestRestoreHelpNamesTheInheritedDefaults(t *testing.T) {
	help := strings.Join(strings.Fields(mustRun(t, "restore", "--help")), " ")
	requireTexts(t, help, "(default: as in the old cluster) --", "if the backup does not record it) --")
}
