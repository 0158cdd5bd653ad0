package model

import (
	"strings"
	"testing"
)

// ExpectNoViolation fails a test if the exploration found a bad state. A different number of states shows that a change
// of the model has changed the explored system.
func (r Report) ExpectNoViolation(t *testing.T, stateCount int) {
	t.Helper()
	if r.Violation != "" {
		t.Fatalf("%s\n%s", r.Violation, strings.Join(r.Trace, "\n"))
	}
	if r.StateCount != stateCount {
		t.Errorf("%d states, want %d", r.StateCount, stateCount)
	}
}

// ExpectViolation fails a test unless the exploration found the given violation. It logs the steps that lead to it.
func (r Report) ExpectViolation(t *testing.T, violation string) {
	t.Helper()
	if r.Violation != violation {
		t.Errorf("violation %q, want %q", r.Violation, violation)
	}
	t.Logf("%d states: %s\n%s", r.StateCount, r.Violation, strings.Join(r.Trace, "\n"))
}
