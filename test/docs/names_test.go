package docs

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// readDocuments returns the documents for people by path.
func readDocuments(t *testing.T) map[string]string {
	t.Helper()
	documents := make(map[string]string)
	for _, pattern := range []string{"*.md", "docs/*.md", "docs/design/*.md", "bench/*.md", "test/lifetime/*.md"} {
		paths, err := fs.Glob(os.DirFS("../.."), pattern)
		if err != nil {
			t.Fatal(err)
		}
		for _, path := range paths {
			text, err := os.ReadFile("../../" + path)
			if err != nil {
				t.Fatal(err)
			}
			documents[path] = string(text)
		}
	}
	return documents
}

var (
	inlineCode = regexp.MustCompile("`([^`\n]+)`")
	sourcePath = regexp.MustCompile(`^(api|bench|client|cmd|consensus|consulapi|deploy|docs|httpapi|internal|lease|metrics|sharding|test)(/[\w.-]+)+$`)
	testName   = regexp.MustCompile(`^Test[A-Z]\w*$`)
	testFunc   = regexp.MustCompile(`(?m)^func (Test\w+)\(`)
)

// Files, packages and tests that the documents name exist.
func TestDocumentsNameWhatExists(t *testing.T) {
	tests := make(map[string]bool)
	err := filepath.WalkDir("../..", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, "_test.go") {
			return err
		}
		text, err := os.ReadFile(path)
		for _, m := range testFunc.FindAllSubmatch(text, -1) {
			tests[string(m[1])] = true
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	for path, text := range readDocuments(t) {
		for _, m := range inlineCode.FindAllStringSubmatch(text, -1) {
			name := m[1]
			if testName.MatchString(name) && !tests[name] {
				t.Errorf("%s names the test %s, which does not exist", path, name)
			}
			if !sourcePath.MatchString(name) {
				continue
			}
			if _, err := os.Stat("../../" + name); err != nil {
				t.Errorf("%s names %s, which does not exist", path, name)
			}
		}
	}
}
