//go:build curl

package e2e

import (
	"strings"
	"testing"

	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

// runAgainstNewNode runs blocks in one shell. A new node stands for the one at the default address.
func runAgainstNewNode(t *testing.T, blocks []*manual.Block) {
	t.Helper()
	url := proc.StartCluster(t, proc.Options{NodeCount: 1}).Nodes[0].URL
	shell := manual.NewShell(t, proc.BuildBinary(t), "LOCKD_ADDR="+url)
	shell.Rewrite = strings.NewReplacer(
		"http://127.0.0.1:8080", url,
		// The shell is not in the repository, and its ./lockd links to the binary of all tests.
		"go build ./cmd/lockd", `rm lockd; go build -C "`+manual.Root(t)+`" -o "$PWD/lockd" ./cmd/lockd`,
	).Replace
	for _, b := range blocks {
		if b.IsShell() {
			shell.Run(b)
		}
	}
}

func TestReadme(t *testing.T) {
	t.Parallel()
	runAgainstNewNode(t, manual.Blocks(t, "README.md", "Acquire a lock"))
}

func TestAPIPage(t *testing.T) {
	t.Parallel()
	runAgainstNewNode(t, manual.Blocks(t, "docs/api.md", ""))
}

func TestCancellingExample(t *testing.T) {
	t.Parallel()
	runAgainstNewNode(t, manual.Blocks(t, "docs/any-language.md", "Cancelling"))
}
