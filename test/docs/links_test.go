package docs

import (
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	codeBlock = regexp.MustCompile("(?ms)^[ \t]*```.*?^[ \t]*```[ \t]*$")
	link      = regexp.MustCompile(`\]\(\s*<?([^)\s>]+)|(?m:^ {0,3}\[[^\]]+\]:\s+<?([^\s>]+))|(?:href|src)="([^"]+)"`)
	scheme    = regexp.MustCompile(`^([a-z][a-z0-9+.-]*:|//)`)
	heading   = regexp.MustCompile(`(?m)^#{1,6}\s+(.+?)\s*#*$`)
	linkText  = regexp.MustCompile(`!?\[([^\]]*)\]\([^)]*\)`)
	notInSlug = regexp.MustCompile(`[^\p{L}\p{N}_\- ]`)
)

// anchors lists the anchors of a Markdown file, as GitHub derives them from the headings.
func anchors(text string) map[string]bool {
	text = codeBlock.ReplaceAllString(text, "")
	all := make(map[string]bool)
	for _, m := range heading.FindAllStringSubmatch(text, -1) {
		title := linkText.ReplaceAllString(m[1], "$1")
		slug := strings.ReplaceAll(notInSlug.ReplaceAllString(strings.ToLower(title), ""), " ", "-")
		unique := slug
		for i := 1; all[unique]; i++ {
			unique = fmt.Sprintf("%s-%d", slug, i)
		}
		all[unique] = true
	}
	return all
}

// deadLinks lists the relative links of a Markdown file that lead nowhere.
func (r *repository) deadLinks(name string) (dead []string) {
	text := codeSpan.ReplaceAllString(codeBlock.ReplaceAllString(r.files[name], ""), "")
	for _, m := range link.FindAllStringSubmatch(text, -1) {
		target := m[1] + m[2] + m[3]
		if scheme.MatchString(target) {
			continue
		}
		file, anchor, _ := strings.Cut(target, "#")
		to := name
		if file != "" {
			to = path.Join(path.Dir(name), file)
		}
		if !r.has(to) || anchor != "" && path.Ext(to) == ".md" && !anchors(r.files[to])[anchor] {
			dead = append(dead, target)
		}
	}
	return dead
}

func TestDeadLinks(t *testing.T) {
	r := &repository{dirs: map[string]bool{"docs": true, "lease": true}, files: map[string]string{
		"README.md": "# Top\n[a](docs/a.md) [b](docs/a.md#r9-one-lock) [c](#top) [d](docs) [e](https://example.com/x)\n" +
			"![f](docs/f.svg) [no](docs/b.md) [no](docs/a.md#two) [no](#bottom)\n" +
			"`[code](x)`\n```\n[code](y)\n```\n[ref]: docs/c.md \"title\"\n<img src=\"g.png\">\n",
		"docs/a.md": "### R9: `one` lock\n## Same\n## Same\n" +
			"[up](../README.md#top) [same](#same-1) [lease](../lease) [no](#same-2) [no](README.md)\n",
		"docs/f.svg": "",
	}}
	for name, want := range map[string][]string{
		"README.md": {"docs/b.md", "docs/a.md#two", "#bottom", "docs/c.md", "g.png"},
		"docs/a.md": {"#same-2", "README.md"},
	} {
		if got := r.deadLinks(name); !slices.Equal(got, want) {
			t.Errorf("%s: %q, want %q", name, got, want)
		}
	}
}

// Every relative link of a Markdown file leads to a file, and to a heading if it names one.
func TestLinksLeadSomewhere(t *testing.T) {
	r := readRepository(t)
	for _, name := range slices.Sorted(maps.Keys(r.files)) {
		if path.Ext(name) != ".md" {
			continue
		}
		for _, target := range r.deadLinks(name) {
			t.Errorf("%s: the link to %s is dead", name, target)
		}
	}
}
