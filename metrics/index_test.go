package metrics

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"lockd/internal/testing/manual"
)

// helpDetails matches the parentheses of a help text, and what follows its first clause.
var helpDetails = regexp.MustCompile(` \([^)]*\)|\.$|([.;:] | while this node led|` +
	`, (by|else|or 0|0 if|which|whichever|without|in steps|including|per)\b).*`)

// The manual lists every metric with its labels. TestEveryMetricHasASample checks that the scrape lacks none.
func TestGeneratedMetricIndex(t *testing.T) {
	families, err := everything(t).Gather()
	if err != nil {
		t.Fatal(err)
	}
	rows := [][]string{{"metric", "value"}}
	for _, f := range families {
		var labels []string
		for _, sample := range f.GetMetric() {
			for _, label := range sample.GetLabel() {
				labels = append(labels, label.GetName())
			}
		}
		slices.Sort(labels)
		name, text := f.GetName(), helpDetails.ReplaceAllString(f.GetHelp(), "")+"."
		if len(labels) > 0 {
			name += "{" + strings.Join(slices.Compact(labels), ",") + "}"
		}
		rows = append(rows, []string{"`" + name + "`", text})
	}
	manual.Generated(t, "docs/metrics.md", "metrics", manual.Table(rows...))
}
