//go:build unix

package supervisor

import (
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"
)

// If the supervisor stands still, only the watchdog stops the command before another client gets the lock (S1).
func TestWatchdogKillsWhenThePermissionIsOver(t *testing.T) {
	var reports []string
	report := func(text string) { reports = append(reports, text) }
	d, err := startDescendants(exec.Command("sleep", "600"), groupHints{}, report, func(bool) {})
	if err != nil {
		t.Fatal(err)
	}
	defer d.kill()
	w := watchdog{descendants: d, locks: "jobs/a"}
	for remaining, want := range map[time.Duration]time.Duration{
		unlimited:        checkInterval, // the machine may sleep
		time.Millisecond: time.Millisecond,
	} {
		if pause, isKilled := w.killIfDue(remaining); isKilled || pause != want {
			t.Fatalf("with %v left: killed: %v, a pause of %v, want %v", remaining, isKilled, pause, want)
		}
	}
	if _, isKilled := w.killIfDue(0); !isKilled {
		t.Fatal("the command outlives its permission")
	}
	if len(reports) != 1 || !strings.Contains(reports[0], "jobs/a: the lock is lost") {
		t.Errorf("reports: %q, want one that names the lock and its loss", reports)
	}
	select {
	case status := <-d.ended:
		if status.Signal() != syscall.SIGKILL {
			t.Errorf("the command exited with status %#x", status)
		}
	default:
		t.Error("the command still runs")
	}
}
