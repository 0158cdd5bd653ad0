package sessions

import (
	"strings"
	"testing"
)

// TestRulesSuffice explores the system with all rules. A different number of states shows
// that a change of the model has changed the explored system.
func TestRulesSuffice(t *testing.T) {
	report := Explore("")
	if report.Violation != "" {
		t.Fatalf("%s\n%s", report.Violation, strings.Join(report.Trace, "\n"))
	}
	if want := 17_270; report.StateCount != want {
		t.Errorf("%d states, want %d", report.StateCount, want)
	}
}

// TestRulesAreNeeded leaves out one rule at a time.
func TestRulesAreNeeded(t *testing.T) {
	for rule, broken := range map[Rule]string{
		LooksUp: "S6", DropsEarlierSends: "R13", KeepsAfterLoss: "S1", CancelVoids: "R13", CancelNamesSend: "S1", CancelTakesBack: "R13", ListsRecipients: "S1",
	} {
		t.Run(string(rule), func(t *testing.T) {
			report := Explore(rule)
			if !strings.HasPrefix(report.Violation, broken) {
				t.Errorf("no violation of %s", broken)
			}
			t.Logf("%d states: %s\n%s", report.StateCount, report.Violation, strings.Join(report.Trace, "\n"))
		})
	}
}
