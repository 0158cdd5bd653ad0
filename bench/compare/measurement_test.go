package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"lockd/bench/load"
)

func report(perSecond, p99 float64) *load.Report {
	return &load.Report{
		TargetNodes: "all", Seconds: 1, ClientCPUSeconds: 0.02,
		Operations: []load.OperationStats{
			{Name: "pair", Count: 500, PerSecond: perSecond, P50: 1, P99: p99},
			{Name: "acquire", Count: 500}, {Name: "release", Count: 500},
		},
		Servers: []load.ServerReport{{CPUSeconds: .01}, {CPUSeconds: .025}, {CPUSeconds: .005}},
	}
}

func TestMedians(t *testing.T) {
	f := computeMedians([]*load.Report{report(100, 9), report(300, 1), report(200, 5)})
	want := medianFigures{perSecond: 200, p50: 1, p99: 5, clientCPU: 40, serverCPU: 80, busiestCPU: 50}
	if f != want {
		t.Errorf("got  %+v\nwant %+v", f, want)
	}
}

func TestResultsAreMarkdown(t *testing.T) {
	todo := []measurement{newMeasurement("pair", 1, true)}
	rates, details := resultRows(todo, []measurementResult{{
		reports: map[string][][]*load.Report{
			lockdName: {{report(450, 7)}, {report(400, 8)}},
			etcdName:  {{report(100, 2), report(900, 2), report(200, 2)}},
			redisName: {{report(1600, 2)}},
		},
		entries: map[string][]float64{lockdName: {2.5, 9, 2}},
	}})
	if want := "| lockd (all) | `pair/1` | 400 | 2.00 | 0.25 |\n"; !strings.HasSuffix(rates, want) {
		t.Errorf("the rates do not end with %q:\n%s", want, rates)
	}
	for _, line := range []string{
		"| `pair/1` | lockd (all) | 1.00 | 8.00 | 0 | 80 | 50 | 40 | 2.50 |",
		"| `pair/1` | etcd | 1.00 | 2.00 | 0 | 80 | 50 | 40 | |",
	} {
		if !strings.Contains(details, line+"\n") {
			t.Errorf("no %q in\n%s", line, details)
		}
	}
}

func TestFaultyRoundsAreRejected(t *testing.T) {
	m := newMeasurement("pair", 1, false)
	if err := checkReport(m, report(1, 1)); err != nil {
		t.Fatal(err)
	}
	for name, spoil := range map[string]func(*load.Report){
		"an error":      func(r *load.Report) { r.ErrorCounts = map[string]int{"unavailable": 1} },
		"two holders":   func(r *load.Report) { r.LostExclusions = 1 },
		"no operations": func(r *load.Report) { r.Operations[0].Count = 0 },
	} {
		r := report(1, 1)
		spoil(r)
		if checkReport(m, r) == nil {
			t.Errorf("a round with %s is accepted", name)
		}
	}
}

func TestSelection(t *testing.T) {
	for list, want := range map[string]string{
		"pair/3,contend":                 "[pair/3 contend-separate/16]",
		"pair":                           "[pair/1 pair/256 pair-separate/256]",
		"hot-separate,transfer/2,freeze": "[hot-separate/256 transfer/2 freeze/16]",
		"overload":                       "[overload/50]",
		"memory,scale,sizes/8":           "[memory/256 scale/99 sizes/8]",
	} {
		selected, err := selectMeasurements(options{onlyMeasurements: list, scale: scaleOptions{goroutines: 99}})
		if got := fmt.Sprint(selected); err != nil || got != want {
			t.Errorf("%q selects %s, %v; want %s", list, got, err, want)
		}
	}
	for _, list := range []string{
		"multilock", "nothing/1", "pair/x", "pair/0", "failover-separate/2", "python", "java",
	} {
		if _, err := selectMeasurements(options{onlyMeasurements: list}); err == nil {
			t.Errorf("%q is accepted", list)
		}
	}
}

func TestJavaHasOneClientOfOneCluster(t *testing.T) {
	selected, err := selectMeasurements(options{onlyMeasurements: "java", java: "java"})
	if err != nil || fmt.Sprint(selected) != "[java/64]" || !slices.Equal(selected[0].servers, []string{lockdName}) {
		t.Errorf("got %#v and %v", selected, err)
	}
	if _, err := selectMeasurements(options{onlyMeasurements: "java-separate/2", java: "java"}); err == nil {
		t.Error("separate Java clients are accepted")
	}
}

func TestOtherProgramsAreCheckedFirst(t *testing.T) {
	var out strings.Builder
	err := options{redis: "/nonexistent/redis-server"}.writeVersions(&out)
	if err == nil || !strings.Contains(err.Error(), "--redis") || !strings.Contains(out.String(), "etcd: not measured") {
		t.Errorf("got %q and %v", out.String(), err)
	}
}

func TestPythonWithoutTheLibraryOfEtcd(t *testing.T) {
	for name, tt := range map[string]struct {
		script, message string
		measuresEtcd    bool
	}{
		"installed": {"echo 0.12.0", "python3-etcd3: 0.12.0\n", true},
		"missing":   {"echo Traceback >&2; echo No module >&2; exit 1", "cannot import etcd3 (No module)", false},
	} {
		python := filepath.Join(t.TempDir(), "python")
		if err := os.WriteFile(python, []byte("#!/bin/sh\n"+tt.script), 0o700); err != nil {
			t.Fatal(err)
		}
		todo := []measurement{newMeasurement("python", 8, false), newMeasurement("pair", 1, false)}
		var out strings.Builder
		err := options{python: python, etcd: "etcd"}.omitEtcdWithoutLibrary(&out, todo)
		if err != nil || !strings.Contains(out.String(), tt.message) {
			t.Errorf("%s: got %q and %v, want %q", name, &out, err, tt.message)
		}
		if slices.Contains(todo[0].servers, etcdName) != tt.measuresEtcd || !slices.Contains(todo[0].servers, lockdName) {
			t.Errorf("%s: Python measures %v", name, todo[0].servers)
		}
		if !slices.Contains(todo[1].servers, etcdName) {
			t.Errorf("%s: the Go clients measure only %v", name, todo[1].servers)
		}
	}
}
