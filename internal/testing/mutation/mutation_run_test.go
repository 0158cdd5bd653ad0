//go:build slow

package main

import (
	"fmt"
	"testing"
	"time"
)

// The program compiles and runs a small module, in which each function has a test behind another tag.
func TestKillersBehindTagsAreFound(t *testing.T) {
	const source = `package p

func slow() bool { return true }
func python() bool { return true }
func soak() bool { return true }
`
	const test = `//go:build %[1]s

package p

import (
	"os"
	"testing"
)

func Test_%[1]s(t *testing.T) {
	if !%[1]s() || os.Getenv("SOAK_SEED") != "" {
		t.Fail()
	}
}
`
	dir := t.TempDir()
	files := map[string]string{"go.mod": "module example\n", "p/p.go": source}
	for _, tag := range []string{"slow", "python", "soak"} {
		files["p/"+tag+"_test.go"] = fmt.Sprintf(test, tag)
	}
	writeFiles(t, dir, files)
	t.Chdir(dir)
	t.Setenv("SOAK_SEED", "7")
	run := mutationRun{
		suites:   []testSuite{{name: "p", dir: "p", coveredDirs: []string{"p"}}},
		workDir:  t.TempDir(),
		timeouts: make(map[namedTest]time.Duration),
	}
	for _, c := range []struct {
		function, killer string
		want             mutantOutcome
	}{
		{"soak", "Test_soak", outcomeKilled},
		{"slow", "TestThatWasRenamed", outcomeKilled},
		{"python", "", outcomeKilled},
		{"soak", "", outcomeSurvived},
	} {
		mutants, err := parseDeliberateMutants(fmt.Sprintf(
			"== %[1]s\nS1: why\n@@ p/p.go\n-func %[1]s() bool { return true }\n+func %[1]s() bool { return false }\n",
			c.function))
		if err != nil {
			t.Fatal(err)
		}
		m := mutants[0]
		if c.killer != "" {
			m.killer = namedTest{"p", c.killer}
		}
		if err := m.applyHunks(dir); err != nil {
			t.Fatal(err)
		}
		if got, err := run.tryMutant(t.Context(), m); err != nil || got != c.want {
			t.Errorf("mutant of %s with the killer %q: got %q, %v, want %q", c.function, c.killer, got, err, c.want)
		}
	}
}
