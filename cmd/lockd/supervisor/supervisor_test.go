//go:build unix

package supervisor

import (
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"
)

// The supervisor must not sleep through the time for SIGTERM, nor through that for SIGKILL.
func TestPauseEndsWhenASignalIsDue(t *testing.T) {
	const now, grace, soon = time.Hour, 5 * time.Second, time.Millisecond
	for name, tt := range map[string]struct {
		isExpired               bool
		remaining, killAt, want time.Duration
	}{
		"the machine may sleep":              {false, time.Minute, unlimited, checkInterval},
		"SIGTERM is due":                     {false, grace + soon, unlimited, soon},
		"the permission is almost over":      {true, soon, now + grace, soon},
		"the grace period is almost over":    {true, grace, now + soon, soon},
		"processes that were left behind go": {false, time.Minute, now + soon, soon},
	} {
		r := newRun(Limits{Grace: grace}, nil, now)
		r.isExpired, r.killAt = tt.isExpired, tt.killAt
		if pause := r.endIfDue(now, timeLeft{tt.remaining - grace, tt.remaining}); pause != tt.want {
			t.Errorf("%s: a pause of %v, want %v", name, pause, tt.want)
		}
	}
}

// A supervisor that stalls after it has read the remaining time must not give the watchdog a later deadline.
func TestPermissionIsNeverExtended(t *testing.T) {
	const remaining = time.Minute
	s := Supervisor{permission: permission{new(sharedMemory)}}
	var readAt time.Duration
	s.updatePermission(Limits{Remaining: func() time.Duration {
		readAt = readClock()
		time.Sleep(time.Millisecond)
		return remaining
	}})
	if end := time.Duration(s.permission.end.Load()); end > readAt+remaining {
		t.Errorf("the permission is %v too long", end-readAt-remaining)
	}
	passed := readClock() - readAt
	if left := s.permission.remaining(); left > remaining-passed {
		t.Errorf("the watchdog has %v left after %v of %v", left, passed, remaining)
	}
}

// The grace period does not go beyond the permission.
func TestCommandIsKilledWhenThePermissionIsOver(t *testing.T) {
	cmd := exec.Command("sleep", "60")
	limits := Limits{Grace: time.Minute, OnExpiry: func(time.Duration) {}, Report: func(text string) { t.Error(text) }}
	d, err := startDescendants(cmd, groupHints{}, limits.Report, func(bool) {})
	if err != nil {
		t.Fatal(err)
	}
	r := newRun(limits, d, readClock())
	r.endIfDue(readClock(), timeLeft{})
	if status := <-d.ended; status.Signal() != syscall.SIGKILL {
		t.Errorf("the command exited with status %#x", status)
	}
	<-d.allGone
	if status := r.exitStatus(); status != StatusExpired {
		t.Errorf("status %d", status)
	}
}

func TestFailureToForwardASignalIsReported(t *testing.T) {
	const invalid = syscall.Signal(127) // fails even for root
	for target, tt := range map[string]struct{ isForGroup, hasExited bool }{
		"the command:":                 {false, false},
		"the command's process group:": {true, false},
		"process ":                     {false, true},
	} {
		var reports []string
		report := func(text string) { reports = append(reports, text) }
		cmd := exec.Command("sleep", "60")
		cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
		d, err := startDescendants(cmd, groupHints{}, report, func(bool) {})
		if err != nil {
			t.Fatal(err)
		}
		r := newRun(Limits{Report: report}, d, 0)
		r.hasExited = tt.hasExited
		deliver := func(s syscall.Signal) { new(Supervisor).deliver(forwardedSignal{s, tt.isForGroup}, cmd.Process, r) }

		deliver(invalid)
		if len(reports) != 1 || !strings.Contains(reports[0], "was not forwarded to "+target) {
			t.Errorf("%s a failure gives the reports %q", target, reports)
		}
		reports = nil
		deliver(syscall.SIGKILL)
		<-d.allGone
		deliver(0)
		if len(reports) != 0 {
			t.Errorf("%s a success and an exited process give the reports %q", target, reports)
		}
	}
}

// Each case lets a run proceed on a clock of the test's own. Its times are in seconds.
func TestStepsOfStopping(t *testing.T) {
	const never = 1000
	for name, tt := range map[string]struct {
		exitsAt, maxTime, ownEnd, borrowedEnd int
		termAt, killAt, status                int
	}{
		"helpers get the grace twice":     {1, 0, never, never, 6, 11, 0},
		"the lock expires during it":      {1, 0, 8, never, 3, 8, StatusExpired},
		"the lock expires after SIGTERM":  {1, 0, 13, never, 6, 11, StatusExpired},
		"the command takes too long":      {never, 3, never, never, 3, 8, StatusTimedOut},
		"its helpers take too long":       {1, 3, never, never, 3, 8, StatusTimedOut},
		"helpers were stopped before":     {1, 7, never, never, 6, 11, 0},
		"a loss outranks the time limit":  {never, 3, 9, never, 3, 8, StatusExpired},
		"the outer run sends the SIGTERM": {never, 0, never, 8, 8, 8, StatusExpired},
		"an added lock expires first":     {never, 0, 8, 9, 3, 8, StatusExpired},
		"the outer lock cuts the grace":   {never, 0, 8, 6, 3, 6, StatusExpired},
	} {
		d, err := startDescendants(exec.Command("sleep", "600"), groupHints{}, func(string) {}, func(bool) {})
		if err != nil {
			t.Fatal(err)
		}
		var now time.Duration
		until := func(end int) func() time.Duration {
			return func() time.Duration { return time.Duration(end)*time.Second - now }
		}
		r := newRun(Limits{
			Remaining: until(tt.ownEnd), Borrowed: until(tt.borrowedEnd),
			Grace: 5 * time.Second, MaxTime: time.Duration(tt.maxTime) * time.Second,
			OnExpiry: func(time.Duration) {}, Report: func(string) {},
		}, d, 0)
		termAt, killAt := never, never
		for second := 0; second < killAt; second++ {
			now = time.Duration(second) * time.Second
			if second == tt.exitsAt {
				r.commandExited(0, now)
			}
			pause := r.endIfDue(now, r.timeLeft())
			if r.killAt != unlimited || r.isExpired {
				termAt = min(termAt, second)
			}
			if pause == killInterval {
				killAt = second
			}
		}
		d.kill()
		<-d.ended // the process only stood in for the helpers
		if status := r.exitStatus(); termAt != tt.termAt || killAt != tt.killAt || status != tt.status {
			t.Errorf("%s: SIGTERM at %d, SIGKILL at %d, status %d; want %+v", name, termAt, killAt, status, tt)
		}
	}
}
