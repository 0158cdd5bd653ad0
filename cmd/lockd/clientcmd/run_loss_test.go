package clientcmd

import (
	"strings"
	"testing"
	"time"
)

func TestLossCause(t *testing.T) {
	type observation struct{ at, remaining int } // in seconds
	for want, observations := range map[string][]observation{
		"could not be renewed":   {{0, 30}, {25, 5}},
		"paused, was taken away": {{0, 30}, {10, 0}, {40, 0}},
		"has expired":            {{0, 30}, {10, 30}, {45, -5}},
	} {
		var cause lossCause
		start := time.Now()
		for _, o := range observations {
			cause.observe(start.Add(time.Duration(o.at)*time.Second), time.Duration(o.remaining)*time.Second)
		}
		if got := cause.String(); !strings.Contains(got, want) {
			t.Errorf("%v: got %q, want %q", observations, got, want)
		}
	}
}
