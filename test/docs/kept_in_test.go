package docs

import (
	"fmt"
	"path"
	"slices"
	"strings"
	"testing"
)

// keptIn returns the Go files to which the "Kept in" paragraph of a rule links.
func keptIn(section string) (files []string) {
	_, paragraph, _ := strings.Cut(section, "\n\nKept in ")
	paragraph, _, _ = strings.Cut(paragraph, "\n\n")
	for _, m := range link.FindAllStringSubmatch(paragraph, -1) {
		if path.Ext(m[1]) == ".go" {
			files = append(files, path.Join(path.Dir(protocol), m[1]))
		}
	}
	return files
}

// rulesWithoutCode describes the rules of the protocol that do not lead a reader to their code. A file that merely
// exists may have lost that code to another, so one of a rule's files must also cite it.
func (r *repository) rulesWithoutCode() (problems []string) {
	for _, section := range r.rules() {
		id, files := section.id, keptIn(section.text)
		if len(files) < 1 || len(files) > 2 {
			problems = append(problems, fmt.Sprintf("%s is kept in %d files, want one or two", id, len(files)))
			continue
		}
		isCited := false
		for _, name := range files {
			if !r.has(name) || strings.HasSuffix(name, "_test.go") {
				problems = append(problems, fmt.Sprintf("%s is kept in %s, which is no file of the product", id, name))
			}
			text, _ := goText(r.files[name])
			isCited = isCited || slices.Contains(citations(text), id)
		}
		if !isCited {
			problems = append(problems, id+" is cited by none of its files")
		}
	}
	return problems
}

func TestRulesWithoutCode(t *testing.T) {
	const a, b = "[a](../../lease/a.go)", "[b](../../lease/b.go)"
	const noFile = "R1 is kept in 0 files, want one or two"
	for _, c := range []struct{ text, want string }{
		{"Kept in " + a + ".", ""},
		{"Kept in " + b + " and\n" + a + " (the [table](architecture.md)).", ""},
		{"See " + a + ".", noFile},
		{"Kept in `lease`.\n\nSee " + a + ".", noFile},
		{"Kept in [lease](../../lease).", noFile},
		{"Kept in " + a + b + b, "R1 is kept in 3 files, want one or two"},
		{"Kept in " + a + "[c](../../c.go)", "R1 is kept in c.go, which is no file of the product"},
		{"Kept in [t](../../a_test.go)", "R1 is kept in a_test.go, which is no file of the product"},
		{"Kept in " + b, "R1 is cited by none of its files"},
	} {
		r := &repository{files: map[string]string{
			protocol:     "# Rules\n\n## R1: one\n\n" + c.text + "\n\n## R2: two\n\nKept in " + b + ".\n",
			"lease/a.go": "// (R1)", "lease/b.go": "// (R2)", "a_test.go": "// (R1)",
		}}
		if got := strings.Join(r.rulesWithoutCode(), "; "); got != c.want {
			t.Errorf("%q: got %q, want %q", c.text, got, c.want)
		}
	}
}

// Every rule links to the one or two files that keep it.
func TestRulesLeadToTheirCode(t *testing.T) {
	for _, problem := range readRepository(t).rulesWithoutCode() {
		t.Error(problem)
	}
}
