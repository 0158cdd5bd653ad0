// Package docs checks that the documents and the code refer to each other correctly.
package docs

import (
	"go/ast"
	"go/parser"
	"go/scanner"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode"

	"lockd/internal/testing/manual"
)

const protocol = "docs/design/protocol.md"

// repository has the text files of the repository by path, and the names of its directories.
type repository struct {
	files map[string]string
	dirs  map[string]bool
}

func readRepository(t *testing.T) *repository {
	t.Helper()
	r := &repository{files: make(map[string]string), dirs: make(map[string]bool)}
	root := os.DirFS("../..")
	err := fs.WalkDir(root, ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && (name != "." && strings.HasPrefix(d.Name(), ".") || d.Name() == "fuzz"):
			return fs.SkipDir // git's own files, and random input of fuzzers
		case d.IsDir():
			r.dirs[name] = true
			return nil
		case !slices.Contains([]string{".go", ".md", ".txt", ".diff"}, path.Ext(name)):
			r.files[name] = ""
			return nil
		}
		text, err := fs.ReadFile(root, name)
		r.files[name] = string(text)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func (r *repository) has(name string) bool {
	_, isFile := r.files[name]
	return isFile || r.dirs[name]
}

// ruleSection is the text of one rule on a design page.
type ruleSection struct {
	page, id, title, text string
}

// rules returns the rules of all design pages, in the order of the pages' names.
func (r *repository) rules() (rules []ruleSection) {
	for _, page := range slices.Sorted(maps.Keys(r.files)) {
		if path.Dir(page) != path.Dir(protocol) {
			continue
		}
		for _, text := range strings.Split(r.files[page], "\n## ")[1:] {
			if m := ruleHeading.FindStringSubmatch(text); m != nil {
				rules = append(rules, ruleSection{page: page, id: m[1], title: m[2], text: text})
			}
		}
	}
	return rules
}

// goText returns the comments and string literals of a Go file, and its identifiers.
func goText(src string) (text string, identifiers []string) {
	file := token.NewFileSet().AddFile("", -1, len(src))
	var s scanner.Scanner
	s.Init(file, []byte(src), nil, scanner.ScanComments)
	var b strings.Builder
	for {
		switch _, tok, literal := s.Scan(); tok {
		case token.EOF:
			return b.String(), identifiers
		case token.COMMENT, token.STRING:
			b.WriteString(literal + "\n")
		case token.IDENT:
			identifiers = append(identifiers, literal)
		}
	}
}

var (
	rule       = regexp.MustCompile(`^(R-time|R[0-9]{1,2}|S[0-9])$`)
	promiseRow = regexp.MustCompile(`(?m)^\| (S[0-9]) `)
)

// citations lists the rules and promises that a text names, each once and in order. A citation is a word of its own,
// with or without punctuation around it: "(R5, R-time)", "R2: a vote". A part of a longer word, as in a random id, is
// none.
func citations(text string) []string {
	words := strings.FieldsFunc(text, func(c rune) bool {
		return unicode.IsSpace(c) || strings.ContainsRune("()[]{}.,;:?!*#'\"`", c)
	})
	cited := slices.DeleteFunc(words, func(word string) bool { return !rule.MatchString(word) })
	slices.Sort(cited)
	return slices.Compact(cited)
}

func TestCitations(t *testing.T) {
	const text = "// (R5, R-time) R2: a vote; `S4`. /* R14,R15 */ \"R20\" [R1]\n# R7's R2 (S1): " +
		"ZR3 R3D2 R-2 R123 x-R3 R4/base64+R6= TestR8 R"
	want := []string{"R-time", "R1", "R14", "R15", "R2", "R20", "R5", "R7", "S1", "S4"}
	if got := citations(text); !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}

// isProduct tells whether a file is code of the product: neither a test, nor a tool or a model for tests.
func isProduct(name string) bool {
	return path.Ext(name) == ".go" && !strings.HasSuffix(name, "_test.go") &&
		!strings.HasPrefix(name, "internal/") && !strings.HasPrefix(name, "test/") && !strings.HasPrefix(name, "docs/")
}

// Every rule that a file cites has an entry on a design page, and the code that keeps a rule cites it.
func TestRulesHaveEntries(t *testing.T) {
	r := readRepository(t)
	entries := make(map[string]bool) // whether the product's code cites it
	ids := firstGroups(promiseRow, r.files[protocol])
	for _, section := range r.rules() {
		ids = append(ids, section.id)
	}
	for _, id := range ids {
		if _, twice := entries[id]; twice {
			t.Errorf("the design pages have two entries for %s", id)
		}
		entries[id] = false
	}
	for _, name := range slices.Sorted(maps.Keys(r.files)) {
		if strings.HasPrefix(name, "test/docs/") {
			continue // has examples
		}
		text := r.files[name]
		if path.Ext(name) == ".go" {
			text, _ = goText(text)
		}
		for _, id := range citations(text) {
			if _, found := entries[id]; !found {
				t.Errorf("%s cites %s, which has no entry on a design page", name, id)
			} else if isProduct(name) {
				entries[id] = true
			}
		}
	}
	for _, id := range slices.Sorted(maps.Keys(entries)) {
		if strings.HasPrefix(id, "R") && !entries[id] {
			t.Errorf("the design pages have an entry for %s, which no code cites", id)
		}
	}
}

var (
	ruleHeading    = regexp.MustCompile(`^(R-time|R[0-9]+): (.*)`)
	ruleInTestName = regexp.MustCompile(`^Test(R[0-9]+|RTime)`)
	codeSpan       = regexp.MustCompile("`([^`]+)`")
)

// testedRules lists the rules that a file has tests for: those in the name or the doc comment of a test function, or in
// the comments of a script of the state machine.
func testedRules(t *testing.T, name, text string) (rules []string) {
	t.Helper()
	switch {
	case path.Dir(name) == "lease/testdata":
		for line := range strings.Lines(text) {
			if strings.HasPrefix(line, "#") {
				rules = append(rules, citations(line)...)
			}
		}
	case strings.HasSuffix(name, "_test.go"):
		file, err := parser.ParseFile(token.NewFileSet(), name, text, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for _, decl := range file.Decls {
			test, isFunc := decl.(*ast.FuncDecl)
			if !isFunc || !strings.HasPrefix(test.Name.Name, "Test") {
				continue
			}
			if m := ruleInTestName.FindStringSubmatch(test.Name.Name); m != nil {
				rules = append(rules, strings.Replace(m[1], "RTime", "R-time", 1))
			}
			rules = append(rules, citations(test.Doc.Text())...)
		}
	}
	return rules
}

func TestTestedRules(t *testing.T) {
	const goFile = `package p
// A helper (R4).
func helper() {}
func TestR21Votes() { /* R5 */ }
// Expiry (R6).
func TestRTimeTimers() {}
func TestRestore() {}`
	for _, c := range []struct {
		name, text string
		want       []string
	}{
		{"p/p_test.go", goFile, []string{"R21", "R-time", "R6"}},
		{"p/p.go", goFile, nil},
		{"lease/testdata/a.txt", "# Intents (R9).\nacquire R3\n", []string{"R9"}},
	} {
		if got := testedRules(t, c.name, c.text); !slices.Equal(got, c.want) {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}

// The protocol lists no tests. Readers search for a rule's number, so some test must carry it.
func TestEveryRuleHasATest(t *testing.T) {
	r := readRepository(t)
	tested := make(map[string]bool)
	for name, text := range r.files {
		if strings.HasPrefix(name, "test/docs/") {
			continue // has examples
		}
		for _, id := range testedRules(t, name, text) {
			tested[id] = true
		}
	}
	for _, section := range r.rules() {
		if !tested[section.id] {
			t.Errorf("no test names %s, in its name or in its comment", section.id)
		}
	}
}

// The protocol's command finds a rule's Go tests, scripts and mutants.
func TestSearchFindsTheTestsOfARule(t *testing.T) {
	blocks := manual.Blocks(t, "docs/design/protocol.md", "Finding the tests of a rule")
	search := exec.Command("sh", "-c", blocks[0].Text())
	search.Dir = manual.Root(t)
	found, err := search.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, found)
	}
	for _, want := range []string{"func TestR33", "lease/testdata/r33_", "deliberate/supersede.diff"} {
		if !strings.Contains(string(found), want) {
			t.Errorf("the output lacks %q:\n%s", want, found)
		}
	}
}

// The index in the protocol links to every rule, under the words of its heading.
func TestProtocolListsEveryRule(t *testing.T) {
	r := readRepository(t)
	for _, section := range r.rules() {
		for anchor := range anchors("## " + section.id + ": " + section.title) {
			item := "- [" + section.id + "](" + path.Base(section.page) + "#" + anchor + "): " + section.title + "\n"
			if !strings.Contains(r.files[protocol], item) {
				t.Errorf("the index of rules in %s lacks %s", protocol, item)
			}
		}
	}
}
