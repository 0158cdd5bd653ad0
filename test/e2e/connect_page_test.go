//go:build curl

package e2e

import (
	"strings"
	"testing"

	"lockd/internal/testing/manual"
)

// A reader saves a directory on a secured node, and uses it with the command and with curl.
func TestConnectPage(t *testing.T) {
	t.Parallel()
	blocks := manual.Blocks(t, "docs/connect.md", "A secured cluster")
	shell := newNodeShell(t)
	serveInBackground(shell, "lockd serve --secure", "--secure")
	shell.Run(blocks[0])
	shell.Script("unset LOCKD_ADDR")
	wantInOutput(t, shell.Run(blocks[1]), "connected")
	hourly := manual.Blocks(t, "docs/connect.md", "When the nodes change")[0]
	shell.Script("head -n 1 reports/addresses >by-hand && mv by-hand reports/addresses")
	shell.Script(strings.TrimPrefix(hourly.Text(), "@hourly "))
	shell.Script("grep -q '^# lockd keeps this list current' reports/addresses")
	wantRefused(t, shell, "lockd run staging -- true", "lock:default/staging")
	wantInOutput(t, shell.Run(manual.Blocks(t, "docs/connect.md", "Without a directory")...), `"last_token":`)
}
