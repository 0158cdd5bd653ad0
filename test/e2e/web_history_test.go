//go:build browser

package e2e

import (
	"bytes"
	"flag"
	"fmt"
	"image"
	"image/color"
	"image/draw"
	"image/png"
	"maps"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"lockd/internal/testing/proc"
	"lockd/test/internal/browser"
)

// This makes the picture of the README:
//
//	go test -tags browser ./test/e2e -run TestLockPageShowsRealRuns -picture "$PWD/docs/web-page.png"
var picturePath = flag.String("picture", "", "write a screenshot of a lock's page to this file")

func TestLockPageShowsRealRuns(t *testing.T) {
	t.Parallel()
	c := proc.StartCluster(t, proc.Options{})
	run := func(host int, flags, line string) *runningJob {
		flags = fmt.Sprintf("--owner web-%d %s jobs/nightly", host, flags)
		job := startJob(t, c, flags, line).wantLine("working")
		if *picturePath != "" {
			time.Sleep(time.Duration(host+1) * time.Second) // gives the bar a height
		}
		return job
	}
	succeed := func(host int) { run(host, "", "working").finish(0) }
	succeed(1)
	succeed(2)
	run(3, "", "working; exit 3").finish(3)
	succeed(1)
	taken := run(2, "--ttl 3s", "working")
	lockd(t, "take", "--addr", c.Nodes[0].URL, "--reason", "the export hangs", "jobs/nightly")
	taken.wantLine("").finish(124)
	succeed(3)

	tab := browser.OpenTab(t)
	tab.SetScreen(1080, 600, "light")
	tab.Open(c.Nodes[0].URL + "/ui/locks/jobs/nightly")
	owners := tab.Eval("String([...document.querySelectorAll('.holds .owner')].map(e => e.textContent))")
	if want := "web-3,web-2,web-1,web-3,web-2,web-1"; owners != want {
		t.Errorf("the rows are %s, want %s", owners, want)
	}
	for _, text := range []string{"4 succeeded", "failed with status 3", "the export hangs"} {
		tab.AwaitText(text)
	}
	if *picturePath != "" {
		height, err := strconv.Atoi(tab.Eval("document.querySelector('.holds').getBoundingClientRect().bottom.toFixed()"))
		if err != nil {
			t.Fatal(err)
		}
		writePicture(t, tab.Screenshot(), height+8)
	}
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
