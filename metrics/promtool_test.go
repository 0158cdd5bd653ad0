//go:build promtool

// The tests in this file need promtool, which Debian has in the package prometheus.

package metrics

import (
	"bytes"
	"fmt"
	"maps"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/expfmt"
	"go.yaml.in/yaml/v3"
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
	if out, err := exec.Command("promtool", "test", "rules", file).CombinedOutput(); err != nil {
		t.Errorf("promtool test rules: %v\n%s", err, out)
	}
}

func TestAlertsFireWhenTheyShould(t *testing.T) {
	t.Parallel()
	runRuleTests(t, "../deploy/lockd.rules_test.yml")
}

// scrapes has the samples of one moment, by instance and time series. A node without an entry is not a target.
type scrapes map[string]map[string]float64

// healthyScrapes returns the samples of three busy nodes at a Unix time. n1 leads both groups.
func healthyScrapes(now float64) scrapes {
	const year = 365 * 86400
	nodes, s := []string{"n1", "n2", "n3"}, make(scrapes)
	for _, node := range nodes {
		s[node] = map[string]float64{
			`up`:                                   1,
			`lockd_node_info{node="` + node + `"}`: 1,
			`lockd_groups`:                         2,
			`lockd_deadlocks`:                      0,
			`lockd_disk_stall_seconds`:             0,
			`lockd_node_budget_full`:               0,
			`lockd_store_free_bytes`:               1e11,

			`lockd_last_backup_timestamp_seconds`:               now,
			`lockd_access_token_expires_seconds`:                year,
			`lockd_tls_certificate_expires_seconds{use="rest"}`: year,
			`lockd_fsync_duration_seconds_bucket{le="0.01"}`:    now,
			`lockd_fsync_duration_seconds_bucket{le="1"}`:       now,
			`lockd_fsync_duration_seconds_bucket{le="+Inf"}`:    now,
			`lockd_releases_total{reason="released"}`:           now,
			`lockd_acquire_results_total{result="granted"}`:     now,
			`lockd_renewal_results_total{result="renewed"}`:     now,
		}
		for _, group := range []string{`{group="0"}`, `{group="1"}`} {
			s[node]["lockd_group_has_leader"+group] = 1
			s[node]["lockd_group_leading"+group] = boolToFloat(node == "n1")
			s[node]["lockd_group_term"+group] = 1
		}
		for _, peer := range nodes {
			if peer != node {
				s[node][`lockd_peer_connected{peer="`+peer+`"}`] = 1
			}
		}
	}
	return s
}

// setAll sets a time series on all nodes that respond.
func (s scrapes) setAll(series string, value float64) {
	for _, samples := range s {
		if samples["up"] == 1 {
			samples[series] = value
		}
	}
}

// stop makes the scrapes of nodes fail.
func (s scrapes) stop(nodes ...string) {
	for _, node := range nodes {
		if s[node] != nil {
			s[node] = map[string]float64{"up": 0}
		}
	}
}

// dropTargets stops nodes and takes them out of service discovery, like pods that are deleted.
func (s scrapes) dropTargets(nodes ...string) {
	for _, node := range nodes {
		delete(s, node)
	}
}

func (s scrapes) loseLeaders() {
	for _, group := range []string{`{group="0"}`, `{group="1"}`} {
		s.setAll("lockd_group_has_leader"+group, 0)
		s.setAll("lockd_group_leading"+group, 0)
	}
}

// change turns the samples of a Unix time into those of a cluster in trouble.
type change func(s scrapes, now float64)

func setOnN1(series string, value float64) change {
	return func(s scrapes, _ float64) { s["n1"][series] = value }
}

func growOnN1(series string) change {
	return func(s scrapes, now float64) { s["n1"][series] = now }
}

// outages make any trouble worse.
var outages = map[string]change{
	"all nodes are down":       func(s scrapes, _ float64) { s.stop("n1", "n2", "n3") },
	"all targets are gone":     func(s scrapes, _ float64) { s.dropTargets("n1", "n2", "n3") },
	"only a follower is up":    func(s scrapes, _ float64) { s.stop("n1", "n2"); s.loseLeaders() },
	"only a follower's target": func(s scrapes, _ float64) { s.dropTargets("n1", "n2"); s.loseLeaders() },
}

// hangDisk is what n1 reports while no disk operation returns.
func hangDisk(s scrapes, _ float64) {
	s["n1"]["lockd_disk_stall_seconds"] = 60
	s["n1"]["lockd_store_free_bytes"] = math.NaN()
	s["n1"]["lockd_last_backup_timestamp_seconds"] = math.NaN()
	for series := range s["n1"] {
		if strings.HasPrefix(series, "lockd_fsync_") {
			s["n1"][series] = 0
		}
	}
}

// troubles has an entry for each alert. worse is an aggravation of its own, besides the outages.
var troubles = map[string]struct{ cause, worse change }{
	"LockdNoLeader": {
		cause: func(s scrapes, _ float64) { s.loseLeaders() },
		worse: func(s scrapes, _ float64) { // no replica of group 1 is left
			isOfGroup := func(series string, _ float64) bool { return strings.Contains(series, `group="1"`) }
			for _, samples := range s {
				maps.DeleteFunc(samples, isOfGroup)
			}
		},
	},
	"LockdNoMajority":      {cause: func(s scrapes, _ float64) { s.stop("n1", "n2") }},
	"LockdAcquiresFail":    {cause: growOnN1(`lockd_acquire_results_total{result="unavailable"}`)},
	"LockdRenewalsFail":    {cause: growOnN1(`lockd_renewal_results_total{result="unavailable"}`)},
	"LockdCallersRefused":  {cause: growOnN1(`lockd_acquire_results_total{result="denied"}`)},
	"LockdNodeDown":        {cause: func(s scrapes, _ float64) { s.stop("n1") }},
	"LockdNodeMissing":     {cause: func(s scrapes, _ float64) { s.dropTargets("n2") }},
	"LockdAllNodesMissing": {cause: func(s scrapes, _ float64) { s.dropTargets("n1", "n2", "n3") }},
	"LockdElections":       {cause: growOnN1(`lockd_group_term{group="1"}`)},
	"LockdPeerUnreachable": {
		cause: setOnN1(`lockd_peer_connected{peer="n2"}`, 0),
		worse: func(s scrapes, _ float64) { s.stop("n2") },
	},
	"LockdDiskStalled":        {cause: hangDisk, worse: func(s scrapes, _ float64) { s.stop("n1") }},
	"LockdSlowDisk":           {cause: setOnN1(`lockd_fsync_duration_seconds_bucket{le="0.01"}`, 0), worse: hangDisk},
	"LockdHoldersDie":         {cause: growOnN1(`lockd_releases_total{reason="expired"}`)},
	"LockdMultilockStuck":     {cause: setOnN1(`lockd_oldest_intent_seconds{group="1"}`, 1000)},
	"LockdLongWait":           {cause: setOnN1(`lockd_oldest_wait_seconds{group="1"}`, 1000)},
	"LockdDeadlock":           {cause: setOnN1(`lockd_deadlocks`, 1)},
	"LockdCertificateExpires": {cause: setOnN1(`lockd_tls_certificate_expires_seconds{use="rest"}`, 86400)},
	"LockdDiskFull":           {cause: setOnN1(`lockd_store_free_bytes`, 1e9), worse: hangDisk},
	"LockdMemoryBudgetFull":   {cause: setOnN1(`lockd_node_budget_full`, 1)},
	"LockdTableNearlyFull":    {cause: setOnN1(`lockd_table_usage_ratio{table="locks",group="1"}`, 0.9)},
	"LockdNoBackup": {
		cause: func(s scrapes, _ float64) { s.setAll(`lockd_last_backup_timestamp_seconds`, -3*86400) },
		worse: hangDisk,
	},
	"LockdTokenExpires": {
		cause: func(s scrapes, _ float64) { s.setAll(`lockd_access_token_expires_seconds`, 86400) },
	},
}

// Each alert fires for its trouble, keeps firing with the same labels while the trouble is worse, and clears when the
// cluster is healthy again.
func TestNoAlertClearsWhenItsTroubleGetsWorse(t *testing.T) {
	t.Parallel()
	rules, err := filepath.Abs(rulesFile)
	if err != nil {
		t.Fatal(err)
	}
	var tests []object
	for _, r := range readAlertRules(t) {
		trouble, ok := troubles[r.Alert]
		if !ok {
			t.Errorf("%s has no entry in troubles", r.Alert)
			continue
		}
		aggravations := maps.Clone(outages)
		if trouble.worse != nil {
			aggravations["its own aggravation"] = trouble.worse
		}
		for _, name := range slices.Sorted(maps.Keys(aggravations)) {
			tests = append(tests, worseningTest(t, r, name, trouble.cause, aggravations[name], lookBack))
		}
		if r.Alert == "LockdNoBackup" { // it remembers backups for two days
			const name = "all nodes are down"
			tests = append(tests, worseningTest(t, r, name, trouble.cause, outages[name], 49*time.Hour))
		}
	}
	text, err := yaml.Marshal(object{
		"rule_files": []string{rules}, "evaluation_interval": step.String(), "tests": tests,
	})
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "test.yml")
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
	runRuleTests(t, file)
}

type object = map[string]any

// step is the interval of scrapes and evaluations in a worseningTest.
const step = 2 * time.Minute

// lookBack is longer than the ranges in which the rules look for trouble.
const lookBack = 20 * time.Minute

// worseningTest returns a test for promtool with three phases: trouble, worse trouble for some time, and health.
func worseningTest(t *testing.T, r alertRule, name string, cause, worse change, phase time.Duration) object {
	delay, err := time.ParseDuration(r.For)
	if err != nil {
		t.Fatal(err)
	}
	firesBy := delay.Truncate(step) + 3*step
	worseUntil := firesBy + phase
	end := worseUntil + lookBack

	values := make(map[string][]string) // by time series
	for now := time.Duration(0); now <= end; now += step {
		s := healthyScrapes(now.Seconds())
		if now <= worseUntil {
			cause(s, now.Seconds())
		}
		if now > firesBy && now <= worseUntil {
			worse(s, now.Seconds())
		}
		for instance, samples := range s {
			for series, value := range samples {
				metric, labels, _ := strings.Cut(strings.TrimSuffix(series, "}"), "{")
				series = fmt.Sprintf(`%s{job="lockd",instance=%q,%s}`, metric, instance, labels)
				if values[series] == nil {
					values[series] = slices.Repeat([]string{"stale"}, int(end/step)+1)
				}
				values[series][now/step] = fmt.Sprint(value)
			}
		}
	}
	var input []object
	for series, v := range values {
		input = append(input, object{"series": series, "values": strings.Join(v, " ")})
	}

	// promtool prints the expression of a failed check, so a comment in it names the case.
	check := func(at time.Duration, expr string, want int) object {
		return object{
			"eval_time":   fmt.Sprintf("%.0fs", at.Seconds()),
			"expr":        fmt.Sprintf("%s or vector(0) # %s", expr, name),
			"exp_samples": []object{{"labels": "{}", "value": want}},
		}
	}
	firing := fmt.Sprintf(`ALERTS{alertname=%q,alertstate="firing"}`, r.Alert)
	// The range ends just short of the last evaluation before the trouble got worse.
	evaluations := fmt.Sprintf("count_over_time(%s[%.0fs])", firing, phase.Seconds()-1)
	return object{"interval": step.String(), "input_series": input, "promql_expr_test": []object{
		check(firesBy, "group("+firing+")", 1),
		check(worseUntil, fmt.Sprintf("count(%s offset %.0fs unless %s == %d)",
			firing, phase.Seconds(), evaluations, phase/step), 0),
		check(end, "count(ALERTS)", 0),
	}}
}
