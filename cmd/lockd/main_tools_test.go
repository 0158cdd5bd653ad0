//go:build tools

package main

import (
	"bytes"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"lockd/cmd/lockd/cli"
)

// These tests need bash, zsh, fish and man.

func TestCompletionScriptsAreAccepted(t *testing.T) {
	for _, shell := range []string{"bash", "zsh", "fish"} {
		t.Run(shell, func(t *testing.T) {
			_, script, _ := lockd(t, "completion", shell)
			check := exec.Command(shell, "-n")
			check.Stdin = strings.NewReader(script)
			if out, err := check.CombinedOutput(); err != nil {
				t.Errorf("%v: %s", err, out)
			}
		})
	}
}

func TestManRendersThePages(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if status, _, stderr := lockd(t, "man", dir); status != cli.ExitOK {
		t.Fatal(stderr)
	}
	pages, err := filepath.Glob(filepath.Join(dir, "lockd-*.1"))
	if err != nil || len(pages) < 18 {
		t.Fatalf("%d pages, %v", len(pages), err)
	}
	for _, path := range pages {
		name := strings.TrimSuffix(filepath.Base(path), ".1")
		check := exec.Command("man", "--warnings", "--local-file", path)
		var warnings bytes.Buffer
		check.Stderr = &warnings
		if page, err := check.Output(); err != nil || warnings.Len() > 0 || !regexp.MustCompile(name+` +- `).Match(page) {
			t.Errorf("%s: %v, %s\n%s", name, err, &warnings, page)
		}
	}
}
