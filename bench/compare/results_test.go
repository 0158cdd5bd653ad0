package main

import (
	"fmt"
	"strings"
	"testing"

	"lockd/bench/load"
	"lockd/internal/testing/manual"
)

// splitAtMarkers returns the text between the page's markers, and the text after them.
func splitAtMarkers(t *testing.T, text string) (forPage, after string) {
	t.Helper()
	_, rest, _ := strings.Cut(text, pageBegin)
	forPage, after, found := strings.Cut(rest, pageEnd)
	if !found || !strings.HasPrefix(forPage, resultsHeader) {
		t.Fatalf("no table of results between the markers:\n%s", text)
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
	forPage, after := splitAtMarkers(t, out.String())
	if !strings.Contains(forPage, "| `foreign/1` | lockd | 500 |") || strings.Contains(forPage, "goal") {
		t.Errorf("want results and no goals for the page:\n%s", forPage)
	}
	if !strings.Contains(after, "| 1.50 | at most 1.80 | met |") {
		t.Errorf("want the goal after the markers:\n%s", after)
	}
}

// The page has the output of the command, so a new measurement needs a new run.
func TestPageHasAllMeasurements(t *testing.T) {
	table, _ := splitAtMarkers(t, manual.Read(t, "docs/performance.md"))
	for _, m := range defaultMeasurements(false) {
		for _, server := range m.servers {
			if row := fmt.Sprintf("| `%v` | %s ", m, server); strings.Contains(table, row) == (server == baselineName) {
				t.Errorf("row %q: the page must have the rows of all servers except the baseline", row)
			}
		}
	}
}
