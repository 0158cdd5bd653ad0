package main

import (
	"go/ast"
	"go/format"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"io/fs"
	"os"
	"os/exec"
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
// also requires a new version of the mutant, and the rule keeps its test. A suite must run
// the mutated code, or the mutant would be left out without notice.
func TestDeliberateMutantsApply(t *testing.T) {
	mutants, err := deliberateMutants(root(t))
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
		if !run.isCovered(m) {
			t.Errorf("no suite runs %s, in which mutant %s is", m.file, m.name)
		}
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
	mutants, err := deliberateMutants(dir)
	if err != nil {
		t.Fatal(err)
	}
	tests := make(map[string][]string)
	for _, s := range testSuites {
		tests[s.name] = testsOfPackage(t, os.DirFS(filepath.Join(dir, s.dir)))
	}
	for _, m := range mutants {
		if m.killer == (namedTest{}) {
			continue
		}
		if suites, err := chooseSuites(m.killer.suite); err != nil || !suites[0].coversMutant(m) {
			t.Errorf("mutant %s: %q is no suite that runs %s", m.name, m.killer.suite, m.file)
		} else if !slices.Contains(tests[m.killer.suite], m.killer.name) {
			t.Errorf("mutant %s: suite %s has no test %q", m.name, m.killer.suite, m.killer.name)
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

// A deliberate mutant must compile, or it tests nothing. Its package is checked without the bodies of
// functions in other files.
func TestDeliberateMutantsCompile(t *testing.T) {
	dir := root(t)
	mutants, err := deliberateMutants(dir)
	if err != nil {
		t.Fatal(err)
	}
	fset, exports, sources := token.NewFileSet(), make(map[string]string), make(map[string][]string)
	list := exec.Command("go", "list", "-export", "-deps", "-f", "{{.ImportPath}}\t{{.Export}}\t{{.Dir}}\t{{join .GoFiles \" \"}}", "./...")
	list.Dir = dir
	out, err := list.Output()
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(out)) {
		fields := strings.Split(strings.TrimSuffix(line, "\n"), "\t")
		exports[fields[0]] = fields[1]
		for _, name := range strings.Fields(fields[3]) {
			sources[fields[2]] = append(sources[fields[2]], filepath.Join(fields[2], name))
		}
	}
	compiled := importer.ForCompiler(fset, "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })
	declarations := make(map[string]*ast.File)
	parse := func(path string, text any) *ast.File {
		file, err := parser.ParseFile(fset, path, text, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		return file
	}
	for _, m := range mutants {
		for changed, text := range m.changedFiles {
			changed = filepath.Join(dir, changed)
			checked := []*ast.File{parse(changed, text)}
			for _, path := range sources[filepath.Dir(changed)] {
				if path == changed {
					continue
				}
				if declarations[path] == nil {
					declarations[path] = parse(path, nil)
					for _, d := range declarations[path].Decls {
						if f, ok := d.(*ast.FuncDecl); ok {
							f.Body = nil
						}
					}
				}
				checked = append(checked, declarations[path])
			}
			conf := types.Config{Importer: compiled, Error: func(err error) {
				if problem := err.(types.Error); fset.File(problem.Pos).Name() == changed {
					t.Errorf("mutant %s does not compile: %v", m.name, err)
				}
			}}
			_, _ = conf.Check(checked[0].Name.Name, fset, checked, nil) // Error gets all errors
		}
	}
}

// A rule or promise without a deliberate mutant might not be tested at all.
func TestEveryRuleHasADeliberateMutant(t *testing.T) {
	mutants, err := deliberateMutants(root(t))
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
