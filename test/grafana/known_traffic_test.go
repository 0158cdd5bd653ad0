//go:build promtool

package grafanatest

import (
	"testing"
)

// queriesOfPanel returns the queries of the panel with a title, for the cluster "production".
func queriesOfPanel(t *testing.T, title string) (queries []string) {
	t.Helper()
	for _, panel := range panelsOf(loadDashboard(t)) {
		if *panel.Title != title {
			continue
		}
		for _, query := range queriesOf(panel) {
			queries = append(queries, interpolate(query, "lockd", "production", ""))
		}
		return queries
	}
	t.Fatalf("there is no panel %q", title)
	return nil
}

// The node's first error is two minutes old. Statuses that have never occurred get no line.
func TestPanelOfStatusesShowsTheFirstError(t *testing.T) {
	var p promtoolTest
	const series = `lockd_http_responses_total{job="lockd", cluster="production", instance="n1", code="%d"}`
	p.add("0+0x57 1+0x2", series, 400)
	p.add("0+0x60", series, 503)
	query := queriesOfPanel(t, "Answers by status")[0]
	p.wantSum("("+query+") * 300", 1)
	p.wantSum("count("+query+")", 1)
	p.run(t)
}

// Each minute, 100 grants do not wait, and three wait for two seconds.
func TestPanelOfWaitsShowsAMedianOfZero(t *testing.T) {
	var p promtoolTest
	const series = `lockd_acquire_wait_duration_seconds_bucket{job="lockd", cluster="production", instance="n1", le=%q}`
	p.add("0+100x60", series, "0")
	p.add("0+100x60", series, "1.6384")
	p.add("0+103x60", series, "3.2768")
	p.add("0+103x60", series, "+Inf")
	queries := queriesOfPanel(t, "Wait until the grant")
	p.wantSum(queries[0]+" * 1e6", 0)
	p.wantSum(queries[1], 3)
	p.run(t)
}
