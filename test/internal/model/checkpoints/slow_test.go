//go:build slow

package checkpoints

import (
	"strings"
	"testing"
)

// TestRulesAreNeeded leaves out one rule at a time. The lease then ends early.
func TestRulesAreNeeded(t *testing.T) {
	for r := AllRules + 1; r < ruleCount; r++ {
		t.Run(r.String(), func(t *testing.T) {
			report := Config{WithoutRule: r}.Explore()
			if report.Violation == "" {
				t.Fatalf("no violation in %d states", report.StateCount)
			}
			t.Logf("%d states: %s\n%s", report.StateCount, report.Violation, strings.Join(report.Trace, "\n"))
		})
	}
}
