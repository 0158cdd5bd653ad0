package docs

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestIndexListsEveryPage(t *testing.T) {
	const index = "docs/README.md"
	documents := readDocuments(t)
	for name := range documents {
		link, err := filepath.Rel("docs", name)
		if err != nil {
			t.Fatal(err)
		}
		if filepath.Base(name) != "README.md" && !strings.Contains(documents[index], "]("+link+")") {
			t.Errorf("%s does not list %s", index, name)
		}
	}
}
