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
	since string // the first release that can run it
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
			case len(words) == 2 && words[0] == "since":
				s.since = words[1]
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

// testScript runs a script with the current tree and with each release that can run it. The runs are concurrent,
// because they mostly wait.
func testScript(t *testing.T, b binaries, s script) {
	t.Parallel()
	var runs sync.WaitGroup
	run := func(name, binary string, role role, observed *facts) {
		runs.Go(func() {
			t.Run(name, func(t *testing.T) { *observed = runScript(t, binary, s, role) })
		})
	}
	compared := releasesSince(t, s.since)
	var current facts
	released := make([]facts, len(compared))
	run("current", b.current, currentTree, &current)
	for i, r := range compared {
		role := laterRelease
		if i == 0 {
			role = firstRelease
		}
		run(r.name, b.released[r], role, &released[i])
	}
	runs.Wait()
	if t.Failed() {
		return
	}
	for i, r := range compared {
		report(t, s.name, r, differences(released[i], current))
	}
}
