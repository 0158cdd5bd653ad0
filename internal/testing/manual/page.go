// Package manual lets tests run the examples of the manual, and keep its generated tables current.
//
// A test gets examples from [Blocks], and fails if it leaves one of their shell blocks unused. A check in test/docs
// finds the shell blocks that no test asks for. Together they ensure that every command in the manual runs in a test.
package manual

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
)

// Block is a fenced code block of a page.
type Block struct {
	Page     string   // path from the root of the repository
	Line     int      // of the opening fence
	Headings []string // the headings that the block is under, outermost first
	Language string   // the word after the opening fence

	text string
	used atomic.Bool
}

// Text returns the content of the block. The caller must run it, so the block counts as used.
func (b *Block) Text() string {
	b.used.Store(true)
	return b.text
}

// IsShell reports whether the block has commands: a script (sh), or commands after "$ " with their output (console).
func (b *Block) IsShell() bool {
	return slices.Contains([]string{"sh", "bash", "shell", "console"}, b.Language)
}

// IsUnder reports whether the block is in the section with the heading, or in one of its subsections. The empty
// heading stands for the whole page.
func (b *Block) IsUnder(heading string) bool {
	return heading == "" || slices.Contains(b.Headings, heading)
}

// Blocks returns the code blocks under a heading of a page, in order. The test fails when it ends without having used
// each shell block. page and heading must be string literals, because test/docs looks for them in the source.
func Blocks(t testing.TB, page, heading string) []*Block {
	t.Helper()
	blocks := slices.DeleteFunc(Parse(page, Read(t, page)), func(b *Block) bool { return !b.IsUnder(heading) })
	if len(blocks) == 0 {
		t.Fatalf("%s has no code block under %q", page, heading)
	}
	t.Cleanup(func() {
		if t.Failed() || t.Skipped() {
			return
		}
		for _, b := range blocks {
			if b.IsShell() && !b.used.Load() {
				t.Errorf("%s:%d: the test did not run these commands", b.Page, b.Line)
			}
		}
	})
	return blocks
}

// Parse returns all code blocks of a page's text. A block in a list item loses the item's indentation.
func Parse(page, text string) []*Block {
	var (
		blocks   []*Block
		headings [6]string // by level
		open     *Block
		indent   string // of the open block
	)
	for i, line := range slices.Collect(strings.Lines(text)) {
		language, isFence := strings.CutPrefix(strings.TrimSpace(line), "```")
		switch {
		case isFence && open == nil:
			indent, _, _ = strings.Cut(line, "`")
			under := slices.DeleteFunc(slices.Clone(headings[:]), func(h string) bool { return h == "" })
			open = &Block{Page: page, Line: i + 1, Headings: under, Language: language}
			blocks = append(blocks, open)
		case isFence:
			open = nil
		case open != nil:
			open.text += strings.TrimPrefix(line, indent)
		default:
			marks, title, _ := strings.Cut(line, " ")
			if level := len(marks); level >= 1 && level <= len(headings) && strings.Trim(marks, "#") == "" {
				clear(headings[level:])
				headings[level-1] = strings.TrimSpace(title)
			}
		}
	}
	return blocks
}

// Read returns the text of a page, or of any other file, by its path from the root of the repository.
func Read(t testing.TB, page string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(Root(t), page))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// Root returns the root of the repository. It also works in the modules under test/.
func Root(t testing.TB) string {
	t.Helper()
	dir, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "cmd", "lockd", "main.go")); err == nil {
			return dir
		}
	}
	t.Fatal("the working directory is not in the repository")
	return ""
}
