package nodesetup

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// The journal's reason is neither its first line nor its last. test/packaging has the real programs.
func TestFailedStartShowsItsReason(t *testing.T) {
	// This journalctl knows no option that would hide lines.
	const unfiltered = `case "$*" in *--lines*|*--identifier*) exit 1;; esac; `
	for name, tt := range map[string]struct{ journalctl, want string }{
		"after a long log": {unfiltered + "seq 100; echo the reason; echo Failed to start.", "the reason\nFailed"},
		"empty journal":    {"true", "Unit is masked"},
		"no journal":       {"exit 3", "Unit is masked.\njournalctl: exit status 3"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			scripts := map[string]string{"systemctl": "echo Unit is masked.; exit 1", "journalctl": tt.journalctl}
			for program, script := range scripts {
				if err := os.WriteFile(filepath.Join(dir, program), []byte("#!/bin/sh\n"+script), 0o700); err != nil {
					t.Fatal(err)
				}
			}
			t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
			err := new(Service).Start(t.Context())
			if err == nil || !strings.Contains(err.Error(), tt.want) || strings.Count(err.Error(), "\n") > journalLines {
				t.Errorf("got %v, want a short text with %q", err, tt.want)
			}
		})
	}
}
