//go:build browser

package e2e

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"image"
	"image/color"
	"image/draw"
	"image/png"
	"maps"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"

	"lockd/internal/testing/proc"
	"lockd/test/internal/browser"
)

// This makes the picture of the README:
//
//	go test -tags browser ./test/e2e -run TestFrontPageLeadsWithTrouble -picture "$PWD/docs/web-page.png"
var picturePath = flag.String("picture", "", "write a screenshot of the front page to this file")

func TestFrontPageLeadsWithTrouble(t *testing.T) {
	t.Parallel()
	url := proc.StartCluster(t, proc.Options{}).Nodes[0].URL
	ctx, cancel := context.WithCancel(t.Context())
	var waiters sync.WaitGroup
	defer waiters.Wait()
	defer cancel()
	hold := func(namespace, lock string, body m) string {
		return proc.PostJSON(url, acquirePath(namespace, lock), body).RequireStatus(t, 200).StringField("lease")
	}
	queue := func(namespace, lock string, body m) {
		body["wait"] = "10m"
		waiters.Go(func() { proc.SendRequest(ctx, http.MethodPost, url, acquirePath(namespace, lock), body, "") })
	}
	tab := browser.OpenTab(t)
	leader := hold("services", "scheduler", m{"ttl": "10m", "owner": "app-1"})
	queue("services", "scheduler", m{"owner": "app-2"})
	tab.Open(url + "/ui/")
	tab.AwaitText("app-2")
	// As in a minimum hold, the earlier, longer TTL keeps the lease of a holder that has stopped renewing.
	dead := hold("deploy", "production", m{"ttl": "10m", "owner": "ci-3 deploy 4711"})
	proc.PostJSON(url, "/v1/leases/"+dead+"/keepalive", m{"ttl": "1s"}).RequireStatus(t, 200)
	for i := range 3 {
		queue("deploy", "production", m{"owner": fmt.Sprint("ci-7 deploy ", 4712+i)})
	}
	billing := hold("db", "orders", m{"ttl": "10m", "owner": "billing"})
	export := hold("db", "invoices", m{"ttl": "10m", "owner": "export"})
	queue("db", "invoices", m{"lease": billing})
	queue("db", "orders", m{"lease": export})
	proc.Eventually(t, proc.Patience, "the page shows the trouble", func() bool {
		update(t, tab)
		return tab.Eval("document.querySelector('h2').textContent") == "1 deadlock and 1 lock with a silent holder"
	})
	locks := tab.Eval("String([...document.querySelectorAll('.awaited .namespace')].map(e => e.textContent))")
	if want := "db/,db/,deploy/,services/"; locks != want {
		t.Errorf("the rows are %s, want %s", locks, want)
	}
	if *picturePath != "" {
		tab.SetScreen(1080, 600, "light")
		proc.Eventually(t, 2*proc.Patience, "the graphs are full", func() bool {
			proc.PostJSON(url, releasePath("jobs", "a"), m{"lease": hold("jobs", "a", m{})}).RequireStatus(t, 200)
			proc.PostJSON(url, "/v1/leases/keepalive", m{"leases": []string{leader}}).RequireStatus(t, 200)
			return strings.Contains(tab.Eval("document.body.innerText"), "the last 70")
		})
		writePicture(t, tab.Screenshot())
	}

	long := strings.Repeat("W", 120)
	hold("jobs", long, m{"ttl": "10m", "owner": "<img src=x>\u202e" + long})
	queue("jobs", long, m{"owner": long})
	proc.Eventually(t, proc.Patience, "the owner is shown as text", func() bool {
		update(t, tab)
		return strings.Contains(tab.Eval("document.body.innerText"), "<img src=x>[U+202E]")
	})
	const overflow = "String([document.documentElement, document.querySelector('.awaited')]" +
		".some(e => e.scrollWidth > e.clientWidth))"
	for _, width := range []int64{360, 660, 820, 1280} {
		tab.SetScreen(width, 600, "dark")
		if tab.Eval(overflow) != "false" {
			t.Errorf("the page is wider than %d px", width)
		}
	}
}

// writePicture keeps the 256 most frequent colors of a screenshot, which more than halves its size.
func writePicture(t *testing.T, screenshot []byte) {
	t.Helper()
	full, err := png.Decode(bytes.NewReader(screenshot))
	if err != nil {
		t.Fatal(err)
	}
	counts := make(map[color.Color]int)
	for y := range full.Bounds().Dy() {
		for x := range full.Bounds().Dx() {
			counts[full.At(x, y)]++
		}
	}
	colors := slices.SortedFunc(maps.Keys(counts), func(a, b color.Color) int { return counts[b] - counts[a] })
	small := image.NewPaletted(full.Bounds(), colors[:min(len(colors), 256)])
	draw.Draw(small, small.Rect, full, image.Point{}, draw.Src)
	var file bytes.Buffer
	if err := (&png.Encoder{CompressionLevel: png.BestCompression}).Encode(&file, small); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(*picturePath, file.Bytes(), 0o644); err != nil {
		t.Fatal(err)
	}
}
