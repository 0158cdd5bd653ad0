//go:build slow

package main

import (
	"fmt"
	"maps"
	"strings"
	"testing"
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
		suites:  []testSuite{{name: "p", dir: "p", coveredDirs: []string{"p"}}},
		workDir: t.TempDir(),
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

// Harmless mutants must survive beside fatal ones in the same function, or the shared build would invent kills.
func TestMutantsShareABuild(t *testing.T) {
	const source = `package p

const start = 0

type adder[T ~int] struct{ calls int }

func (a *adder[T]) count() { a.calls++ }

func (a *adder[T]) sum(_ string, all ...T) (total T) {
	total, factor := start, T(1)
	for _, n := range all {
		total += n * factor
	}
	a.count()
	return
}
`
	const test = `package p

import "testing"

func TestSum(t *testing.T) {
	if a := new(adder[int]); a.sum("", 2, 3) != 5 || a.calls != 1 {
		t.Fail()
	}
}
`
	dir := t.TempDir()
	writeFiles(t, dir, map[string]string{"go.mod": "module example\ngo 1.22\n", "p/p.go": source, "p/p_test.go": test})
	t.Chdir(dir)
	cases := []struct {
		from, to string
		isShared bool
		want     mutantOutcome
	}{
		{"n * factor", "n", false, outcomeDoesNotCompile},
		{"n * factor", "n + factor", true, outcomeKilled},
		{"n * factor", "factor * n", true, outcomeSurvived},
		{"calls++", "calls--", true, outcomeKilled},
		{"calls++", "calls += 1", true, outcomeSurvived},
		{"start = 0", "start = 1", false, outcomeKilled},
	}
	var mutants []*mutant
	for _, c := range cases {
		files := map[string]string{"p/p.go": strings.Replace(source, c.from, c.to, 1)}
		mutants = append(mutants, &mutant{file: "p/p.go", changedFiles: files})
	}
	run := mutationRun{suites: []testSuite{{name: "p", dir: "p", coveredDirs: []string{"p"}}}, workDir: t.TempDir()}
	var err error
	if run.sharedOverlay, err = shareBuild(t.Context(), run.workDir, mutants); err != nil {
		t.Fatal(err)
	}
	for i, c := range cases {
		got, err := run.tryMutant(t.Context(), mutants[i])
		if isShared := mutants[i].sharedID != ""; err != nil || got != c.want || isShared != c.isShared {
			t.Errorf("%+v: got %q, shared %t, %v", c, got, isShared, err)
		}
	}
	run.wantedCount = 3
	want := map[mutantOutcome]int{outcomeDoesNotCompile: 1, outcomeKilled: 2, outcomeSurvived: 1}
	if got, err := run.tryMutants(t.Context(), mutants); err != nil || !maps.Equal(got, want) {
		t.Errorf("the first three that compile: got %v, %v, want %v", got, err, want)
	}
}
