package docs

import (
	"strings"
	"testing"

	"lockd/internal/testing/manual"
)

// withoutIndent removes the white space at the beginning of each line.
func withoutIndent(text string) string {
	var b strings.Builder
	for line := range strings.Lines(text) {
		b.WriteString(strings.TrimLeft(line, "\t "))
	}
	return b.String()
}

// The Go code in the guide and in the clients' reference is a part of examples and tests that run. The guide's whole
// programs are the exception, because test/e2e and the tests of leaders in cmd/lockd/clientcmd run them.
func TestGoClientPageShowsCodeThatRuns(t *testing.T) {
	var tested strings.Builder
	for _, name := range []string{
		"client/example_test.go", "client/example_job_test.go", "client/lockdtest/node_test.go",
	} {
		tested.WriteString(withoutIndent(manual.Read(t, name)))
	}
	examples := 0
	for _, page := range []string{"docs/go.md", "docs/clients.md"} {
		for _, b := range manual.Parse(page, manual.Read(t, page)) {
			if b.Language != "go" || strings.HasPrefix(b.Text(), "package main") {
				continue
			}
			examples++
			if !strings.Contains(tested.String(), withoutIndent(b.Text())) {
				t.Errorf("%s:%d: no example or test has this code", b.Page, b.Line)
			}
		}
	}
	if examples == 0 {
		t.Error("the pages have no code")
	}
}
