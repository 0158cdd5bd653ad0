//go:build browser

package e2e

import (
	"bytes"
	"flag"
	"image"
	"image/color"
	"image/draw"
	"image/png"
	"maps"
	"os"
	"slices"
	"strconv"
	"sync"
	"testing"

	"lockd/internal/testing/proc"
	"lockd/test/internal/browser"
)

// These commands make the pictures of the README and of docs/web-pages.md. The first also logs the jobs as a table.
//
//	go test -v -tags browser ./test/e2e -run TestPictureOfJobs -picture "$PWD/docs/web-page.png"
//	go test -tags browser ./test/e2e -run TestPictureOfALock -picture "$PWD/docs/lock-page.png"
var picturePath = flag.String("picture", "", "write the screenshot of the one selected test to this file")

func TestPictureOfJobs(t *testing.T) {
	url := serveSampleJobs(t, sampleJobs()[:4])
	tab := browser.OpenTab(t)
	tab.SetScreen(1080, 600, "light")
	tab.Open(url + "/ui/jobs")
	texts := []string{"2 of 4 monitored jobs in trouble", "failed with status 3", "held for 10m", "on db-1"}
	for _, text := range texts {
		tab.AwaitText(text)
	}
	if *picturePath != "" {
		writePicture(t, tab.Screenshot(), bottomOf(t, tab, ".jobs")+8)
		t.Log("lockd jobs\n" + lockd(t, "jobs", "--addr", url))
	}
}

func TestPictureOfALock(t *testing.T) {
	n := proc.StartCluster(t, proc.Options{NodeCount: 1}).Nodes[0]
	path := acquirePath("deploy", "production")
	proc.PostJSON(n.URL, path, m{
		"ttl": "10m", "owner": "ci@runner-1",
		"metadata": m{"contact": "payments on call", "job": "https://ci.example.com/4711"},
	}).RequireStatus(t, 200)
	var waits sync.WaitGroup
	t.Cleanup(func() {
		n.Kill()
		waits.Wait()
	})
	tab := browser.OpenTab(t)
	tab.SetScreen(1080, 1000, "light")
	tab.Open(n.URL + "/ui/locks/deploy/production")
	for _, owner := range []string{"ci@runner-2", "alice@laptop"} {
		waits.Go(func() { proc.PostJSON(n.URL, path, m{"ttl": "10m", "owner": owner, "wait": "5m"}) })
		tab.AwaitText(owner) // so that they queue in this order
	}
	for _, text := range []string{"Held by ci@runner-1", "payments on call", "2 requests wait"} {
		tab.AwaitText(text)
	}
	if *picturePath != "" {
		writePicture(t, tab.Screenshot(), bottomOf(t, tab, "table.compact")+8)
	}
}

// bottomOf returns the distance in pixels from the top of the page to the lower edge of an element.
func bottomOf(t *testing.T, tab *browser.Tab, selector string) int {
	t.Helper()
	bottom, err := strconv.Atoi(tab.Eval("document.querySelector('" + selector + "').getBoundingClientRect().bottom.toFixed()"))
	if err != nil {
		t.Fatal(err)
	}
	return bottom
}

// writePicture writes the top of a screenshot. It keeps the 256 most frequent colors, which more than halves the size.
func writePicture(t *testing.T, screenshot []byte, height int) {
	t.Helper()
	full, err := png.Decode(bytes.NewReader(screenshot))
	if err != nil {
		t.Fatal(err)
	}
	counts := make(map[color.Color]int)
	for y := range height {
		for x := range full.Bounds().Dx() {
			counts[full.At(x, y)]++
		}
	}
	colors := slices.SortedFunc(maps.Keys(counts), func(a, b color.Color) int { return counts[b] - counts[a] })
	small := image.NewPaletted(image.Rect(0, 0, full.Bounds().Dx(), height), colors[:min(len(colors), 256)])
	draw.Draw(small, small.Rect, full, image.Point{}, draw.Src)
	var file bytes.Buffer
	if err := (&png.Encoder{CompressionLevel: png.BestCompression}).Encode(&file, small); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(*picturePath, file.Bytes(), 0o644); err != nil {
		t.Fatal(err)
	}
}
