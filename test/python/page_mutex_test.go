//go:build python

package python_test

import (
	"testing"

	"lockd/internal/testing/manual"
)

func TestPageMutexAcquiresNothingAtImport(t *testing.T) {
	t.Parallel()
	example := manual.Blocks(t, "docs/python.md", "A lock that you create at import")[0].Text()
	startNode(t).runScripts(t, statePrelude+example, []script{
		{"only the block holds it", `
save = lambda text, fence: say(text, held("shop/stock"))
say(held("shop/stock"))
restock()
say(held("shop/stock"))
`, []string{"False", "restocked True", "False"}},
	})
}
