//go:build promtool

// The tests in this file need promtool, which Debian has in the package prometheus.

package metrics

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/prometheus/common/expfmt"

	"lockd/internal/testing/manual"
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

func TestScrapeConfigOfTheManual(t *testing.T) {
	t.Parallel()
	config := manual.Blocks(t, "docs/monitoring.md", "Scrape the nodes")[0].Text()
	config = strings.ReplaceAll(config, "/usr/share/lockd", filepath.Join(manual.Root(t), "deploy"))
	dir := t.TempDir()
	if err := os.CopyFS(dir, fstest.MapFS{
		"prometheus.yml": {Data: []byte(config)}, "lockd-metrics/token": {}, "lockd-metrics/ca.pem": {},
	}); err != nil {
		t.Fatal(err)
	}
	check := exec.Command("promtool", "check", "config", filepath.Join(dir, "prometheus.yml"))
	if out, err := check.CombinedOutput(); err != nil {
		t.Errorf("promtool check config: %v\n%s", err, out)
	}
}

func runRuleTests(t *testing.T, file string) {
	t.Helper()
	if out, err := exec.Command("promtool", "test", "rules", file).CombinedOutput(); err != nil {
		t.Errorf("promtool test rules: %v\n%s", err, out)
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
