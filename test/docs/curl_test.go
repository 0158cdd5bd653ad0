package docs

import (
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"lockd/internal/testing/manual"
)

var (
	// curlCall ends with its line, or with inline code.
	curlCall = regexp.MustCompile("(\\$\\(|\\bif |\\buntil |\\bwhile )?\\bcurl ([-$\"']|http)[^`\n]*")
	// usesCurlStatus matches a call whose exit status or output decides what happens next.
	usesCurlStatus = regexp.MustCompile(`^(\$\(|if |until |while )| -[a-zA-Z]*f[a-zA-Z]*\b| --fail|&&|\|\|`)
	// escapesRedirects matches a call that reads the HTTP status itself, or that no proxy can receive.
	escapesRedirects = regexp.MustCompile(`%\{http_code\}|--unix-socket`)
)

const safeCurl = "curl -fsSL --max-redirs 0 "

// unsafeCurls returns the calls of curl that would take a redirect for a success, or fail without saying why.
func unsafeCurls(text string) (calls []string) {
	text = strings.ReplaceAll(text, "\\\n", " ")
	for _, call := range curlCall.FindAllString(text, -1) {
		isSafe := strings.Count(call, safeCurl) == strings.Count(call, "curl ") || escapesRedirects.MatchString(call)
		isCommand := len(strings.Fields(call)) > 2 // prose mentions single flags
		if isCommand && usesCurlStatus.MatchString(call) && !isSafe {
			calls = append(calls, call)
		}
	}
	return calls
}

func TestUnsafeCurls(t *testing.T) {
	for text, isUnsafe := range map[string]bool{
		"grant=$(curl -fs -d {} $LOCK/acquire) || exit":                     true,
		"grant=$(curl -d {} $LOCK/acquire)":                                 true,
		"curl -fsS \\\n  $LOCK/keepalive":                                   true,
		"curl -fsSL $LOCK/keepalive":                                        true,
		"curl -fsL --max-redirs 0 $LOCK/keepalive":                          true,
		"curl $LOCK/verify --fail-with-body":                                true,
		"curl -d {} $LOCK/acquire && work":                                  true,
		"if curl -d {} $LOCK/acquire; then":                                 true,
		"curl -fsSL --max-redirs 0 $A/acquire && curl -f $B/acquire":        true,
		"grant=$(curl -fsSL --max-redirs 0 -d {} $LOCK/acquire) || exit":    false,
		"status=$(curl -sS -w '%{http_code}' -d {} $LOCK/acquire) || exit":  false,
		"curl -d {} $LOCK/acquire\n`curl -f` takes a redirect for anything": false,
	} {
		if got := unsafeCurls(text); (len(got) > 0) != isUnsafe {
			t.Errorf("%q has the unsafe calls %q", text, got)
		}
	}
}

// Behind a proxy that redirects, as from http to https, "curl -f" exits with 0, and the work runs without its lock.
func TestExamplesFailOnARedirect(t *testing.T) {
	withExamples := []string{
		"", ".md", ".go", ".py", ".js", ".ts", ".html", ".tmpl", ".sh", ".yml", ".yaml", ".conf", ".cfg", ".service",
	}
	for name := range readRepository(t).files {
		isTest := strings.HasSuffix(name, "_test.go") || strings.Contains(name, "testdata/")
		if isTest || !slices.Contains(withExamples, path.Ext(name)) {
			continue
		}
		text := manual.Read(t, name)
		if isBinary := strings.ContainsRune(text, 0); isBinary || !strings.Contains(text, "curl ") {
			continue
		}
		for _, call := range unsafeCurls(text) {
			t.Errorf("%s: %q must begin with %q", name, call, safeCurl)
		}
	}
}
