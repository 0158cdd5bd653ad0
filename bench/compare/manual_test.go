//go:build soak

package main

import (
	"strings"
	"testing"

	"lockd/internal/testing/manual"
)

// The page's command runs, cut down to one short measurement, and prints a table for the page.
func TestCommandOfThePage(t *testing.T) {
	shell := manual.NewShell(t, "/bin/false") // the command builds its own lockd
	shell.Rewrite = func(command string) string {
		return "cd '" + manual.Root(t) + "'\n" + strings.TrimSpace(command) + " --only pair/1 --rounds 1\n"
	}
	blocks := manual.Blocks(t, "bench/README.md", "Run the comparison")
	table, _ := splitAtMarkers(t, shell.Run(blocks...), detailsPart)
	if row := "| `pair/1` | lockd |"; !strings.Contains(table, row) {
		t.Errorf("no row %q:\n%s", row, table)
	}
}
