package webui

import (
	"html"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path"
	"regexp"
	"strings"
	"testing"
)

var (
	baseElement   = regexp.MustCompile(`<base href="([^"]*)">`)
	linkAttribute = regexp.MustCompile(`(?:href|src|action|data-path)="([^"]*)"`)
)

// Every link of every page works behind a proxy that serves the node under a sub-path, and that decodes and
// normalizes paths.
func TestLinksSurviveAProxy(t *testing.T) {
	for _, lock := range []string{"nightly", "-", "a/b", "/a//b", "a/../b", "a b+c&d?e#f%2F"} {
		f := newFakeREST(t) // fails the test if a page asks for another lock
		f.lock.Lock, f.waits.Waits[0].Lock, f.waits.Waits[1].Lock = lock, lock, lock
		f.lease.Owner = "" // a search for an owner would link to a lock of that name
		pages := New(f, func() bool { return false })
		queue := []*url.URL{{Path: "/lockd/ui/"}}
		seen := make(map[string]bool)
		foundLock := false
		for ; len(queue) > 0; queue = queue[1:] {
			link := queue[0]
			if seen[link.RequestURI()] {
				continue
			}
			seen[link.RequestURI()] = true
			rest, ok := strings.CutPrefix(path.Clean(link.Path)+"/", "/lockd/ui/")
			if !ok {
				t.Fatalf("%q: %s leaves the sub-path", lock, link)
			}
			forwarded := url.URL{Path: "/ui/" + strings.TrimSuffix(rest, "/"), RawQuery: link.RawQuery}
			w := httptest.NewRecorder()
			pages.ServeHTTP(w, httptest.NewRequest("GET", forwarded.String(), nil))
			if w.Code != http.StatusOK {
				t.Fatalf("%q: %s has status %d", lock, link, w.Code)
			}
			foundLock = foundLock || strings.Contains(w.Body.String(), "Take it away safely")
			queue = append(queue, linksOf(t, link, w.Body.String())...)
		}
		if !foundLock {
			t.Errorf("%q: no link leads to the lock's page", lock)
		}
	}
}

// linksOf resolves the links in a response as a browser does. Assets have no <base>, and no links.
func linksOf(t *testing.T, address *url.URL, text string) (links []*url.URL) {
	t.Helper()
	resolve := func(from *url.URL, attribute string) *url.URL {
		link, err := from.Parse(html.UnescapeString(attribute))
		if err != nil {
			t.Fatal(err)
		}
		return link
	}
	element := baseElement.FindStringSubmatch(text)
	if element == nil {
		return nil
	}
	base := resolve(address, element[1])
	for _, attribute := range linkAttribute.FindAllStringSubmatch(strings.Replace(text, element[0], "", 1), -1) {
		links = append(links, resolve(base, attribute[1]))
	}
	return links
}
