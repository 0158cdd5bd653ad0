package checkpoints

import (
	"strings"
	"testing"
)

// TestRulesSuffice explores the system with all rules. A different number of states shows
// that a change of the model has changed the explored system.
func TestRulesSuffice(t *testing.T) {
	report := Config{}.Explore()
	if report.Violation != "" {
		t.Fatalf("%s\n%s", report.Violation, strings.Join(report.Trace, "\n"))
	}
	if want := 213_846; report.StateCount != want {
		t.Errorf("%d states, want %d", report.StateCount, want)
	}
}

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
