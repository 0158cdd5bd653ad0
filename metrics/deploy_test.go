package metrics

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"

	"lockd/internal/testing/manual"
)

const (
	rulesFile     = "../deploy/lockd.rules.yml"
	examplesFile  = "../deploy/lockd.locks.rules.yml"
	dashboardFile = "../deploy/grafana/lockd.json"
	runbookURL    = "{{ $externalURL }}/user/runbook.html"
)

func readFile(t *testing.T, name string) []byte {
	t.Helper()
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

// metricName matches the name of a metric, without what Prometheus appends for histograms.
var metricName = regexp.MustCompile(`\b(lockd_[a-z_]+?)(_bucket|_count|_sum)?\b`)

func TestAlertsDashboardAndDocumentsNameRealMetrics(t *testing.T) {
	families, err := everything(t).Gather()
	if err != nil {
		t.Fatal(err)
	}
	// A Python module, and two keys of metadata.
	exists := map[string]bool{"lockd_asyncio": true, "lockd_holder": true, "lockd_due": true}
	for _, f := range families {
		exists[f.GetName()] = true
	}
	files, err := filepath.Glob("../docs/*.md")
	if err != nil {
		t.Fatal(err)
	}
	found := 0
	for _, name := range append(files, rulesFile, examplesFile, dashboardFile) {
		for _, match := range metricName.FindAllStringSubmatch(string(readFile(t, name)), -1) {
			found++
			if !exists[match[1]] {
				t.Errorf("%s names %s, which does not exist", name, match[1])
			}
		}
	}
	if found == 0 {
		t.Error("no names were found")
	}
}

type alertRule struct {
	Alert, Record, Expr, For string
	Labels, Annotations      map[string]string
}

// readRules returns the alerts and recording rules of files.
func readRules(t *testing.T, names ...string) (rules []alertRule) {
	t.Helper()
	for _, name := range names {
		var file struct{ Groups []struct{ Rules []alertRule } }
		if err := yaml.Unmarshal(readFile(t, name), &file); err != nil {
			t.Fatal(err)
		}
		for _, group := range file.Groups {
			rules = append(rules, group.Rules...)
		}
	}
	return rules
}

func isRecordingRule(r alertRule) bool { return r.Alert == "" }

// readAlertRules returns the alerts of the rules file, without its recording rules.
func readAlertRules(t *testing.T) []alertRule {
	t.Helper()
	return slices.DeleteFunc(readRules(t, rulesFile), isRecordingRule)
}

// dropsLabels matches each part of PromQL that drops or ignores labels, with the labels if they are job and cluster.
var dropsLabels = regexp.MustCompile(
	`\b(?:(?:sum|min|max|avg|count|group|topk|bottomk|quantile)(?: by | without )?|on |ignoring |scalar|vector)` +
		`\((job, cluster\b)?`)

func TestEveryRuleKeepsClustersApart(t *testing.T) {
	// This is how cluster:up:targets finds the targets that were given the label, or a prefix.
	const acrossClusters = `and on (job, instance) last_over_time(up{job=~"(.+/)?lockd", cluster!=""}`
	const acrossJobs = `and on (namespace, instance) last_over_time(up{job=~".+/lockd"}`
	// A name that no cluster reports belongs to none.
	const inNoCluster = `or on () vector(time())`
	exceptions := strings.NewReplacer(acrossClusters, "", acrossJobs, "", inNoCluster, "")
	for _, r := range readRules(t, rulesFile, examplesFile) {
		for _, match := range dropsLabels.FindAllStringSubmatch(exceptions.Replace(r.Expr), -1) {
			if match[1] == "" || strings.HasPrefix(match[0], "ignoring") || strings.Contains(match[0], "without") {
				t.Errorf("%s%s mixes clusters at %q", r.Alert, r.Record, match[0])
			}
		}
		if r.Alert != "" && !strings.HasPrefix(r.Annotations["summary"], "{{ with $labels.cluster }}{{ . }}: {{ end }}") {
			t.Errorf("the summary of %s does not begin with its cluster", r.Alert)
		}
	}
}

func TestEveryAlertSaysWhatToDo(t *testing.T) {
	rules := slices.DeleteFunc(readRules(t, rulesFile, examplesFile), isRecordingRule)
	tests := string(readFile(t, "../deploy/lockd.rules_test.yml")) +
		string(readFile(t, "../deploy/lockd.locks.rules_test.yml")) + string(readFile(t, "testdata/jobs.rules_test.yml"))
	runbook := string(readFile(t, "../docs/runbook.md"))
	if sections := strings.Count(runbook, "\n## Lockd"); sections != len(rules) {
		t.Errorf("the runbook has sections for %d alerts, but there are %d", sections, len(rules))
	}
	for _, r := range rules {
		if s := r.Labels["severity"]; s != "page" && s != "ticket" {
			t.Errorf("%s has the severity %q", r.Alert, s)
		}
		if want := runbookURL + "#" + strings.ToLower(r.Alert); r.Annotations["runbook_url"] != want {
			t.Errorf("%s has the runbook %q, want %q", r.Alert, r.Annotations["runbook_url"], want)
		}
		if !strings.Contains(runbook, "\n## "+r.Alert+"\n") {
			t.Errorf("%s has no section in the runbook", r.Alert)
		}
		if r.Annotations["summary"] == "" || !strings.Contains(r.Annotations["description"], "{{ ") || r.For == "" {
			t.Errorf("%s needs a summary, a description with values, and a time", r.Alert)
		}
		if !strings.Contains(tests, `alertname="`+r.Alert+`"`) {
			t.Errorf("%s has no test", r.Alert)
		}
	}
}

// The file tells users to replace every 25h with their job's period.
func TestReplacingThePeriodChangesTheAlertsText(t *testing.T) {
	rules := readRules(t, examplesFile)
	i := slices.IndexFunc(rules, func(r alertRule) bool { return r.Alert == "LockdJobNotRun" })
	if i < 0 {
		t.Fatal("there is no alert LockdJobNotRun")
	}
	for _, name := range []string{"summary", "description"} {
		if text := rules[i].Annotations[name]; !strings.Contains(text, " for 25h") {
			t.Errorf("the %s does not give the period as 25h: %s", name, text)
		}
	}
}

func TestManualQuotesAnExampleAlert(t *testing.T) {
	blocks := manual.Blocks(t, "docs/metrics.md", "Named locks")
	var quoted []alertRule
	if err := yaml.Unmarshal([]byte(blocks[1].Text()+"\n"), &quoted); err != nil {
		t.Fatal(err)
	}
	isQuoted := func(r alertRule) bool { return r.Alert == quoted[0].Alert && r.Expr == quoted[0].Expr }
	if !slices.ContainsFunc(readRules(t, examplesFile), isQuoted) {
		t.Errorf("%s has no rule %+v", examplesFile, quoted[0])
	}
}

func TestDashboardIsSmallAndComplete(t *testing.T) {
	var dashboard struct {
		Panels []struct {
			ID          int
			Title, Type string
			GridPos     struct{ X, Y, W, H int }
			Targets     []struct{ Expr string }
		}
	}
	if err := json.Unmarshal(readFile(t, dashboardFile), &dashboard); err != nil {
		t.Fatal(err)
	}
	if n := len(dashboard.Panels); n == 0 || n > 30 {
		t.Errorf("%d panels", n)
	}
	ids, cells := make(map[int]bool), make(map[[2]int]string)
	for _, p := range dashboard.Panels {
		if p.Title == "" || ids[p.ID] || (len(p.Targets) == 0) != (p.Type == "row") {
			t.Errorf("panel %d, %q, lacks a title, a number of its own, or an expression", p.ID, p.Title)
		}
		ids[p.ID] = true
		for x := p.GridPos.X; x < p.GridPos.X+p.GridPos.W; x++ {
			for y := p.GridPos.Y; y < p.GridPos.Y+p.GridPos.H; y++ {
				if other := cells[[2]int{x, y}]; other != "" || x >= 24 {
					t.Fatalf("%q covers %q, or is too wide", p.Title, other)
				}
				cells[[2]int{x, y}] = p.Title
			}
		}
	}
}

// Grafana paints a stat panel green unless told otherwise, gives "No data" the color of the lowest threshold, and shows
// the last value of the whole time range unless the query is instant. test/e2e checks the values of the queries.
func TestNoPanelIsGreenWithoutData(t *testing.T) {
	var dashboard struct {
		Panels []struct {
			Title, Type string
			Targets     []struct{ Instant bool }
			FieldConfig struct {
				Defaults struct {
					NoValue    string
					Custom     struct{ SpanNulls any }
					Thresholds struct{ Steps []struct{ Color string } }
				}
			}
		}
	}
	if err := json.Unmarshal(readFile(t, dashboardFile), &dashboard); err != nil {
		t.Fatal(err)
	}
	for _, p := range dashboard.Panels {
		defaults := p.FieldConfig.Defaults
		if defaults.NoValue != "" || defaults.Custom.SpanNulls != nil {
			t.Errorf("%q shows something in place of missing data", p.Title)
		}
		if p.Type == "row" || p.Type == "timeseries" {
			continue
		}
		if steps := defaults.Thresholds.Steps; len(steps) == 0 || steps[0].Color != "red" {
			t.Errorf("%q is not red without data", p.Title)
		}
		for _, target := range p.Targets {
			if !target.Instant {
				t.Errorf("%q keeps showing its last value", p.Title)
			}
		}
	}
}
