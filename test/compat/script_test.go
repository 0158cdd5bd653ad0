//go:build upgrade

package compat

import (
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
)

// script is a file in testdata, whose README describes the format.
type script struct {
	name  string
	steps []step
}

type step struct {
	label, expectation string
	action             []string
}

var word = regexp.MustCompile(`'([^']*)'|(\S+)`)

func readScripts(t *testing.T) []script {
	t.Helper()
	paths, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(paths) == 0 {
		t.Fatalf("found no scripts: %v", err)
	}
	var scripts []script
	for _, path := range paths {
		s := script{name: strings.TrimSuffix(filepath.Base(path), ".txt")}
		labels := make(map[string]bool)
		for line := range strings.Lines(strings.ReplaceAll(readFile(t, path), "\\\n", "")) {
			var words []string
			for _, m := range word.FindAllStringSubmatch(line, -1) {
				words = append(words, m[1]+m[2])
			}
			switch {
			case len(words) == 0 || words[0] == "#":
			case len(words) < 3 || labels[words[0]]:
				t.Fatalf("%s: a step needs a new label, an expectation and an action: %s", path, line)
			default:
				labels[words[0]] = true
				s.steps = append(s.steps, step{words[0], words[1], words[2:]})
			}
		}
		scripts = append(scripts, s)
	}
	return scripts
}

// testScript runs a script with the current tree and with the release. The runs are concurrent, because they mostly
// wait.
func testScript(t *testing.T, b binaries, s script) {
	t.Parallel()
	var runs sync.WaitGroup
	var current, released facts
	runs.Go(func() { t.Run("current", func(t *testing.T) { current = runScript(t, b.current, s, currentTree) }) })
	runs.Go(func() { t.Run(releaseName, func(t *testing.T) { released = runScript(t, b.released, s, lastRelease) }) })
	runs.Wait()
	if !t.Failed() {
		report(t, s.name, differences(released, current))
	}
}
