package main

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"lockd/bench/load"
)

// acquires returns a report with the given rate and median latency of acquires.
func acquires(perSecond, p50 float64) *load.Report {
	return &load.Report{TargetNodes: "leader", Operations: []load.OperationStats{
		{Name: "pair", PerSecond: perSecond, P50: 2 * p50}, {Name: "acquire", PerSecond: perSecond, P50: p50},
	}}
}

func waits(mean, longest float64) *load.Report {
	return &load.Report{TargetNodes: "all", Operations: []load.OperationStats{{Name: "hand-off"}}, Fairness: &load.Fairness{MeanWaitMillis: mean, LongestWaitMillis: longest}}
}

func resultOf(reports map[string][][]*load.Report) measurementResult {
	return measurementResult{reports: reports}
}

// goalsOf returns the output of writeGoals for these reports.
func goalsOf(t *testing.T, measured map[string][]*load.Report) string {
	t.Helper()
	var todo []measurement
	var results []measurementResult
	for name, reports := range measured {
		m, err := selectMeasurements(options{onlyMeasurements: name})
		if err != nil {
			t.Fatal(err)
		}
		todo = append(todo, m...)
		results = append(results, resultOf(map[string][][]*load.Report{lockdName: {reports}}))
	}
	var out bytes.Buffer
	if err := writeGoals(&out, serverGoals, todo, results); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

func TestGoals(t *testing.T) {
	for name, tt := range map[string]struct {
		measured map[string][]*load.Report
		want     string
	}{
		"the ratio of the medians": {map[string][]*load.Report{
			"pair/1":      {acquires(1, 1), acquires(1, 2), acquires(1, 4)},
			"multilock/1": {acquires(1, 3), acquires(1, 4), acquires(1, 40)},
		}, "over two groups, relative to one lock | 2.00 | at most 3.50 | met"},
		"too slow": {map[string][]*load.Report{
			"pair/1": {acquires(1, 1)}, "foreign/1": {acquires(1, 3.5)},
		}, "| 3.50 | at most 1.80 | missed"},
		"rates are to be high": {map[string][]*load.Report{
			"pair/64": {acquires(100, 1)}, "multilock/64": {acquires(40, 1)},
		}, "| 0.40 | at least 0.35 | met"},
		"the worst wait of all rounds": {map[string][]*load.Report{
			"multilock-contend/64": {waits(1, 5), waits(2, 50), waits(1, 6)},
		}, "| 25.00 | at most 20.00 | missed"},
		"no operations miss the goal": {map[string][]*load.Report{
			"pair/1": {acquires(1, 1)}, "multilock-same/1": {acquires(0, 0)},
		}, "| 0.00 | at most 1.30 | missed"},
	} {
		t.Run(name, func(t *testing.T) {
			if got := goalsOf(t, tt.measured); !strings.Contains(got, tt.want) {
				t.Errorf("got %q, want %q in it", got, tt.want)
			}
		})
	}
	if got := goalsOf(t, map[string][]*load.Report{"pair/1": {acquires(1, 1)}}); got != "" {
		t.Errorf("without the denominator's measurement: %q", got)
	}
}

// Each goal must use measurements that the command makes. Otherwise it is never checked.
func TestGoalsAreMeasured(t *testing.T) {
	for _, minimalClient := range []bool{false, true} {
		made := map[string][]string{}
		optional := options{minimalClient: minimalClient}.optionalMeasurements()
		for _, m := range slices.Concat(defaultMeasurements(minimalClient), optional) {
			made[m.String()], made[m.workload] = m.servers, m.servers
		}
		for _, g := range goalsFor(minimalClient) {
			for _, v := range []measuredValue{g.numerator, g.denominator} {
				if !slices.Contains(made[v.measurement], v.server) {
					t.Errorf("%s: %s of %s is not measured", g.name, v.measurement, v.server)
				}
			}
		}
	}
}

func TestCostGoalsAreMeasured(t *testing.T) {
	for name := range costGoals {
		measuresGoal := func(m measurement) bool {
			return m.String() == name && m.hasCosts() && slices.Contains(m.servers, etcdName)
		}
		if !slices.ContainsFunc(defaultMeasurements(false), measuresGoal) {
			t.Errorf("the costs of %s are not measured beside etcd", name)
		}
	}
}

func TestCostGoalsAreLeadsOverEtcd(t *testing.T) {
	m := newMeasurement(fleetWorkload, 2000, false)
	r := measurementResult{costs: map[string][][]cost{lockdName: {{{"CPU", "ms", 400}, {"memory", "MB", 100}}}}}
	if got := r.costGoalRows(m); got != "" {
		t.Errorf("without etcd: %q", got)
	}
	r.costs[etcdName] = [][]cost{{{"CPU", "ms", 100}, {"memory", "MB", 200}}}
	want := "| CPU, etcd relative to lockd | 0.25 | at least 1.20 | missed | | |\n" +
		"| memory, etcd relative to lockd | 2.00 | at least 1.50 | met | | |\n"
	if got := r.costGoalRows(m); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestGoalsOfTheGoClient(t *testing.T) {
	rates := func(perSecond map[string]float64) measurementResult {
		reports := map[string][][]*load.Report{}
		for server, rate := range perSecond {
			reports[server] = [][]*load.Report{{acquires(rate, 1)}}
		}
		return resultOf(reports)
	}
	todo, err := selectMeasurements(options{onlyMeasurements: "pair/256,multi/1,scale/77,memory,hold"})
	if err != nil {
		t.Fatal(err)
	}
	results := []measurementResult{
		rates(map[string]float64{lockdName: 900, etcdName: 200, redisName: 600, baselineName: 100}),
		rates(map[string]float64{lockdName: 100, etcdName: 200}),
		rates(map[string]float64{threeNodes: 100, nineNodes: 290}),
		{memory: &memoryTrace{
			resident: [][]float64{{1, 1}, {2, 2}, {200, 100}, {200, 150}}, peaks: []float64{120, 110},
			bytesPerLock: []float64{600, 900},
		}},
		{entries: map[string][]float64{lockdName: {12, 15.2, 16}, baselineName: {12}}},
	}
	var out strings.Builder
	if err := writeGoals(&out, performanceGoals, todo, results); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"shared client, relative to etcd | 4.50 | at least 4.00 | met | at least 6.00 | missed |",
		"shared client, relative to baseline | 9.00 | at least 1.00 | met | | |",
		"one client, relative to etcd | 0.50 | at least 0.90 | missed |",
		"held for 0.5 s | 15.20 | at most 12.10 | missed |",
		"held lock | 0.90 | at most 1.40 | met | at most 0.70 | missed |",
		"relative to 3 | 2.90 | at least 2.40 | met | at least 2.80 | met |",
		"full rate | 120.00 | at most 150.00 | met | at most 100.00 | missed |",
		"relative to the third | 1.50 | at most 1.05 | missed |",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("no %q in\n%s", want, &out)
		}
	}
}
