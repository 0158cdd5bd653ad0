package docs

import (
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"lockd/internal/testing/manual"
)

var blocksCall = regexp.MustCompile(`manual\.Blocks\(\w+, "([^"]+)", "([^"]*)"\)`)

// Every command in the manual runs in a test: some test asks manual.Blocks for it, and that test fails unless it uses
// the block.
func TestEveryCommandHasATest(t *testing.T) {
	tested := make(map[string][]string) // headings by page
	for name, text := range readRepository(t).files {
		if strings.HasSuffix(name, "_test.go") {
			for _, m := range blocksCall.FindAllStringSubmatch(text, -1) {
				tested[m[1]] = append(tested[m[1]], m[2])
			}
		}
	}
	documents := readDocuments(t)
	for _, page := range slices.Sorted(maps.Keys(documents)) {
		for _, b := range manual.Parse(page, documents[page]) {
			switch {
			case b.Language == "":
				t.Errorf("%s:%d: the block has no language, so it could hide commands", page, b.Line)
			case b.IsShell() && !slices.ContainsFunc(tested[page], b.IsUnder):
				t.Errorf("%s:%d: no test runs these commands; see internal/testing/manual", page, b.Line)
			}
		}
	}
}

var exportOfCommand = regexp.MustCompile(`\b(export|local|readonly|declare)\b.*=["']?(\$\(|` + "`)")

// "export A=$(command)" has the status of export, so a script would continue after a refused acquire, without its lock.
func TestExamplesDoNotHideFailures(t *testing.T) {
	for page, text := range readDocuments(t) {
		for _, b := range manual.Parse(page, text) {
			if found := exportOfCommand.FindString(b.Text()); found != "" {
				t.Errorf("%s:%d: %q hides a failure: assign first, then export", page, b.Line, found)
			}
		}
	}
}

var secretInURL = regexp.MustCompile(`/leases/["']?\$\{?(LOCKD_)?(?i:lease|secret)\b`)

// Proxies log URLs, and the secret of a lease releases its locks.
func TestExamplesKeepSecretsOutOfURLs(t *testing.T) {
	for page, text := range readDocuments(t) {
		if found := secretInURL.FindString(text); found != "" {
			t.Errorf("%s: %q puts a secret into a URL: send it in the body", page, found)
		}
	}
}

var (
	// notForTheTerminal matches here-documents, quoted scripts, and subshells whose parentheses have lines of their own.
	notForTheTerminal = regexp.MustCompile(`(?ms)<<'END'.*?^END$|'[^']*'|^\($.*?^\)$`)
	endsTheShell      = regexp.MustCompile(`(?m)(^|[;&|$] *)(exit|exec|set -e)\b`)
)

// People paste a block into their terminal, unless it begins like a script.
func TestPastedLinesLeaveTheTerminalOpen(t *testing.T) {
	for page, text := range readDocuments(t) {
		for _, b := range manual.Parse(page, text) {
			if !b.IsShell() || strings.HasPrefix(b.Text(), "#!") {
				continue
			}
			if found := endsTheShell.FindString(notForTheTerminal.ReplaceAllString(b.Text(), "")); found != "" {
				t.Errorf("%s:%d: %q can close the reader's terminal", page, b.Line, found)
			}
		}
	}
}
