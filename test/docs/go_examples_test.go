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

// The Go code on the page about the clients is a part of examples and tests that run.
func TestGoClientPageShowsCodeThatRuns(t *testing.T) {
	var tested strings.Builder
	for _, name := range []string{
		"client/example_test.go", "client/example_job_test.go", "client/example_reentrant_test.go",
		"client/lockdtest/node_test.go",
	} {
		tested.WriteString(withoutIndent(manual.Read(t, name)))
	}
	examples := 0
	for _, b := range manual.LibraryExamples(t) {
		if b.Language != "go" {
			continue
		}
		examples++
		if !strings.Contains(tested.String(), withoutIndent(b.Text())) {
			t.Errorf("%s:%d: no example or test has this code", b.Page, b.Line)
		}
	}
	if examples == 0 {
		t.Error("the page has no code")
	}
}
