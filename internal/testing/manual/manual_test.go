package manual

import (
	"fmt"
	"reflect"
	"testing"
)

func TestParse(t *testing.T) {
	const page = "# Top\n## One\n```sh\n# a comment\n```\n### Below\n1. Step\n   ```console\n   $ a\n    b\n   ```\n" +
		"## Two\n#hash\n```\ntext\n```\n"
	var got []string
	for _, b := range Parse("page.md", page) {
		got = append(got, fmt.Sprintf("%d %v %s %t %q", b.Line, b.Headings, b.Language, b.IsShell(), b.Text()))
	}
	want := []string{
		`3 [Top One] sh true "# a comment\n"`,
		`8 [Top One Below] console true "$ a\n b\n"`,
		`14 [Top Two]  false "text\n"`,
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestConsoleSteps(t *testing.T) {
	got := ConsoleSteps("$ a \\\n  b\nout\n$ c\n")
	if want := []Step{{"a \\\n  b\n", "out\n"}, {"c\n", ""}}; !reflect.DeepEqual(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestDifferences(t *testing.T) {
	for _, c := range []struct {
		shown, got string
		same       bool
	}{
		{`{"token":1,"held":true}`, `{"held":true,"token":9}`, true},
		{`{"held":true}`, `{"held":false}`, false},
		{`{"token":1}`, `{"token":"1"}`, false},
		{`{"held":true}`, `{"held":true,"new":1}`, false},
		{`{"queue":[]}`, `{"queue":[{}]}`, false},
		{`{}`, `refused`, false},
		{"renewed for 10m0s", "renewed for 59.9s\n", true},
		{"renewed for 10m0s", "lost", false},
		{"token lockd_…", "token lockd_AbC9", true},
		{"n1  v0.9.0   10.0.0.1:8080", "n1  v0.10.0-dev  10.0.0.1:8080", true},
		{"n1  v0.9.0   10.0.0.1:8080", "n1  unknown  10.0.0.1:8080", false},
		{"a…", "ab\nc", false},
		{"", "a warning", false},
	} {
		if differences := Differences(c.shown, c.got); (len(differences) == 0) != c.same {
			t.Errorf("page %q, output %q: %q", c.shown, c.got, differences)
		}
	}
}

func TestTable(t *testing.T) {
	got := Table([]string{"a", "b"}, []string{"x|y", "two\nlines"})
	if want := "| a | b |\n| --- | --- |\n| x\\|y | two lines |\n"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}
