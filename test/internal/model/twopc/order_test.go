package twopc

import (
	"strings"
	"testing"
)

var (
	ascending = [][]uint8{{0, 1}, {0, 1}, {1}}
	crossing  = [][]uint8{{0, 1}, {1, 0}, {1}}
)

// TestOrder shows that transactions that wait in byte order cannot deadlock, with or
// without pivots (R17). They can deadlock if they wait in another order, or if a pivoting
// transaction waits for the other locks.
func TestOrder(t *testing.T) {
	tests := []struct {
		name     string
		queueing QueueingModel
		deadlock bool
	}{
		{"ascending", QueueingModel{Orders: ascending}, false},
		{"ascending with pivots", QueueingModel{Orders: ascending, MayPivot: true}, false},
		{"crossing", QueueingModel{Orders: crossing}, true},
		{"crossing with pivots, if a transaction does not pivot in time", QueueingModel{Orders: crossing, MayPivot: true}, true},
		{"a pivot that waits for the others", QueueingModel{Orders: ascending, MayPivot: true, PivotWaits: true}, true},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			report := test.queueing.Model().Explore()
			t.Logf("%d states: %s\n%s", report.StateCount, report.Violation, strings.Join(report.Trace, "\n"))
			if got := report.Violation == "deadlock"; got != test.deadlock {
				t.Errorf("deadlock: %v, want %v", got, test.deadlock)
			}
		})
	}
}
