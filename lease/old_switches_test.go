package lease

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// A rule that is missing from old_formats.go would escape the check that switches off each of them.
func TestEverySwitchIsANamedRule(t *testing.T) {
	comparison := regexp.MustCompile(`\.(format|Format\(\)) ([<>]=?|[=!]=) (\d+|\w*Format)\b`)
	files, err := filepath.Glob("*.go")
	if err != nil || len(files) == 0 {
		t.Fatalf("found no source: %v", err)
	}
	for _, file := range files {
		source, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if found := comparison.Find(source); found != nil && !strings.HasSuffix(file, "_test.go") {
			t.Errorf("%s has %q: use followsOldRule", file, found)
		}
	}
}
