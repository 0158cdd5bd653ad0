package docs

import (
	"path"
	"slices"
	"strings"
	"testing"
)

// Readers search the page for the text that they see, so each quoted message must be in the product.
func TestTroubleshootingQuotesTheProduct(t *testing.T) {
	r := readRepository(t)
	var source strings.Builder
	for name, text := range r.files {
		isForTests := strings.Contains(name, "test/") || strings.Contains(name, "testing/")
		if path.Ext(name) == ".go" && !strings.HasSuffix(name, "_test.go") && !isForTests {
			source.WriteString(text)
		}
	}
	column, checked := -1, 0
	for line := range strings.Lines(r.files["docs/troubleshooting.md"]) {
		cells := strings.Split(line, " | ")
		isHeading := func(cell string) bool {
			return strings.HasSuffix(cell, "message") || strings.HasSuffix(cell, "response")
		}
		switch {
		case !strings.HasPrefix(line, "|"):
			column = -1
		case column < 0:
			column = slices.IndexFunc(cells, isHeading)
		case column < len(cells):
			for _, m := range codeSpan.FindAllStringSubmatch(cells[column], -1) {
				if checked++; !strings.Contains(source.String(), m[1]) {
					t.Errorf("no source has the message %q", m[1])
				}
			}
		}
	}
	if checked == 0 {
		t.Error("found no message")
	}
}
