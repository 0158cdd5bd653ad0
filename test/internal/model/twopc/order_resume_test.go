package twopc

import (
	"strings"
	"testing"
)

// TestOrderWithLeaderChanges shows that a new coordinator can continue a round, if the log
// has its kind (R17).
func TestOrderWithLeaderChanges(t *testing.T) {
	for _, test := range []struct {
		name      string
		leaveOut  func(*QueueingModel)
		violation string
	}{
		{"all rules", func(*QueueingModel) {}, ""},
		{"a pivot continues as a walk", func(q *QueueingModel) { q.ForgetsPivots = true }, "deadlock"},
		{"rounds restart", func(q *QueueingModel) { q.RestartsRounds = true }, "lost place"},
	} {
		t.Run(test.name, func(t *testing.T) {
			queueing := QueueingModel{Orders: ascending, MayPivot: true, LeaderChanges: true}
			test.leaveOut(&queueing)
			report := queueing.Model().Explore()
			t.Logf("%d states: %s\n%s", report.StateCount, report.Violation, strings.Join(report.Trace, "\n"))
			if report.Violation != test.violation {
				t.Errorf("violation %q, want %q", report.Violation, test.violation)
			}
		})
	}
}
