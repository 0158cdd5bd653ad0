package main

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"lockd/bench/load"
	"lockd/internal/testing/manual"
)

// splitAtMarkers returns the text between the markers of a part, and the text after them.
func splitAtMarkers(t *testing.T, text, part string) (forPage, after string) {
	t.Helper()
	_, forPage, after, err := cutPart(text, part)
	if header := map[string]string{summaryPart: ratesHeader, detailsPart: detailsHeader}[part]; err != nil ||
		!strings.HasPrefix(forPage, header) {
		t.Fatalf("no table between the markers of %s:\n%s", part, text)
	}
	return forPage, after
}

func TestGoalsFollowThePartForThePage(t *testing.T) {
	todo := []measurement{newMeasurement("pair", 1, true), newMeasurement("foreign", 1, true)}
	results := []measurementResult{
		resultOf(map[string][][]*load.Report{lockdName: {{acquires(700, 1)}}}),
		resultOf(map[string][][]*load.Report{lockdName: {{acquires(500, 1.5)}}}),
	}
	var out strings.Builder
	if err := writeReport(&out, options{minimalClient: true, showGoals: true}, todo, results); err != nil {
		t.Fatal(err)
	}
	forPage, after := splitAtMarkers(t, out.String(), summaryPart)
	if !strings.Contains(forPage, "| `foreign/1` | 500 |") || strings.Contains(forPage, "goal") {
		t.Errorf("want results and no goals for the page:\n%s", forPage)
	}
	if !strings.Contains(after, "| 1.50 | at most 1.80 | met |") {
		t.Errorf("want the goal after the markers:\n%s", after)
	}
}

// The pages have the output of the command, so a new measurement needs a new run.
func TestPagesHaveAllMeasurements(t *testing.T) {
	summary, _ := splitAtMarkers(t, manual.Read(t, "docs/performance.md"), summaryPart)
	details, _ := splitAtMarkers(t, manual.Read(t, "bench/README.md"), detailsPart)
	rows := []string{
		"| CPU time of an idle cluster |", "| restart of a node", "| private memory", "on a new TLS connection |",
		"| busiest node's CPU", "| 500 clients hold", "| 2000 clients renew", "| `lockd run NAME", "| stop and start",
	}
	for name, words := range descriptions {
		rows = append(rows, fmt.Sprintf("| %s | `%s` |", words, name))
	}
	for _, row := range rows {
		if !strings.Contains(summary, row) {
			t.Errorf("the summary lacks the row %q", row)
		}
	}
	for _, m := range slices.DeleteFunc(defaultMeasurements(false), measurement.hasCosts) {
		for _, server := range m.servers {
			if row := fmt.Sprintf("| `%v` | %s ", m, server); strings.Contains(details, row) == (server == baselineName) {
				t.Errorf("row %q: the details must have the rows of all servers except the baseline", row)
			}
		}
	}
}

func TestCostsAreMedians(t *testing.T) {
	rounds := func(values ...float64) (all [][]cost) {
		for _, value := range values {
			all = append(all, []cost{{"restart", "ms", value}})
		}
		return all
	}
	var out strings.Builder
	err := writeCosts(&out, []measurementResult{
		{costs: map[string][][]cost{lockdName: rounds(900, 100, 200), etcdName: rounds(800, 1, 9000)}},
		{costs: map[string][][]cost{lockdName: rounds(7), baselineName: rounds(8)}},
		{},
	})
	want := "| restart | 200 ms | 0.25 |\n| restart | 7 ms | |\n| baseline | 8 ms | |\n\n"
	if err != nil || !strings.HasSuffix(out.String(), want) {
		t.Errorf("got %q and %v, want %q at the end", &out, err, want)
	}
}
