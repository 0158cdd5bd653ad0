package grafanatest

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/VictoriaMetrics/metricsql"
	"github.com/grafana/grafana-foundation-sdk/go/dashboard"
	"github.com/grafana/grafana-foundation-sdk/go/prometheus"
)

func queriesOf(p dashboard.Panel) (queries []string) {
	for _, target := range p.Targets {
		queries = append(queries, target.(*prometheus.Dataquery).Expr)
	}
	return queries
}

var labelValues = regexp.MustCompile(`^label_values\((.*), \w+\)$`)

// variable returns a selector of the dashboard, and the time series whose labels it offers.
func variable(t *testing.T, d *classicDashboard, name string) (v dashboard.VariableModel, series string) {
	t.Helper()
	for _, v := range d.Templating.List {
		if m := labelValues.FindStringSubmatch(*v.Query.String); v.Name == name && m != nil {
			return v, m[1]
		}
	}
	t.Fatalf("the dashboard has no selector %s", name)
	return v, ""
}

// checkOneCluster returns an error unless each of a query's selectors is limited to the chosen job and cluster. Only
// equality will do: it also matches a missing label if the variable is empty, and it can never match two values.
func checkOneCluster(query string) error {
	expr, err := metricsql.Parse(strings.ReplaceAll(query, "$__rate_interval", "1m"))
	if err != nil {
		return err
	}
	metricsql.VisitAll(expr, func(e metricsql.Expr) {
		selector, ok := e.(*metricsql.MetricExpr)
		if !ok {
			return
		}
		for _, label := range []string{"job", "cluster"} {
			want := metricsql.LabelFilter{Label: label, Value: "$" + label}
			if len(selector.LabelFilterss) != 1 || !slices.Contains(selector.LabelFilterss[0], want) {
				err = fmt.Errorf("%s lacks %s", selector.AppendString(nil), want.AppendString(nil))
			}
		}
	})
	return err
}

func TestNoPanelMixesClusters(t *testing.T) {
	d := loadDashboard(t)
	for _, p := range panelsOf(d) {
		for _, query := range queriesOf(p) {
			if err := checkOneCluster(query); err != nil {
				t.Errorf("%q: %v", *p.Title, err)
			}
		}
	}
	for _, name := range []string{"job", "cluster"} {
		if v, _ := variable(t, d, name); *v.Multi || *v.IncludeAll {
			t.Errorf("the selector %s allows several values", name)
		}
	}
	for _, name := range []string{"instance", "lock"} {
		_, series := variable(t, d, name)
		if err := checkOneCluster(series); err != nil {
			t.Errorf("the selector %s: %v", name, err)
		}
	}
}

func TestClusterCheckFindsMistakes(t *testing.T) {
	for _, query := range []string{
		`sum(up)`,
		`up{job="$job"}`,
		`up{cluster="$cluster"}`,
		`up{job="$job", cluster=~"$cluster"}`,
		`up{job="$job", cluster!="$cluster"}`,
		`up{job="$job", cluster="$cluster"} and on () delta(max(lockd_groups)[15m:1m])`,
	} {
		if err := checkOneCluster(query); err == nil || !strings.Contains(err.Error(), "lacks") {
			t.Errorf("%s: %v", query, err)
		}
	}
}

// shortestRateInterval returns $__rate_interval for a short time range and a data source with default settings. It
// follows interpolateVariables and calculateRateInterval in Grafana's pkg/promlib/models/query.go: only the interval of
// a query stands for the scrape interval. The interval of a panel merely raises the step.
func shortestRateInterval(t *testing.T, panel dashboard.Panel, query *prometheus.Dataquery) time.Duration {
	t.Helper()
	parse := func(interval *string) time.Duration {
		if interval == nil {
			return 15 * time.Second
		}
		d, err := time.ParseDuration(*interval)
		if err != nil {
			t.Fatalf("%q: %v", *panel.Title, err)
		}
		return d
	}
	step, scrape := parse(panel.Interval), parse(query.Interval)
	return max(step+scrape, 4*scrape)
}

// The manual allows one scrape a minute. A rate needs two samples, also if a scrape is late or fails.
func TestRatesCoverTheSlowestScrapes(t *testing.T) {
	const want = 4 * time.Minute
	for _, panel := range panelsOf(loadDashboard(t)) {
		for _, target := range panel.Targets {
			query := target.(*prometheus.Dataquery)
			if !strings.Contains(query.Expr, "$__rate_interval") {
				continue
			}
			if got := shortestRateInterval(t, panel, query); got < want {
				t.Errorf("%q: a rate covers %v, want %v; give its query the interval 1m", *panel.Title, got, want)
			}
		}
	}
}
