package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// A suite must run the mutated code, or the mutant would be left out without notice.
func TestDeliberateMutantsHaveASuite(t *testing.T) {
	mutants, err := readDeliberateMutants()
	if err != nil {
		t.Fatal(err)
	}
	var run mutationRun
	if run.suites, err = chooseSuites(defaultSuites); err != nil {
		t.Fatal(err)
	}
	names := make(map[string]bool)
	for _, m := range mutants {
		if names[m.name] {
			t.Errorf("two mutants have the name %s", m.name)
		}
		names[m.name] = true
		if len(m.hunks) == 0 {
			t.Fatalf("mutant %s changes nothing", m.name)
		}
		m.file = m.hunks[0].file
		if !run.isCovered(m) {
			t.Errorf("no suite runs %s, in which mutant %s is", m.file, m.name)
		}
		if m.killer == (namedTest{}) {
			continue
		}
		if suites, err := chooseSuites(m.killer.suite); err != nil || !suites[0].coversMutant(m) {
			t.Errorf("mutant %s: %q is no suite that runs %s", m.name, m.killer.suite, m.file)
		}
	}
}

func TestHunksApplyExactlyOnce(t *testing.T) {
	dir := t.TempDir()
	writeFiles(t, dir, map[string]string{"p/p.go": "one\ntwo\nthree\ntwo\n"})
	for _, c := range []struct{ name, hunks, want, wantErr string }{
		{"a line", "@@ p/p.go\n-three\n+3\n", "one\ntwo\n3\ntwo\n", ""},
		{"context", "@@ p/p.go\n one\n-two\n", "one\nthree\ntwo\n", ""},
		{"two hunks", "@@ p/p.go\n-one\n+1\n@@ p/p.go\n-three\n+3\n", "1\ntwo\n3\ntwo\n", ""},
		{"ambiguous", "@@ p/p.go\n-two\n", "", "occur 2 times"},
		{"the end of a line", "@@ p/p.go\n-ree\n", "", "occur 0 times"},
		{"a missing file", "@@ p/q.go\n-one\n", "", "no longer applies"},
		{"no hunk", "", "", "changes nothing"},
	} {
		mutants, err := parseDeliberateMutants("== name\nS1: why\n" + c.hunks)
		if err != nil {
			t.Fatal(err)
		}
		err = mutants[0].applyHunks(dir)
		if c.wantErr != "" {
			if err == nil || !strings.Contains(err.Error(), c.wantErr) {
				t.Errorf("%s: got %v, want %q", c.name, err, c.wantErr)
			}
		} else if got := mutants[0].changedFiles["p/p.go"]; err != nil || got != c.want {
			t.Errorf("%s: got %q, %v, want %q", c.name, got, err, c.want)
		}
	}
}

func writeFiles(t *testing.T, dir string, files map[string]string) {
	t.Helper()
	for name, text := range files {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

func TestSurvivorsAreReadable(t *testing.T) {
	if _, err := readSurvivors(); err != nil {
		t.Error(err)
	}
}

// A rule or promise without a deliberate mutant might not be tested at all.
func TestEveryRuleHasADeliberateMutant(t *testing.T) {
	mutants, err := readDeliberateMutants()
	if err != nil {
		t.Fatal(err)
	}
	broken := make(map[string]bool)
	for _, s := range mutants {
		rules, _, _ := strings.Cut(s.brokenRule, ":")
		for rule := range strings.SplitSeq(rules, ", ") {
			broken[rule] = true
		}
	}
	for _, rule := range []string{
		"S1", "S2", "S3", "S4", "S5", "S6",
		"R-time", "R1", "R2", "R3", "R4", "R5", "R6", "R7", "R8", "R9", "R10", "R11", "R12",
		"R13", "R14", "R15", "R16", "R17", "R20", "R21", "R22", "R23",
	} {
		if !broken[rule] {
			t.Errorf("no mutant breaks %s", rule)
		}
	}
}

func TestOperators(t *testing.T) {
	for _, c := range []struct {
		operator, line string
		want           []string
	}{
		{"negate", "if a < b { f() }", []string{"if !(a < b) { f() }"}},
		{"negate", "for a < b { f() }", []string{"for !(a < b) { f() }"}},
		{"negate", "if a == b { f() }", nil}, // the operator "relation" does this
		{"negate", "switch { case ok: f() }", []string{"switch { case !(ok): f() }"}},
		{"negate", "switch a { case b: f() }", nil},
		{"relation", "ok = a < b", []string{"ok = a <= b"}},
		{"relation", "ok = a >= b", []string{"ok = a > b"}},
		{"relation", "ok = a == b", []string{"ok = a != b"}},
		{"and-or", "ok = ok && a == b", []string{"ok = ok || a == b"}},
		{"plus-minus", "a = b + 1", []string{"a = b - 1"}},
		{"plus-minus", "a -= b", []string{"a += b"}},
		{"plus-minus", "a++", []string{"a--"}},
		{"drop", "f()", []string{""}},
		{"drop", "delete(m, a)", []string{""}},
		{"drop", "list = append(list, a)", []string{""}},
		{"drop", "c := a; _ = c", []string{"c := a; "}},
		{"drop", `panic("no " + name)`, nil},
		{"constant", "a = 5", []string{"a = 6", "a = 4"}},
		{"constant", "list = make([]int, 5)", nil},
		{"constant", "const five = 5", nil},
		{"constant", `s.panicInconsistent("%d", 5)`, nil},
		{"else", "if ok { f() } else { g() }", []string{"if ok { f() }"}},
		{"branch", "for { break }", []string{"for { continue }"}},
		{"branch", "for { continue }", []string{"for { break }"}},
		{"return", "g(func() error { return err })", []string{"g(func() error { return nil })"}},
		{"return", "g(func() error { return nil })", nil},
		{"return", "g(func() (int, bool) { return a, a < b })", []string{"g(func() (int, bool) { return a, !(a < b) })"}},
		{"return", "g(func() (int, error) { return f() })", nil},
	} {
		got := mutantsOf(t, c.operator, "package p\n\nfunc h() {\n\t"+c.line+"\n}\n")
		slices.Sort(got)
		slices.Sort(c.want)
		for i := range c.want {
			c.want[i] = strings.TrimSpace(c.want[i])
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s of %q: %q, want %q", c.operator, c.line, got, c.want)
		}
	}
}

func TestTextsAreNotMutated(t *testing.T) {
	for _, name := range []string{"String", "Error"} {
		text := "package p\n\nfunc (e *e) " + name + "() string {\n\tif e.n == 1 {\n\t\treturn \"one\"\n\t}\n\treturn \"many\"\n}\n"
		mutants, err := machineMutants("p/p.go", []byte(text))
		if err != nil || len(mutants) > 0 {
			t.Errorf("%s has mutants: %v, %v", name, mutants, err)
		}
	}
}

// mutantsOf returns the changed lines of an operator's mutants.
func mutantsOf(t *testing.T, operator, text string) []string {
	t.Helper()
	mutants, err := machineMutants("p/p.go", []byte(text))
	if err != nil {
		t.Fatal(err)
	}
	var lines []string
	for _, m := range mutants {
		if m.name != operator {
			continue
		}
		if m.functionName != "h" || m.line != 4 || m.packageDir() != "p" {
			t.Errorf("%s is in %s at %d", m.reportLine(), m.functionName, m.line)
		}
		lines = append(lines, m.linesAfter)
	}
	return lines
}

func TestDeliberateMutantsAreParsed(t *testing.T) {
	mutants, err := parseDeliberateMutants(`# A remark.

== name
S1, R-time: what breaks
killed by a: TestB/c
@@ a/b.go
 stays
-goes
+comes
@@ a/c.go
-only goes
`)
	if err != nil || len(mutants) != 1 {
		t.Fatalf("%v, %v", mutants, err)
	}
	s := mutants[0]
	if s.name != "name" || s.brokenRule != "S1, R-time: what breaks" || s.killer != (namedTest{"a", "TestB/c"}) || len(s.hunks) != 2 {
		t.Fatalf("%+v", s)
	}
	h := &s.hunks[0]
	if h.file != "a/b.go" || h.oldText.String() != "stays\ngoes\n" || h.newText.String() != "stays\ncomes\n" {
		t.Errorf("%+v", h)
	}
	for _, bad := range []string{"@@ a.go\n", "== a\nno rule: at all\n", "== a\nS1: why\n+comes\n"} {
		if _, err := parseDeliberateMutants(bad); err == nil {
			t.Errorf("%q is read", bad)
		}
	}
}

// A small sample must come from many files.
func TestMutantsAreChosenEvenly(t *testing.T) {
	var mutants []*mutant
	for _, file := range []string{"a", "b", "b", "b", "b", "b", "b", "b", "c", "c"} {
		mutants = append(mutants, &mutant{file: file})
	}
	shuffleMutants(mutants, 1)
	counts := make(map[string]int)
	for _, m := range mutants[:6] {
		counts[m.file]++
	}
	if counts["a"] != 1 || counts["b"] != 3 || counts["c"] != 2 {
		t.Errorf("chosen are %v", counts)
	}
}

func TestFirstFailureIsFound(t *testing.T) {
	for output, want := range map[string]string{
		"--- FAIL: TestB (0.00s)\n    b_test.go:1: no\nFAIL\n":                               "--- FAIL: TestB",
		"fatal error: out of memory\n\n":                                                     "fatal error: out of memory",
		"panic: test timed out after 3s\n\trunning tests:\n\t\tTestA (3s)\n\ngoroutine 1:\n": "panic: test timed out after 3s\n\trunning tests:\n\t\tTestA (3s)",
	} {
		if got := firstFailure.FindString(output); got != want {
			t.Errorf("%q: %q, want %q", output, got, want)
		}
	}
}

func TestSummaryHasTheRate(t *testing.T) {
	for _, tc := range []struct {
		killed, survived, wantedPercent int
		want                            string
		isEnough                        bool
	}{
		{35, 15, machinePercent, "35 of 50 killed (70 %)", true},
		{34, 16, machinePercent, "34 of 50 killed (68 %)", false},
		{0, 0, machinePercent, "0 of 0 killed (0 %)", false},
		{546, 0, 100, "546 of 546 killed (100 %)", true},
		{545, 1, 100, "545 of 546 killed (99 %)", false},
	} {
		counts := map[mutantOutcome]int{outcomeKilled: tc.killed, outcomeSurvived: tc.survived, outcomeExplained: 3}
		got, err := summarize(counts, tc.wantedPercent)
		want := tc.want + "; 3 more survived, explained; 0 did not compile"
		if got != want || (err == nil) != tc.isEnough {
			t.Errorf("got %q and error %v, want %q and enough kills: %v", got, err, want, tc.isEnough)
		}
	}
}
