package model

import (
	"slices"
	"testing"
)

// counter is a model that counts up to 5. A client may reset it to 0 at any time, and may
// add 2 instead of 1.
func counter(check func(n int, quiet bool) string) Model[int] {
	next := func(n int, emit func(Step, int)) {
		if n < 5 {
			emit(Step{Text: "add 1"}, n+1)
			emit(Step{Text: "add 2", Chosen: true}, min(n+2, 5))
		}
		emit(Step{Text: "reset", Chosen: true}, 0)
	}
	return Model[int]{NextSteps: next, CheckState: check}
}

// TestExplore checks that every state is visited once, and that only 5 is quiet.
func TestExplore(t *testing.T) {
	report := counter(func(n int, quiet bool) string {
		if quiet != (n == 5) {
			return "wrong state at rest"
		}
		return ""
	}).Explore()
	if report.StateCount != 6 || report.QuietStates != 1 || report.Violation != "" {
		t.Errorf("explored %+v", report)
	}
}

// TestTrace checks that the trace is a shortest sequence of steps to the first bad state.
func TestTrace(t *testing.T) {
	report := counter(func(n int, _ bool) string {
		if n >= 4 {
			return "too many"
		}
		return ""
	}).Explore()
	want := []string{" 1. add 2\n      2", " 2. add 2\n      4"}
	if report.Violation != "too many" || !slices.Equal(report.Trace, want) {
		t.Errorf("found %q after %q, want %q", report.Violation, report.Trace, want)
	}
}

// TestDescent checks that a cycle is found, unless it needs a chosen step.
func TestDescent(t *testing.T) {
	m := counter(nil)
	if d := m.NewDescent(); !d.AlwaysEnds(0) {
		t.Error("the counter does not come to rest")
	}
	m.NextSteps = func(n int, emit func(Step, int)) { emit(Step{Text: "turn"}, (n+1)%3) }
	if d := m.NewDescent(); d.AlwaysEnds(0) {
		t.Error("a circle comes to rest")
	}
}
