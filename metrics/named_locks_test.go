package metrics

import (
	"maps"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"lockd/lease/lockhistory"
)

func TestAnyOwnerIsOneValidSeries(t *testing.T) {
	reg := prometheus.NewPedanticRegistry()
	New(reg).AddLocksAndJobs(func() []LockSample {
		owners := []string{"", "a\"}\\\n", "a\"}\\\n", "\xff", "\xfe"}
		return []LockSample{{Namespace: "n", Lock: "led", State: &LockState{Owners: owners}}, {Namespace: "n", Lock: "b"}}
	}, func() []JobsSample { return nil })
	want := `
# HELP lockd_lock_holder_info 1 for each owner among a named lock's 10 oldest holders. Leader only.
# TYPE lockd_lock_holder_info gauge
lockd_lock_holder_info{lock="led",namespace="n",owner=""} 1
lockd_lock_holder_info{lock="led",namespace="n",owner="a\"}\\\n"} 1
lockd_lock_holder_info{lock="led",namespace="n",owner="` + "\uFFFD" + `"} 1
`
	if err := testutil.GatherAndCompare(reg, strings.NewReader(want), "lockd_lock_holder_info"); err != nil {
		t.Error(err)
	}
}

func TestRunsHaveOnlyTheSeriesThatAreKnown(t *testing.T) {
	const success, outcome, duration = "success_timestamp_seconds", "run_succeeded", "run_duration_seconds"
	for name, c := range map[string]struct {
		runs *lockhistory.Runs
		want map[string]float64
	}{
		"no history":    {nil, nil},
		"never run":     {&lockhistory.Runs{}, map[string]float64{success: 0}},
		"only expiries": {&lockhistory.Runs{HasRun: true}, map[string]float64{success: 0, outcome: 0}},
		"a success": {
			&lockhistory.Runs{LastSuccessMs: 7250, LastDurationMs: 1500, IsJob: true, HasRun: true, LastSucceeded: true},
			map[string]float64{success: 7.25, outcome: 1, duration: 1.5},
		},
	} {
		reg := prometheus.NewPedanticRegistry()
		New(reg).AddLocksAndJobs(func() []LockSample {
			return []LockSample{{Namespace: "n", Lock: "a", State: &LockState{}, Runs: c.runs}}
		}, func() []JobsSample { return nil })
		families, err := reg.Gather()
		if err != nil {
			t.Fatal(err)
		}
		got := make(map[string]float64)
		for _, f := range families {
			if suffix, ok := strings.CutPrefix(f.GetName(), "lockd_lock_last_"); ok {
				got[suffix] = f.GetMetric()[0].GetGauge().GetValue()
			}
		}
		if !maps.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}
