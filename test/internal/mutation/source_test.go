package main

import (
	"go/format"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func root(t *testing.T) string {
	t.Helper()
	dir, err := filepath.Abs("../../..")
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// A deliberate mutant must apply to the source exactly. So a change of the mutated lines
// also requires a new version of the mutant, and the rule keeps its test.
func TestDeliberateMutantsApply(t *testing.T) {
	mutants, err := deliberateMutants(root(t))
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range mutants {
		for file, text := range m.changedFiles {
			formatted, err := format.Source([]byte(text))
			if err != nil {
				t.Errorf("mutant %s: %s: %v", m.name, file, err)
			} else if string(formatted) != text {
				t.Errorf("mutant %s leaves %s not formatted", m.name, file)
			}
		}
	}
}

// A mutant whose killer was renamed or removed would cost runs of whole suites. The only subtests
// that a mutant may name are scripts, because the names of others are not known before they run.
func TestNamedKillersExist(t *testing.T) {
	dir := root(t)
	mutants, err := readDeliberateMutants()
	if err != nil {
		t.Fatal(err)
	}
	// The soak runs only the default suites, so a killer in another one would not count.
	suites, err := chooseSuites(defaultSuites)
	if err != nil {
		t.Fatal(err)
	}
	tests := make(map[string][]string)
	for _, s := range suites {
		tests[s.name] = testsOfPackage(t, os.DirFS(filepath.Join(dir, s.dir)))
	}
	for _, m := range mutants {
		if m.killer != (namedTest{}) && !slices.Contains(tests[m.killer.suite], m.killer.name) {
			t.Errorf("mutant %s: %s is no default suite, or has no test %q", m.name, m.killer.suite, m.killer.name)
		}
	}
}

var testFunction = regexp.MustCompile(`(?m)^func (Test\w+)\(`)

// testsOfPackage returns the names of the test functions and scripts in a directory.
func testsOfPackage(t *testing.T, dir fs.FS) (names []string) {
	t.Helper()
	files, _ := fs.Glob(dir, "*_test.go") // fails only for a malformed pattern
	for _, file := range files {
		text, err := fs.ReadFile(dir, file)
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range testFunction.FindAllSubmatch(text, -1) {
			names = append(names, string(match[1]))
		}
	}
	scripts, _ := fs.Glob(dir, "testdata/*.txt")
	for _, script := range scripts {
		names = append(names, "TestScripts/"+strings.TrimSuffix(filepath.Base(script), ".txt"))
	}
	return names
}

func TestExplainedSurvivorsExist(t *testing.T) {
	explained, err := readSurvivors()
	if err != nil {
		t.Fatal(err)
	}
	mutants, err := machineMutantsOfPackages(root(t), []string{"lease", "consensus"})
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range mutants {
		delete(explained, m.survivorKey())
	}
	for key := range explained {
		t.Errorf("survivors.md explains a mutant that no longer exists: %s", key)
	}
}
