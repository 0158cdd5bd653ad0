package supervisor

import (
	"os/exec"
	"sync/atomic"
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
		r := run{Limits: Limits{Grace: grace}, isExpired: tt.isExpired, killAt: tt.killAt}
		if pause := r.endIfDue(now, tt.remaining); pause != tt.want {
			t.Errorf("%s: a pause of %v, want %v", name, pause, tt.want)
		}
	}
}

// A supervisor that stalls after it has read the remaining time must not give the watchdog a later deadline.
func TestPermissionIsNeverExtended(t *testing.T) {
	const remaining = time.Minute
	s := Supervisor{permission: permission{new(atomic.Int64)}}
	var readAt time.Duration
	s.updatePermission(func() time.Duration {
		readAt = readClock()
		time.Sleep(time.Millisecond)
		return remaining
	})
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
	d, err := startDescendants(cmd, limits.Report, func(bool) {})
	if err != nil {
		t.Fatal(err)
	}
	r := run{Limits: limits, descendants: d, killAt: unlimited}
	r.endIfDue(readClock(), 0)
	if status := <-d.ended; status.Signal() != syscall.SIGKILL {
		t.Errorf("the command exited with status %#x", status)
	}
	<-d.allGone
	if status := r.exitStatus(); status != StatusExpired {
		t.Errorf("status %d", status)
	}
}
