// Package docs checks that the documents and the code refer to each other correctly.
package docs

import (
	"go/scanner"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode"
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
	rule      = regexp.MustCompile(`^(R-time|R[0-9]{1,2}|S[0-9])$`)
	ruleEntry = regexp.MustCompile(`(?m)^(?:### (R[^ :]+): |\| (S[0-9]) )`)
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

// Every rule that a file cites has an entry in docs/design/protocol.md, and the code that keeps a rule cites it.
func TestRulesHaveEntries(t *testing.T) {
	r := readRepository(t)
	entries := make(map[string]bool) // whether the product's code cites it
	for _, m := range ruleEntry.FindAllStringSubmatch(r.files[protocol], -1) {
		id := m[1] + m[2]
		if _, twice := entries[id]; twice {
			t.Errorf("%s has two entries for %s", protocol, id)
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
				t.Errorf("%s cites %s, which has no entry in %s", name, id, protocol)
			} else if isProduct(name) {
				entries[id] = true
			}
		}
	}
	for _, id := range slices.Sorted(maps.Keys(entries)) {
		if strings.HasPrefix(id, "R") && !entries[id] {
			t.Errorf("%s has an entry for %s, which no code cites", protocol, id)
		}
	}
}

var (
	mutantName = regexp.MustCompile(`(?m)^== (\S+)$`)
	codeSpan   = regexp.MustCompile("`([^`]+)`")
)

// The packages, tests, scripts, mutants and model rules that the entries name exist.
func TestProtocolNamesWhatExists(t *testing.T) {
	r := readRepository(t)
	known := make(map[string]bool)
	for name, text := range r.files {
		switch path.Ext(name) {
		case ".go":
			_, identifiers := goText(text)
			for _, id := range identifiers {
				known[id] = true
			}
		case ".diff":
			for _, m := range mutantName.FindAllStringSubmatch(text, -1) {
				known[m[1]] = true
			}
		}
	}
	checked := 0
	for paragraph := range strings.SplitSeq(r.files[protocol], "\n\n") {
		if !strings.HasPrefix(paragraph, "Kept in ") {
			continue
		}
		checked++
		for _, m := range codeSpan.FindAllStringSubmatch(paragraph, -1) {
			if name := m[1]; !known[name] && !r.has(name) {
				t.Errorf("%s names %s, which does not exist", protocol, name)
			}
		}
	}
	if rules := strings.Count(r.files[protocol], "\n### "); checked != rules {
		t.Errorf("%d of %d rules say where they are kept", checked, rules)
	}
}
