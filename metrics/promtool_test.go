//go:build promtool

// The tests in this file need promtool, which Debian has in the package prometheus.

package metrics

import (
	"bytes"
	"os/exec"
	"testing"

	"github.com/prometheus/common/expfmt"
)

func TestPromtool(t *testing.T) {
	families, err := everything(t).Gather()
	if err != nil {
		t.Fatal(err)
	}
	var text bytes.Buffer
	for _, f := range families {
		if _, err := expfmt.MetricFamilyToText(&text, f); err != nil {
			t.Fatal(err)
		}
	}
	check := exec.Command("promtool", "check", "metrics")
	check.Stdin = &text
	if out, err := check.CombinedOutput(); err != nil || len(out) > 0 {
		t.Errorf("promtool check metrics: %v\n%s", err, out)
	}
}

func runRuleTests(t *testing.T, file string) {
	t.Helper()
	for ranges, path := range map[string]string{"as written": file, "open": withOpenRanges(t, file)} {
		if out, err := exec.Command("promtool", "test", "rules", path).CombinedOutput(); err != nil {
			t.Errorf("promtool test rules, with the ranges %s: %v\n%s", ranges, err, out)
		}
	}
}

func TestAlertsFireWhenTheyShould(t *testing.T) {
	t.Parallel()
	runRuleTests(t, "../deploy/lockd.rules_test.yml")
}

func TestExampleAlertsFireWhenTheyShould(t *testing.T) {
	t.Parallel()
	runRuleTests(t, "../deploy/lockd.locks.rules_test.yml")
}

func TestExampleAlertsOutlastStopsOfPrometheus(t *testing.T) {
	t.Parallel()
	runRuleTests(t, "testdata/restarts.rules_test.yml")
}

func TestAlertsOfMonitoredJobs(t *testing.T) {
	t.Parallel()
	runRuleTests(t, "testdata/jobs.rules_test.yml")
	runRuleTests(t, "testdata/evictions.rules_test.yml")
}
