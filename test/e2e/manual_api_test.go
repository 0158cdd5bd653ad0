//go:build curl

package e2e

import (
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

// runAgainstNewNode runs blocks in one shell. A new node stands for the one at the default address.
func runAgainstNewNode(t *testing.T, blocks []*manual.Block) {
	t.Helper()
	url := proc.StartCluster(t, proc.Options{NodeCount: 1}).Nodes[0].URL
	shell := manual.NewShell(t, proc.BuildBinary(t), "LOCKD_ADDR="+url)
	shell.Rewrite = strings.NewReplacer("http://127.0.0.1:8080", url).Replace
	for _, b := range blocks {
		if b.IsShell() {
			shell.Run(b)
		}
	}
}

func TestAPIPage(t *testing.T) {
	t.Parallel()
	runAgainstNewNode(t, manual.Blocks(t, "docs/api.md", ""))
}

var onlyRedirectErrors = regexp.MustCompile(`^(curl: \(47\) .*redirects.*\n)+$`)

// A proxy that redirects, as from http to https, has granted nothing.
func TestCurlExamplesFailOnARedirect(t *testing.T) {
	t.Parallel()
	proxy := httptest.NewServer(http.RedirectHandler("/elsewhere", http.StatusPermanentRedirect))
	defer proxy.Close()
	for _, example := range []struct{ page, heading string }{
		{"README.md", "Use it from your code"},
		{"docs/any-language.md", "Three requests"},
		{"docs/any-language.md", "Waiting"},
		{"docs/recipes.md", "Hierarchical locks"},
		{"docs/recipes.md", "A rate limit"},
	} {
		blocks := manual.Parse(example.page, manual.Read(t, example.page))
		i := slices.IndexFunc(blocks, func(b *manual.Block) bool {
			return b.IsUnder(example.heading) && strings.Contains(b.Text(), "/acquire")
		})
		if i < 0 {
			t.Fatalf("%v has no acquire", example)
		}
		script := blocks[i].Text()
		if blocks[i].Language == "console" {
			script = ""
			for _, step := range manual.ConsoleSteps(blocks[i].Text()) {
				script += step.Command
			}
		}
		shell := exec.Command("sh", "-c", strings.ReplaceAll(script, "http://127.0.0.1:8080", proxy.URL))
		shell.Dir, shell.Env = t.TempDir(), append(os.Environ(), "API="+proxy.URL+"/v1")
		output, err := shell.CombinedOutput()
		// The work's commands do not exist here, so the shell would complain if it reached them.
		if err == nil || !onlyRedirectErrors.Match(output) {
			t.Errorf("%v: %v, with the output %q", example, err, output)
		}
	}
}

// replaceOnce fails the test if the page no longer has the text.
func replaceOnce(t *testing.T, text, old, replacement string) string {
	t.Helper()
	if strings.Count(text, old) != 1 {
		t.Fatalf("the example must have %q once:\n%s", old, text)
	}
	return strings.Replace(text, old, replacement, 1)
}
