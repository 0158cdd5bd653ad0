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
	"testing"

	"lockd/test/internal/browser"
)

// This makes the picture of the README, and logs the table above it:
//
//	go test -v -tags browser ./test/e2e -run TestPictureOfJobs -picture "$PWD/docs/web-page.png"
var picturePath = flag.String("picture", "", "write a screenshot of the jobs page to this file")

func TestPictureOfJobs(t *testing.T) {
	t.Parallel()
	url := serveSampleJobs(t, sampleJobs()[:4])
	tab := browser.OpenTab(t)
	tab.SetScreen(1080, 600, "light")
	tab.Open(url + "/ui/jobs")
	for _, text := range []string{"2 of 4 monitored jobs in trouble", "failed with status 3", "held for 10m on db-1"} {
		tab.AwaitText(text)
	}
	if *picturePath != "" {
		bottom := tab.Eval("document.querySelector('.jobs').getBoundingClientRect().bottom.toFixed()")
		height, err := strconv.Atoi(bottom)
		if err != nil {
			t.Fatal(err)
		}
		writePicture(t, tab.Screenshot(), height+8)
		t.Log("lockd jobs\n" + lockd(t, "jobs", "--addr", url))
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
