package main

import (
	"encoding/xml"
	"slices"
	"testing"
)

func TestDrawCurves(t *testing.T) {
	const title = "pairs <a second>"
	text := drawCurves(title, []curve{
		{server: lockdName, points: []point{{100, 100}, {1000, 1000}, {10000, 2000}}},
		{server: etcdName, points: []point{{100, 0}, {1000, 500}}},
	})
	var image struct {
		Texts []string `xml:"text"`
		Lines []struct {
			Points string `xml:"points,attr"`
			Stroke string `xml:"stroke,attr"`
		} `xml:"polyline"`
	}
	if err := xml.Unmarshal([]byte(text), &image); err != nil || len(image.Lines) != 2 {
		t.Fatalf("want two lines, got %v:\n%s", err, text)
	}
	// 1,000 is in the middle of both axes.
	for i, want := range []string{"64.0,326.6 377.0,206.0 690.0,72.0", "64.0,340.0 377.0,273.0"} {
		if got := image.Lines[i].Points; got != want {
			t.Errorf("line %d has the points %s, want %s", i, got, want)
		}
	}
	if image.Lines[0].Stroke == image.Lines[1].Stroke {
		t.Error("both lines have the same colour")
	}
	for _, want := range []string{title, lockdName, etcdName, "0", "1,500", "10,000"} {
		if !slices.Contains(image.Texts, want) {
			t.Errorf("no text %q among %q", want, image.Texts)
		}
	}
}

func TestTicksEncloseTheValues(t *testing.T) {
	for _, c := range []struct{ got, want []float64 }{
		{logarithmicTicks(230, 5001), []float64{200, 500, 1000, 2000, 5000, 10000}},
		{logarithmicTicks(100, 100), []float64{100, 200}},
		{linearTicks(4400), []float64{0, 1000, 2000, 3000, 4000, 5000}},
		{linearTicks(1), []float64{0, 1}},
	} {
		if !slices.Equal(c.got, c.want) {
			t.Errorf("got %v, want %v", c.got, c.want)
		}
	}
}
