//go:build slow && curl && promtool

package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"lockd/api"
)

// judgeRuns checks how often the job has run, and what the hosts have told their scheduler.
func judgeRuns(t *testing.T, n night, played playedNight) {
	t.Helper()
	if runs := len(played.starts); runs > 1 || runs == 0 && played.wasClusterInTime {
		t.Errorf("the job has run %d times", runs)
	}
	if len(played.completions) == 0 && n.fate == succeeds && played.wasClusterInTime {
		t.Error("the job was not allowed to complete")
	}
	if len(played.starts) > 0 && n.winner != anyScheduler && played.winner != n.winner {
		t.Errorf("the night of %s went to %q", n.winner, played.winner)
	}
	for _, exit := range slices.Concat(played.exits, played.lateExits) {
		host, isSilent := exit.host, exit.output == ""
		switch {
		case slices.Contains(played.completions, host):
			if exit.status != 0 && played.wasClusterInTime {
				t.Errorf("%s has completed the job, but reports %+v", host, exit)
			}
		case exit.status == 0:
			t.Errorf("%s reports a success without having completed the job", host)
		case len(played.starts) == 0 && (isSilent || exit.status == 75):
			t.Errorf("no host has run the job, and %s hides that: %+v", host, exit)
		case n.fate == succeeds && played.wasClusterInTime && (exit.status != 75 || n.fault == noFault && !isSilent):
			t.Errorf("%s was kept out of a good night, but reports %+v", host, exit)
		}
	}
}

// judgeLateHosts checks that no host takes a failed run or a silent holder for a run that stands for its own.
func judgeLateHosts(t *testing.T, n night, played playedNight) {
	t.Helper()
	if r := played.restart; r != nil && (r.status != 1 || !strings.Contains(r.output, "may still be working")) {
		t.Errorf("the restart after the crash reports %+v, want the status 1 and the dead run", *r)
	}
	var want string
	switch {
	case played.wasHolderSilent:
		want = "may still be working"
	case (n.fate == fails || n.fate == hangs) && played.wasClusterInTime:
		want = "failed with status"
	default:
		return
	}
	for _, exit := range played.lateExits {
		if exit.status != 1 || !strings.Contains(exit.output, want) {
			t.Errorf("a late host reports %+v, want the status 1 and %q", exit, want)
		}
	}
}

// judgeFrozenHosts checks that no host takes a freeze for a run.
func judgeFrozenHosts(t *testing.T, exits []hostExit, starts []string) {
	t.Helper()
	if len(starts) > 0 {
		t.Errorf("the job has run on %v during a freeze", starts)
	}
	for _, exit := range exits {
		if exit.status != 1 || !strings.Contains(exit.output, migrationOwner) || !strings.Contains(exit.output, "until") {
			t.Errorf("a host reports %+v, want the status 1, the owner of the freeze and its end", exit)
		}
	}
}

// judgeEndOfFreeze checks that a freeze which was taken away is in the history, but is no failed run.
func (s *jobSite) judgeEndOfFreeze(endedAt time.Time) {
	s.t.Helper()
	if last := s.history().Holds[0]; last.Owner != migrationOwner || !last.NoRun {
		s.t.Errorf("the history ends with %+v, want the freeze, which is no run", last)
	}
	const series = "lockd_lock_last_run_succeeded"
	s.prometheus.await(fmt.Sprintf("%s == 1 and timestamp(%[1]s) > %d", series, endedAt.Unix()+2))
	s.prometheus.await(`absent(ALERTS{alertname="LockdJobRunFailed"})`)
}

// newHolds returns the holds that have ended between two reads of a history.
func newHolds(before, after api.LockHistory) []api.Hold {
	return slices.DeleteFunc(slices.Clone(after.Holds), func(h api.Hold) bool {
		return len(before.Holds) > 0 && h.Token <= before.Holds[0].Token
	})
}

func judgeHistory(t *testing.T, played playedNight, before, after api.LockHistory) {
	t.Helper()
	holds := newHolds(before, after)
	if len(holds) < len(played.starts) {
		t.Errorf("the history lacks the run: %+v", after)
	}
	listsSuccess := slices.ContainsFunc(holds, func(h api.Hold) bool { return h.Succeeded() })
	hasNewSuccess := !after.LastSuccessAt.Equal(before.LastSuccessAt.Time)
	hasCompleted := len(played.completions) > 0
	switch {
	case listsSuccess != hasNewSuccess:
		t.Errorf("the holds and the time of the last success disagree: %+v", after)
	case listsSuccess && !hasCompleted:
		t.Errorf("the history claims a success that did not happen: %+v", holds)
	case !listsSuccess && hasCompleted && played.wasClusterInTime:
		t.Errorf("the history lacks the success: %+v", holds)
	}
}

// judgeAlerts waits until the alerts describe the night. The last success must also be the history's, or a false one
// would only delay its alert.
func (s *jobSite) judgeAlerts(played playedNight, history api.LockHistory) {
	s.t.Helper()
	const firing = `ALERTS{alertstate="firing", lock="nightly", alertname=~%q}`
	if len(history.Holds) == 0 { // a job is monitored from the end of its first hold
		s.prometheus.await("absent(lockd_lock_overdue_after_seconds)")
		return
	}
	s.prometheus.await(fmt.Sprint("lockd_lock_overdue_after_seconds == ", nightlyOverdueAfter.Seconds()))
	lastSuccess := 0.0
	if !history.LastSuccessAt.IsZero() {
		lastSuccess = float64(history.LastSuccessAt.UnixMilli()) / 1000
	}
	s.prometheus.await(fmt.Sprintf("abs(lockd_lock_last_success_timestamp_seconds - %f) < 1", lastSuccess))
	if len(played.completions) == 0 {
		s.prometheus.await(fmt.Sprintf(firing, "LockdJobOverdue"))
		if len(played.starts) > 0 {
			s.prometheus.await(fmt.Sprintf(firing, "LockdJobRunFailed"))
		}
	} else if played.wasClusterInTime {
		s.prometheus.await("absent(" + fmt.Sprintf(firing, "LockdJobOverdue|LockdJobRunFailed") + ")")
	}
}
