//go:build unix

package supervisor

import (
	"syscall"
	"testing"
)

func TestOutcome(t *testing.T) {
	const exit3, killed = syscall.WaitStatus(3 << 8), syscall.WaitStatus(syscall.SIGKILL)
	for _, tt := range []struct {
		run       run
		interrupt syscall.Signal
		want      Outcome
	}{
		{run{}, 0, Outcome{}},
		{run{status: exit3}, 0, Outcome{3, "the command failed", true, false}},
		{run{status: killed}, 0, Outcome{137, "killed by SIGKILL", false, false}},
		{run{}, syscall.SIGINT, Outcome{130, "stopped by SIGINT", false, false}},
		{run{status: exit3}, syscall.SIGTERM, Outcome{3, "stopped by SIGTERM", false, false}},
		{run{isTimedOut: true}, 0, Outcome{123, "stopped after --max-time", false, false}},
		{
			run{isTimedOut: true, Limits: Limits{MaxTimeSetBy: "--every"}}, 0,
			Outcome{123, "stopped after --max-time (set by --every)", false, false},
		},
		{
			run{isTimedOut: true, isExpired: true}, 0,
			Outcome{124, "stopped because a lock was or might be lost", false, false},
		},
		{run{hasLostWatchdog: true}, 0, Outcome{137, "stopped because lockd run was killed", false, false}},
		{run{hasStoppedHelpers: true}, 0, Outcome{143, "left processes that had to be killed", false, true}},
		{run{hasStoppedHelpers: true}, syscall.SIGTERM, Outcome{143, "stopped by SIGTERM", false, false}},
		{run{hasStoppedHelpers: true, status: exit3}, 0, Outcome{3, "the command failed", true, false}},
	} {
		tt.run.descendants = new(descendants)
		if got := tt.run.outcome(tt.interrupt); got != tt.want {
			t.Errorf("the outcome is %+v, want %+v", got, tt.want)
		}
	}
}
