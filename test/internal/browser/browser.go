//go:build browser

// Package browser opens web pages in chromium: pages that attack a node of a test, and the pages of the
// node itself. The browser runs on the machine of the node, so it can reach a node on loopback.
package browser

import (
	"context"
	_ "embed"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"

	"lockd/internal/testing/proc"
)

//go:embed attack.html
var attackPage []byte

// Attack is a visit of a page that tries to read and to change the locks of a node.
type Attack struct {
	// PageHost is the host of the page: 127.0.0.1, localhost, or a name that ends with
	// ".example". All of them lead to this machine.
	PageHost string
	// NodeURL is the address of the node, of its REST API or of that for clients of Consul.
	NodeURL string
	// Rebinds tells that PageHost stands for the node as soon as the page is loaded, as in DNS
	// rebinding. The node then has the page's own origin.
	Rebinds bool
	// UserAgent, if set, replaces that header after rebinding. Chromium does not let a page do so, but other browsers do.
	UserAgent string
}

// Run opens the page in a new browser. It returns what the page could read, by the way in which
// it asked the node; "" stands for nothing.
func (a Attack) Run(t testing.TB) (read map[string]string) {
	t.Helper()
	tab := OpenTab(t)
	defer tab.close()
	return a.RunIn(tab)
}

// RunIn is like Run, but saves the start of a browser. Each page has its own port, and so its own origin.
func (a Attack) RunIn(tab *Tab) (read map[string]string) {
	t := tab.t
	t.Helper()
	node, err := url.Parse(a.NodeURL)
	if err != nil {
		t.Fatal(err)
	}
	// The name has one address only. So the page's server passes on what a browser would send
	// to the node after the address has changed, with the same headers.
	toNode := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.Out.URL.Scheme, r.Out.URL.Host = node.Scheme, node.Host
		if a.UserAgent != "" {
			r.Out.Header.Set("User-Agent", a.UserAgent)
		}
	}}
	site := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/attack.html":
			w.Write(attackPage)
		case a.Rebinds:
			toNode.ServeHTTP(w, r)
		default:
			http.NotFound(w, r)
		}
	}))
	defer site.Close()
	defer site.CloseClientConnections() // event streams do not end by themselves
	page := strings.Replace(site.URL, "127.0.0.1", a.PageHost, 1) + "/attack.html"
	if !a.Rebinds {
		page += "?node=" + url.QueryEscape(a.NodeURL)
	}
	tab.Open(page)
	defer tab.Open("about:blank") // the page must not reconnect to its event stream
	return do(tab, chromedp.Evaluate[map[string]string]("attack()", chromedp.EvalAwaitPromise))
}

// hostRefusal is in the answers of a node to requests under a host name that is not its own.
const hostRefusal = "is no name of this node"

// RunForeignPages lets pages of other sites attack a node, and fails the test if they read more
// than refusals. The caller checks that they have changed nothing.
func RunForeignPages(t testing.TB, nodeURLs ...string) {
	t.Helper()
	tab := OpenTab(t)
	defer tab.close()
	for _, nodeURL := range nodeURLs {
		runForeignPagesIn(tab, nodeURL)
	}
}

func runForeignPagesIn(tab *Tab, nodeURL string) {
	t := tab.t
	t.Helper()
	for _, a := range []Attack{
		{PageHost: "evil.example"}, {PageHost: "evil.example", Rebinds: true}, {PageHost: "127.0.0.1"}, {PageHost: "localhost"},
		{PageHost: "evil.example", Rebinds: true, UserAgent: "node"},
	} {
		a.NodeURL = nodeURL
		for way, text := range a.RunIn(tab) {
			if text != "" && !strings.Contains(text, hostRefusal) {
				t.Errorf("%+v: the page has read by %s: %s", a, way, text)
			}
		}
	}
}

// Tab is a page in a browser of its own, which a test uses as a person does. One goroutine uses it.
type Tab struct {
	t     testing.TB
	ctx   context.Context
	close context.CancelFunc
}

// tabTimeout ends the browser of a Tab. It covers all pages that the Tab opens, also on a busy machine.
const tabTimeout = 10 * time.Minute

// OpenTab starts a browser with an empty page. It ends with the test.
//
// Chromium can fail a request when the machine gains or loses an IP address, and each proc.Network adds one. So a
// top-level test with a browser must not call t.Parallel, unless it has its own network namespace.
func OpenTab(t testing.TB) *Tab {
	t.Helper()
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.NoSandbox, chromedp.WSURLReadTimeout(proc.Patience),
		chromedp.Flag("host-resolver-rules", "MAP *.example 127.0.0.1"))
	limited, stop := context.WithTimeout(context.Background(), tabTimeout)
	t.Cleanup(stop)
	ctx, closeTab := chromedp.NewContext(limited, chromedp.WithAllocatorOptions(options...))
	t.Cleanup(closeTab)
	return &Tab{t, ctx, closeTab}
}

// do returns the result of an action in the page.
func do[T any](tab *Tab, action chromedp.Action[T]) T {
	tab.t.Helper()
	result, err := chromedp.Run(tab.ctx, action)
	if err != nil {
		tab.t.Fatal(err)
	}
	return result
}

// DisableScripts lets no script of a page run.
func (tab *Tab) DisableScripts() {
	tab.t.Helper()
	do(tab, func(ctx context.Context, page *chromedp.Target) (cdp.Empty, error) {
		return cdp.Call(ctx, page, emulation.SetScriptExecutionDisabled, emulation.SetScriptExecutionDisabledParams{Value: true})
	})
}

// SetScreen sets the size of the window in CSS pixels, and the color scheme: "light" or "dark".
func (tab *Tab) SetScreen(width, height int64, scheme string) {
	tab.t.Helper()
	do(tab, chromedp.EmulateViewport(width, height))
	do(tab, func(ctx context.Context, page *chromedp.Target) (cdp.Empty, error) {
		features := []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}}
		return cdp.Call(ctx, page, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Features: features})
	})
}

// Screenshot returns the whole page as a PNG.
func (tab *Tab) Screenshot() []byte {
	tab.t.Helper()
	return do(tab, chromedp.FullScreenshot(100))
}

// Open opens an address, as if it was typed.
func (tab *Tab) Open(url string) {
	tab.t.Helper()
	do(tab, chromedp.Navigate(url))
}

// Eval returns the value of a JavaScript expression in the page, which must be a text.
func (tab *Tab) Eval(expression string) string {
	tab.t.Helper()
	return do(tab, chromedp.Evaluate[string](expression))
}

// poll is like Eval, but returns "" while the browser is loading another page.
func (tab *Tab) poll(expression string) string {
	tab.t.Helper()
	ifLoaded := "document.readyState == 'complete' ? " + expression + " : ''"
	value, err := chromedp.Run(tab.ctx, chromedp.Evaluate[string](ifLoaded))
	if err != nil && !strings.Contains(err.Error(), "Inspected target navigated") {
		tab.t.Fatal(err)
	}
	return value
}

// AwaitURL waits until a page has loaded whose address contains part.
func (tab *Tab) AwaitURL(part string) {
	tab.t.Helper()
	proc.Eventually(tab.t, proc.Patience, "the address contains "+part, func() bool {
		return strings.Contains(tab.poll("location.href"), part)
	})
}

// AwaitText waits until people can read a text in the page. One space stands for any space.
func (tab *Tab) AwaitText(text string) {
	tab.t.Helper()
	shown := ""
	defer func() {
		if tab.t.Failed() {
			tab.t.Logf("the page shows:\n%s", shown)
		}
	}()
	proc.Eventually(tab.t, proc.Patience, "the page shows "+text, func() bool {
		shown = tab.poll("document.body.innerText")
		return strings.Contains(strings.Join(strings.Fields(shown), " "), text)
	})
}

// Type writes a text where the focus is.
func (tab *Tab) Type(text string) {
	tab.t.Helper()
	do(tab, func(ctx context.Context, page *chromedp.Target) (cdp.Empty, error) {
		return cdp.Call(ctx, page, input.InsertText, input.InsertTextParams{Text: text})
	})
}

// Press presses a key, such as kb.Tab.
func (tab *Tab) Press(key string) {
	tab.t.Helper()
	do(tab, chromedp.KeyEvent(key))
}
