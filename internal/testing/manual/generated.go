package manual

import (
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

// updateVariable makes Generated write to the pages. "make docs" sets it.
const updateVariable = "UPDATE_DOCS"

// updating keeps parallel tests from overwriting each other's parts of one page.
var updating sync.Mutex

// Generated checks that a page has want between the lines "<!-- name -->" and "<!-- /name -->". Under "make docs" it
// writes want there instead. That command runs the tests whose names begin with TestGenerated.
func Generated(t testing.TB, page, name, want string) {
	t.Helper()
	updating.Lock()
	defer updating.Unlock()
	begin, end := "<!-- "+name+" -->\n", "<!-- /"+name+" -->"
	before, rest, found := strings.Cut(Read(t, page), begin)
	got, after, closed := strings.Cut(rest, end)
	switch {
	case !found || !closed:
		t.Fatalf("%s has no %q and %q", page, begin, end)
	case got == want:
	case os.Getenv(updateVariable) == "":
		t.Errorf("the part %q of %s is not current; run: make docs\nwant:\n%s", name, page, want)
	default:
		if err := os.WriteFile(filepath.Join(Root(t), page), []byte(before+begin+want+end+after), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// Table returns a Markdown table. The first row is the header.
func Table(rows ...[]string) string {
	escape := strings.NewReplacer("|", `\|`, "\n", " ")
	var table strings.Builder
	for i, row := range rows {
		for _, cell := range row {
			table.WriteString("| " + escape.Replace(cell) + " ")
		}
		table.WriteString("|\n")
		if i == 0 {
			table.WriteString(strings.Repeat("| --- ", len(row)) + "|\n")
		}
	}
	return table.String()
}
