//go:build promtool && soak

// These tests put every alert through generated troubles and outages, for which promtool needs over a minute.

package metrics

import (
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v4"
)

// Every alert must have these tests:
//
//   - deploy/lockd.rules_test.yml checks its thresholds and delays with made-up samples, also with ranges that are open
//     on the left as in Prometheus 3.
//   - TestNoAlertClearsWhenItsTroubleGetsWorse checks that it keeps firing when nodes, leaders or targets disappear,
//     and clears afterwards. TestHealthyClusterHidesNoAlertOfAnother checks the same beside a second cluster.
//   - TestAlerts or TestSlowAlerts in test/e2e checks that real trouble makes it pending under Debian's Prometheus, and
//     that the repair clears it.
//
// The scenarios on real nodes that wait for minutes have the tag soak; the longest takes 16 minutes. Further ones
// require that contention, a rolling restart and the recipes fire no alert.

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
			`lockd_data_lost`:                      0,
			`lockd_clock_offset_seconds`:           0,
			`lockd_node_budget_full`:               0,
			`lockd_store_free_bytes`:               1e11,
			`lockd_access_file_invalid`:            0,
			`lockd_access_file_digest`:             7,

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
	s["n1"][`lockd_group_ring_ratio{group="1"}`] = 1
	s["n1"][`lockd_group_voters{group="1"}`] = 3
	s["n1"][`lockd_group_possible_voters{group="1"}`] = 3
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
	delete(s["n1"], `lockd_group_ring_ratio{group="1"}`)
	delete(s["n1"], `lockd_group_voters{group="1"}`)
	delete(s["n1"], `lockd_group_possible_voters{group="1"}`)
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
	"LockdZoneAtRisk": {
		cause: func(s scrapes, _ float64) {
			for _, zone := range []string{"a", "b", "c"} {
				s.setAll(`lockd_zone_critical{zone="`+zone+`"}`, 0)
			}
			s["n1"][`lockd_zone_critical{zone="a"}`] = 1
		},
		worse: func(s scrapes, _ float64) { s.stop("n1"); s.loseLeaders() }, // the zone fails
	},
	"LockdClockWrong": {
		cause: setOnN1(`lockd_clock_offset_seconds`, -3600),
		worse: func(s scrapes, _ float64) { delete(s["n1"], `lockd_clock_offset_seconds`) }, // no majority agrees
	},
	"LockdSingleVoter":        {cause: setOnN1(`lockd_group_voters{group="1"}`, 1)},
	"LockdDataLost":           {cause: setOnN1(`lockd_data_lost`, 1)},
	"LockdDiskStalled":        {cause: hangDisk, worse: func(s scrapes, _ float64) { s.stop("n1") }},
	"LockdSlowDisk":           {cause: setOnN1(`lockd_fsync_duration_seconds_bucket{le="0.01"}`, 0), worse: hangDisk},
	"LockdHoldersDie":         {cause: growOnN1(`lockd_releases_total{reason="expired"}`)},
	"LockdMultilockStuck":     {cause: setOnN1(`lockd_oldest_intent_seconds{group="1"}`, 1000)},
	"LockdLongWait":           {cause: setOnN1(`lockd_oldest_job_wait_seconds{group="1"}`, 1000)},
	"LockdDeadlock":           {cause: setOnN1(`lockd_deadlocks`, 1)},
	"LockdCertificateExpires": {cause: setOnN1(`lockd_tls_certificate_expires_seconds{use="rest"}`, 86400)},
	"LockdDiskFull":           {cause: setOnN1(`lockd_store_free_bytes`, 1e9), worse: hangDisk},
	"LockdMemoryBudgetFull":   {cause: setOnN1(`lockd_node_budget_full`, 1)},
	"LockdTableNearlyFull":    {cause: setOnN1(`lockd_table_usage_ratio{table="locks",group="1"}`, 0.9)},
	"LockdLocksExpiredTogether": {
		cause: func(s scrapes, now float64) { s["n1"][`lockd_releases_total{reason="expired"}`] = 10 * now },
	},
	"LockdNoBackup": {
		cause: func(s scrapes, _ float64) { s.setAll(`lockd_last_backup_timestamp_seconds`, -3*86400) },
		worse: hangDisk,
	},
	"LockdJobOverdue": {cause: func(s scrapes, _ float64) {
		s["n1"][`lockd_lock_overdue_after_seconds{namespace="jobs",lock="a"}`] = 3600
		s["n1"][`lockd_lock_last_success_timestamp_seconds{namespace="jobs",lock="a"}`] = -7200
	}},
	"LockdJobRunFailed": {cause: func(s scrapes, _ float64) {
		s["n1"][`lockd_lock_overdue_after_seconds{namespace="jobs",lock="a"}`] = 3600
		s["n1"][`lockd_lock_last_run_succeeded{namespace="jobs",lock="a"}`] = 0
	}},
	"LockdJobsUnmonitored": {cause: func(s scrapes, _ float64) {
		s["n1"][`lockd_jobs_left_out{group="1"}`] = 1
		s["n1"][`lockd_jobs_evicted_total{group="1"}`] = 0
	}},
	"LockdAccessFileInvalid": {
		cause: setOnN1(`lockd_access_file_invalid`, 1),
		worse: func(s scrapes, _ float64) { s.stop("n1") },
	},
	"LockdAccessFilesDiffer": {
		cause: setOnN1(`lockd_access_file_digest`, 8),
		worse: func(s scrapes, _ float64) { s.stop("n1") },
	},
	"LockdTokenExpires": {
		cause: func(s scrapes, _ float64) { s.setAll(`lockd_access_token_expires_seconds`, 86400) },
	},
}

// Each alert fires for its trouble, keeps firing with the same labels while the trouble is worse, and clears when the
// cluster is healthy again.
func TestNoAlertClearsWhenItsTroubleGetsWorse(t *testing.T) {
	t.Parallel()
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
			tests = append(tests, worseningTest(t, r, name, aggravations[name], lookBack, ""))
		}
		if r.Alert == "LockdNoBackup" { // it remembers backups for two days
			const name = "all nodes are down"
			tests = append(tests, worseningTest(t, r, name, outages[name], 49*time.Hour, ""))
		}
	}
	runGeneratedTests(t, step, tests)
}

// The other cluster has the same instances, nodes and groups.
func TestHealthyClusterHidesNoAlertOfAnother(t *testing.T) {
	t.Parallel()
	var tests []object
	for _, r := range readAlertRules(t) {
		const name = "all targets are gone"
		tests = append(tests, worseningTest(t, r, name, outages[name], lookBack, "production"))
	}
	runGeneratedTests(t, step, tests)
}

// The targets get the label cluster while an alert fires. The alert then moves to the new label, and nobody is paged
// for the cluster without a label.
func TestAddingTheClusterLabelLeavesNoAlertBehind(t *testing.T) {
	t.Parallel()
	var tests []object
	for _, r := range readAlertRules(t) {
		if r.Alert == "LockdAllNodesMissing" { // no target could get the label
			continue
		}
		labelledAt := firesBy(t, r)
		end := 2*labelledAt + lookBack
		input := inputSeries(step, end, func(now time.Duration) map[string]scrapes {
			s := healthyScrapes(now.Seconds())
			troubles[r.Alert].cause(s, now.Seconds())
			if now <= labelledAt {
				return map[string]scrapes{"": s}
			}
			return map[string]scrapes{"production": s}
		})
		tests = append(tests, ruleTest(step, input,
			check(r.Alert, labelledAt, "group("+firing(r.Alert, "")+")", 1),
			check(r.Alert, end, "group("+firing(r.Alert, "production")+")", 1),
			check(r.Alert, end, `count(ALERTS{cluster=""})`, 0),
			check(r.Alert, end, `count(count_over_time(ALERTS{alertname="LockdAllNodesMissing"}[1d]))`, 0)))
	}
	runGeneratedTests(t, step, tests)
}

// A cluster with every trouble at once vanishes for good. It pages for a day, and then nothing is left of it.
func TestVanishedClusterIsForgottenAfterADay(t *testing.T) {
	t.Parallel()
	const interval, goneAt, end = 4 * time.Minute, 80 * time.Minute, 26 * time.Hour
	stopsNodes := []string{"LockdNoMajority", "LockdNodeDown", "LockdNodeMissing", "LockdAllNodesMissing"}
	input := inputSeries(interval, end, func(now time.Duration) map[string]scrapes {
		clusters := map[string]scrapes{"staging": {"n1": {"up": 1}}}
		if now > goneAt {
			return clusters
		}
		s := healthyScrapes(now.Seconds())
		for _, alert := range slices.Sorted(maps.Keys(troubles)) {
			if !slices.Contains(stopsNodes, alert) {
				troubles[alert].cause(s, now.Seconds())
			}
		}
		s.stop("n2")
		s.dropTargets("n3")
		clusters["production"] = s
		return clusters
	})
	runGeneratedTests(t, interval, []object{ruleTest(interval, input,
		check("within the day", 25*time.Hour, "count("+firing("LockdAllNodesMissing", "production")+")", 1),
		check("after the day", end, `count({cluster="production"})`, 0))})
}

// An alert on a counter fires only if its condition outlasts its delay, which a range need not do.
func TestAlertsOnRareEventsAndBursts(t *testing.T) {
	t.Parallel()
	type counts = map[string]float64
	const (
		once, halfHourly, nightly = 0, 30 * time.Minute, 24 * time.Hour

		expired    = `lockd_releases_total{reason="expired"}`
		released   = `lockd_releases_total{reason="released"}`
		granted    = `lockd_acquire_results_total{result="granted"}`
		failed     = `lockd_acquire_results_total{result="unavailable"}`
		denied     = `lockd_acquire_results_total{result="denied"}`
		renewed    = `lockd_renewal_results_total{result="renewed"}`
		notRenewed = `lockd_renewal_results_total{result="unavailable"}`
		term       = `lockd_group_term{group="1"}`
	)
	slowWrites := counts{
		`lockd_fsync_duration_seconds_bucket{le="0.01"}`: 0,
		`lockd_fsync_duration_seconds_bucket{le="1"}`:    4,
		`lockd_fsync_duration_seconds_bucket{le="+Inf"}`: 4,
	}
	busy := counts{released: 100, granted: 100, renewed: 100}
	cases := []struct {
		name      string
		period    time.Duration
		event     counts // what each event adds
		perMinute counts // other traffic
		want      string // the only alert that fires, if any
	}{
		{"a half-hourly job dies", halfHourly, counts{expired: 1}, nil, "LockdHoldersDie"},
		{"one of four jobs dies", halfHourly, counts{expired: 1, released: 3}, nil, "LockdHoldersDie"},
		{"one of twenty jobs dies", halfHourly, counts{expired: 1, released: 19}, nil, ""},
		{"a nightly job dies", nightly, counts{expired: 1}, nil, "LockdHoldersDie"},
		{"one lock expires in a quiet cluster", once, counts{expired: 1}, nil, ""},
		{"one crash in a quiet cluster", once, counts{expired: 50}, nil, "LockdLocksExpiredTogether"},
		{"one crash in a busy cluster", once, counts{expired: 500}, busy, ""},
		{"a huge crash in a busy cluster", once, counts{expired: 50000}, busy, "LockdLocksExpiredTogether"},
		{"rare crashes in a busy cluster", halfHourly, counts{expired: 1}, busy, ""},
		{"rare writes are slow", halfHourly, slowWrites, nil, "LockdSlowDisk"},
		{"writes are slow once", once, slowWrites, nil, ""},
		{"rare acquires fail", halfHourly, counts{failed: 1}, nil, "LockdAcquiresFail"},
		{"the only acquire fails", once, counts{failed: 1}, nil, "LockdAcquiresFail"},
		{"a restart fails requests", once, counts{failed: 100, notRenewed: 100}, busy, ""},
		{"a burst of renewals fails", once, counts{notRenewed: 100, expired: 5}, busy, "LockdRenewalsFail"},
		{"the only job cannot renew", once, counts{notRenewed: 5, expired: 1}, nil, "LockdRenewalsFail"},
		{"a rare job is denied", halfHourly, counts{denied: 1}, nil, "LockdCallersRefused"},
		{"a burst is denied", once, counts{denied: 100}, busy, "LockdCallersRefused"},
		{"a burst of elections", once, counts{term: 12}, nil, "LockdElections"},
		{"rare elections", halfHourly, counts{term: 1}, nil, ""},
	}
	const firstAt = 20 * time.Minute
	tests := make(map[time.Duration][]object) // by interval
	for _, c := range cases {
		interval, end := time.Minute, 2*time.Hour
		if c.period == nightly {
			interval, end = 4*time.Minute, 49*time.Hour
		}
		input := inputSeries(interval, end, func(now time.Duration) map[string]scrapes {
			var events time.Duration
			if now >= firstAt {
				events = 1
				if c.period != once {
					events += (now - firstAt) / c.period
				}
			}
			samples := counts{"up": 1}
			for series, n := range c.event {
				samples[series] += n * float64(events)
			}
			for series, n := range c.perMinute {
				samples[series] += n * now.Minutes()
			}
			return map[string]scrapes{"": {"n1": samples}}
		})
		const fired = `count(count_over_time(ALERTS{alertstate="firing",alertname%s%q}[3d]))`
		checks := []object{check(c.name, end, fmt.Sprintf(fired, "!=", c.want), 0)}
		if c.want != "" {
			checks = append(checks, check(c.name, end, fmt.Sprintf(fired, "=", c.want), 1))
		}
		tests[interval] = append(tests[interval], ruleTest(interval, input, checks...))
	}
	for interval, group := range tests {
		runGeneratedTests(t, interval, group)
	}
}

type object = map[string]any

// step is the interval of scrapes and evaluations in a worseningTest.
const step = 2 * time.Minute

// lookBack is longer than the ranges in which the rules look for trouble in a busy cluster.
const lookBack = 20 * time.Minute

// firesBy returns the time by which an alert fires if its trouble begins at 0.
func firesBy(t *testing.T, r alertRule) time.Duration {
	delay, err := time.ParseDuration(r.For)
	if err != nil {
		t.Fatal(err)
	}
	return delay.Truncate(step) + 3*step
}

// worseningTest returns a test for promtool with three phases: trouble, worse trouble for some time, and health. A
// cluster that has a name is scraped beside a healthy one.
func worseningTest(t *testing.T, r alertRule, name string, worse change, phase time.Duration, cluster string) object {
	worseAfter := firesBy(t, r)
	worseUntil := worseAfter + phase
	end := worseUntil + lookBack
	input := inputSeries(step, end, func(now time.Duration) map[string]scrapes {
		s := healthyScrapes(now.Seconds())
		// Prometheus cannot miss one of several clusters that it has never seen.
		isFirstSight := now == 0 && r.Alert == "LockdAllNodesMissing"
		if now <= worseUntil && !isFirstSight {
			troubles[r.Alert].cause(s, now.Seconds())
		}
		if now > worseAfter && now <= worseUntil {
			worse(s, now.Seconds())
		}
		clusters := map[string]scrapes{cluster: s}
		if cluster != "" {
			clusters["healthy"] = healthyScrapes(now.Seconds())
		}
		return clusters
	})

	alert := firing(r.Alert, cluster)
	// The range ends just short of the last evaluation before the trouble got worse.
	evaluations := fmt.Sprintf("count_over_time(%s[%.0fs])", alert, phase.Seconds()-1)
	return ruleTest(step, input,
		check(name, worseAfter, "group("+alert+")", 1),
		check(name, worseUntil, fmt.Sprintf("count(%s offset %.0fs unless %s == %d)",
			alert, phase.Seconds(), evaluations, phase/step), 0),
		check(name, end, "count(ALERTS)", 0),
		check(name, end, fmt.Sprintf("count(count_over_time(ALERTS{cluster!=%q}[3d]))", cluster), 0))
}

func firing(alert, cluster string) string {
	return fmt.Sprintf(`ALERTS{alertname=%q,alertstate="firing",job="lockd",cluster=%q}`, alert, cluster)
}

// inputSeries returns promtool's input from 0 to end. scrape returns the samples of a moment by cluster, where "" is
// the cluster without the label.
func inputSeries(interval, end time.Duration, scrape func(now time.Duration) map[string]scrapes) (input []object) {
	values := make(map[string][]string) // by time series
	for now := time.Duration(0); now <= end; now += interval {
		for cluster, s := range scrape(now) {
			target := `job="lockd"`
			if cluster != "" {
				target += fmt.Sprintf(",cluster=%q", cluster)
			}
			for instance, samples := range s {
				for series, value := range samples {
					metric, labels, _ := strings.Cut(strings.TrimSuffix(series, "}"), "{")
					series = fmt.Sprintf(`%s{%s,instance=%q,%s}`, metric, target, instance, labels)
					if values[series] == nil {
						values[series] = slices.Repeat([]string{"stale"}, int(end/interval)+1)
					}
					values[series][now/interval] = fmt.Sprint(value)
				}
			}
		}
	}
	for series, v := range values {
		input = append(input, object{"series": series, "values": strings.Join(v, " ")})
	}
	return input
}

// check requires that an expression has a value, or none if want is 0. promtool prints the expression of a failed
// check, so a comment in it names the case.
func check(name string, at time.Duration, expr string, want int) object {
	return object{
		"eval_time":   fmt.Sprintf("%.0fs", at.Seconds()),
		"expr":        fmt.Sprintf("%s or vector(0) # %s", expr, name),
		"exp_samples": []object{{"labels": "{}", "value": want}},
	}
}

func ruleTest(interval time.Duration, input []object, checks ...object) object {
	return object{"interval": interval.String(), "input_series": input, "promql_expr_test": checks}
}

func runGeneratedTests(t *testing.T, interval time.Duration, tests []object) {
	t.Helper()
	rules, err := filepath.Abs(rulesFile)
	if err != nil {
		t.Fatal(err)
	}
	text, err := yaml.Marshal(object{
		"rule_files": []string{rules}, "evaluation_interval": interval.String(), "tests": tests,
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
