//go:build promtool

package grafanatest

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

type object = map[string]any

// promtoolTest collects time series, and the values that expressions must have over them.
type promtoolTest struct{ series, checks []object }

func (p *promtoolTest) add(values, format string, args ...any) {
	p.series = append(p.series, object{"series": fmt.Sprintf(format, args...), "values": values})
}

// wantSum expects the sum of all results of an expression, or -1 if there must be none.
func (p *promtoolTest) wantSum(expr string, want int) {
	p.checks = append(p.checks, object{
		"expr": "round(sum(" + expr + ")) or vector(-1)", "eval_time": "1h",
		"exp_samples": []object{{"labels": "{}", "value": want}},
	})
}

func (p *promtoolTest) run(t *testing.T) {
	t.Helper()
	text, err := json.Marshal(object{
		"tests": []object{{"interval": "1m", "input_series": p.series, "promql_expr_test": p.checks}},
	})
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "test.yml")
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("promtool", "test", "rules", file).CombinedOutput(); err != nil {
		t.Errorf("promtool: %v\n%s", err, out)
	}
}

// interpolate replaces the variables of a query, as Grafana does. An empty lock stands for All.
func interpolate(query, job, cluster, lock string) string {
	pattern := ".*"
	if lock != "" {
		pattern = strings.ReplaceAll(regexp.QuoteMeta(lock), "/", `\/`) // Grafana's format "regex"
	}
	return strings.NewReplacer("$job", job, "$cluster", cluster, "$instance", ".*", "$__rate_interval", "5m",
		"${lock:regex}", pattern).Replace(query)
}

// The nodes and groups of all clusters have the same names. Production has lost its majority.
func TestHealthyClustersDoNotHideAnOutage(t *testing.T) {
	var p promtoolTest
	panels := panelsOf(loadDashboard(t))
	for _, c := range []struct {
		job, cluster string
		up, leaders  int
	}{{"lockd", "production", 1, 0}, {"lockd", "staging", 3, 1}, {"other", "production", 2, 1}, {"plain", "", 3, 1}} {
		for node := range c.up {
			labels := fmt.Sprintf(`job=%q, instance="n%d"`, c.job, node)
			if c.cluster != "" {
				labels += fmt.Sprintf(", cluster=%q", c.cluster)
			}
			p.add("1+0x60", "up{%s}", labels)
			p.add("1+0x60", "lockd_groups{%s}", labels)
			p.add(fmt.Sprint(c.leaders, "+0x60"), `lockd_group_has_leader{%s, group="0"}`, labels)
		}
		want := map[string]int{"Nodes that answer": c.up, "Groups without a leader": 1 - c.leaders}
		for _, panel := range panels {
			value, ok := want[*panel.Title]
			if !ok {
				value = -1 // it has no data here, but must be a valid query
			}
			delete(want, *panel.Title)
			for _, query := range queriesOf(panel) {
				p.wantSum(interpolate(query, c.job, c.cluster, ""), value)
			}
		}
		if len(want) > 0 {
			t.Fatalf("panels are missing: %v", want)
		}
	}
	p.run(t)
}

func TestAnyLockNameIsSafeInTheQueries(t *testing.T) {
	offered := []string{"a.c", "abc", ".*", "a|b", `"} or up{a="`, `it's`, `a\`, `\"`, "(", "[a", "$job", "a/b é"}
	const withBacktick = "`} or up{a=`"
	const labels = `{job="lockd", cluster=%q, namespace="jobs", lock=%q}`
	var p promtoolTest
	var sum int
	// Each lock has a value of its own in all its metrics, so a sum shows which ones a query has selected.
	for i, lock := range append(offered, withBacktick) {
		value := 1 << i
		sum += value
		for _, cluster := range []string{"production", "staging"} {
			for gauge := range strings.FieldsSeq(`holders waiters holder_info hold_seconds wait_seconds permits_used
				permits_limit last_run_succeeded last_run_duration_seconds overdue_after_seconds`) {
				p.add(fmt.Sprint(value, "+0x60"), "lockd_lock_%s"+labels, gauge, cluster, lock)
			}
			seconds := float64(value) / 1000 // Grafana needs times in milliseconds
			p.add(fmt.Sprint(seconds, "+0x60"), "lockd_lock_last_success_timestamp_seconds"+labels, cluster, lock)
			for _, counter := range []string{"grants", "expiries"} {
				p.add(fmt.Sprintf("0+0x30 %d+0x29", value), "lockd_lock_%s_total"+labels, counter, cluster, lock)
			}
		}
	}

	d := loadDashboard(t)
	_, series := variable(t, d, "lock")
	p.wantSum(interpolate(series, "lockd", "production", ""), 2*(sum-1<<len(offered))) // it reads two metrics
	row := d.Panels[len(d.Panels)-1].RowPanel
	if row == nil || len(row.Panels) == 0 {
		t.Fatal("the dashboard does not end with the row of named locks")
	}
	for _, panel := range row.Panels {
		for _, query := range queriesOf(panel) {
			if strings.Contains(query, "> bool") { // 1 for each overdue job, and only the last limit is above an hour
				p.wantSum(interpolate(query, "lockd", "production", ""), len(offered))
				for _, lock := range offered {
					p.wantSum(interpolate(query, "lockd", "production", lock), 1)
				}
				continue
			}
			p.wantSum(interpolate(query, "lockd", "production", ""), sum)
			for i, lock := range offered {
				p.wantSum(interpolate(query, "lockd", "production", lock), 1<<i)
			}
		}
	}
	p.run(t)
}
