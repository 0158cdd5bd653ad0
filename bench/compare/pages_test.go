package main

import (
	"os"
	"path/filepath"
	"testing"
)

func TestUpdateReplacesOnlyTheTables(t *testing.T) {
	root := t.TempDir()
	page := func(part, table string) string { return "before\n" + withMarkers(part, table) + "after\n" }
	for part, name := range pageOfPart {
		path := filepath.Join(root, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(page(part, "old\n")), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	report := withMarkers(summaryPart, "new summary\n") + withMarkers(detailsPart, "new details\n") + "goals\n"
	if err := updatePages(root, report); err != nil {
		t.Fatal(err)
	}
	if err := updatePages(root, "no tables"); err == nil {
		t.Error("a report without tables is accepted")
	}
	for part, name := range pageOfPart {
		got, err := os.ReadFile(filepath.Join(root, name))
		if want := page(part, "new "+part+"\n"); err != nil || string(got) != want {
			t.Errorf("%s: got %q and %v, want %q", name, got, err, want)
		}
	}
}
