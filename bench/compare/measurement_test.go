package main

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"lockd/bench/load"
)

func report(perSecond, p99 float64) *load.Report {
	return &load.Report{
		TargetNodes: "all", Seconds: 1, ClientCPUSeconds: 0.02, ErrorCounts: map[string]int{"unavailable": 1},
		Operations: []load.OperationStats{
			{Name: "pair", Count: 500, PerSecond: perSecond, P50: 1, P99: p99},
			{Name: "acquire", Count: 500}, {Name: "release", Count: 500},
		},
		Servers: []load.ServerReport{{CPUSeconds: .01, ContextSwitches: 500}, {CPUSeconds: .02, ContextSwitches: 1000}},
	}
}

func TestMedians(t *testing.T) {
	f := computeMedians([]*load.Report{report(100, 9), report(300, 1), report(200, 5)})
	want := medianFigures{perSecond: 200, p50: 1, p99: 5, clientCPU: 40, serverCPU: 60, serverSwitches: 3, errorCount: 3}
	if f != want {
		t.Errorf("got  %+v\nwant %+v", f, want)
	}
}

func TestResultsAreMarkdown(t *testing.T) {
	var out bytes.Buffer
	todo := []measurement{newMeasurement("pair", 1, true)}
	err := writeResults(&out, todo, []measurementResult{{reports: map[string][][]*load.Report{
		noopName:  {{report(1000, 2)}},
		lockdName: {{report(450, 7)}, {report(400, 8)}},
	}}})
	if err != nil {
		t.Fatal(err)
	}
	for _, line := range []string{
		"| `pair/1` | no-op | 1000 | 1.00 | 2.00 | 0 | 60 | 3.0 | 40 |",
		"| `pair/1` | lockd (all) | 400 | 1.00 | 8.00 | 0 | 60 | 3.0 | 40 |",
		"`pair/1`, lockd (all): 1 errors, 0 lost exclusions",
	} {
		if !strings.Contains(out.String(), line+"\n") {
			t.Errorf("no %q in\n%s", line, out.String())
		}
	}
}

func TestSelection(t *testing.T) {
	for list, want := range map[string]string{
		"":                     "[pair/1 pair/2 pair/4 pair/256 pair/1024 contend/16 keepalive/256 failover/16]",
		"pair/3,contend":       "[pair/3 contend/16]",
		"pair":                 "[pair/1 pair/2 pair/4 pair/256 pair/1024]",
		"memory,scale,sizes/8": "[memory/256 scale/99 sizes/8]",
	} {
		selected, err := selectMeasurements(options{onlyMeasurements: list, scale: scaleOptions{goroutines: 99}})
		if got := fmt.Sprint(selected); err != nil || got != want {
			t.Errorf("%q selects %s, %v; want %s", list, got, err, want)
		}
	}
	for _, list := range []string{"multilock", "nothing/1", "pair/x", "failover/1"} {
		if _, err := selectMeasurements(options{onlyMeasurements: list}); err == nil {
			t.Errorf("%q is accepted", list)
		}
	}
}
