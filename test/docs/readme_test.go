package docs

import (
	"slices"
	"strings"
	"testing"

	"lockd/internal/testing/manual"
)

// One of the README's two commands needs the default port, and the other runs this test. So they are steps of CI.
func TestCIRunsTheReadmesCommands(t *testing.T) {
	code := slices.DeleteFunc(strings.Split(manual.Read(t, ".ci/run"), "\n"), func(line string) bool {
		return strings.HasPrefix(strings.TrimSpace(line), "#")
	})
	for _, b := range manual.Blocks(t, "README.md", "Run it") {
		command := strings.TrimSpace(b.Text())
		if !slices.ContainsFunc(code, func(line string) bool { return strings.Contains(line, command) }) {
			t.Errorf(".ci/run does not run %q", command)
		}
	}
}
