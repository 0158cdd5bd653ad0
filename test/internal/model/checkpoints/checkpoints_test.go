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
