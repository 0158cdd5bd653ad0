package grafanatest

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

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

// $__rate_interval covers four times a panel's interval. Without one, Grafana assumes a scrape every 15 s, and a rate
// is empty at the one scrape a minute that the manual allows.
func TestRatesCoverTheSlowestScrapes(t *testing.T) {
	for _, panel := range panelsOf(loadDashboard(t)) {
		hasRate := strings.Contains(strings.Join(queriesOf(panel), " "), "$__rate_interval")
		if hasRate && (panel.Interval == nil || *panel.Interval != "1m") {
			t.Errorf("the panel %q needs the interval 1m", *panel.Title)
		}
	}
}
