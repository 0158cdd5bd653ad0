//go:build promtool && chaos

package e2e

import (
	"time"

	"lockd/internal/testing/proc"
)

// proc.Clock exists only on this platform.
func init() {
	scenario := alertScenario{name: "wrong-clock", run: setClockBack, alerts: []string{"LockdClockWrong"}}
	alertScenarios = append(alertScenarios, scenario)
}

func setClockBack(l *alertLab) {
	l.start(proc.Options{})
	n3 := l.Nodes[2]
	n3.Kill()
	clock := n3.StartWithClock(0)
	n3.AwaitReady(proc.Patience)
	l.requireAbsent("count(lockd_clock_offset_seconds) == 3", "LockdClockWrong")
	clock.SetOffset(-2 * time.Minute)
	l.awaitPending("LockdClockWrong", 0)
	clock.SetOffset(0)
	l.awaitClear("LockdClockWrong", 0)
}
