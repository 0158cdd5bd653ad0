package docs

import (
	"path"
	"regexp"
	"strings"
	"testing"
)

func TestIndexListsEveryPage(t *testing.T) {
	documents := readDocuments(t)
	for name := range documents {
		if name != "README.md" && !strings.Contains(documents["README.md"], "]("+name+")") {
			t.Errorf("README.md does not list %s", name)
		}
	}
}

var aboutEarlierReleases = regexp.MustCompile(
	`(?i)\bformat\s\d\b|\b(older|earlier)\s(node|release|version)s?\b|\b(before|since|of)\sv0\.\d|until\sall\snodes`)

// A reader of the current release should not have to skip what concerns others.
func TestOnlyTheUpgradePageHasEarlierReleases(t *testing.T) {
	for name, text := range readDocuments(t) {
		if path.Dir(name) != "docs" || name == "docs/stability.md" {
			continue
		}
		if found := aboutEarlierReleases.FindString(text); found != "" {
			t.Errorf("%s has %q, which belongs in docs/stability.md", name, found)
		}
	}
}
