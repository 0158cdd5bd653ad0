//go:build unix

package supervisor

import (
	"os/exec"
	"slices"
	"syscall"
	"testing"
	"time"
)

func newTestSupervisor() *Supervisor { return &Supervisor{permission: permission{new(sharedMemory)}} }

func limitsOfAnHour(t *testing.T) Limits {
	return Limits{
		Remaining: func() time.Duration { return time.Hour }, Grace: time.Minute,
		OnExpiry: func(time.Duration) {}, Report: func(text string) { t.Error(text) },
	}
}

// The first process stands in for a supervisor that never exits, and the second for its command.
func TestWatchdogSparesOnlyItsSupervisorAndNotForLong(t *testing.T) {
	const began = time.Hour
	supervisor, command := process{id: 1 << 30}, process{id: 1<<30 + 1} // no real process has these ids
	for name, tt := range map[string]struct {
		elapsed             time.Duration
		state               int32
		hasExited, isSpared bool
	}{
		"at first":                     {isSpared: true},
		"after the nested supervisors": {elapsed: nestedReleaseTime, isSpared: true},
		"revoked by an outer run":      {state: stateRevokedByOuterRun, isSpared: true},
		"after its time":               {elapsed: releaseTime},
		"while it starts the command":  {state: stateStarting},
		"another process with its id":  {hasExited: true},
	} {
		p := permission{new(sharedMemory)}
		p.state.Store(tt.state)
		d := &descendants{first: supervisor.id, ownSupervisor: &p, ended: make(chan syscall.WaitStatus, 1)}
		if tt.hasExited {
			d.ended <- 0
		}
		d.spareSupervisors(nil, began)
		spared, doomed := d.spareSupervisors([]process{supervisor, command}, began+tt.elapsed)
		if slices.Contains(spared, supervisor) != tt.isSpared || !slices.Contains(doomed, command) {
			t.Errorf("%s: spares %v and kills %v", name, spared, doomed)
		}
		if p.isRevoked() != tt.isSpared {
			t.Errorf("%s: revoked: %v, want %v", name, p.isRevoked(), tt.isSpared)
		}
	}
}

func TestNoRevocationSucceedsWhileTheCommandStarts(t *testing.T) {
	p := permission{new(sharedMemory)}
	hasStarted := p.startUnlessRevoked(func() {
		if p.revoke(stateRevokedByOuterRun) {
			t.Error("a supervisor that is starting its command counts as one that starts nothing")
		}
	})
	if !hasStarted || !p.revoke(stateRevokedByOuterRun) {
		t.Errorf("started: %v; the state is %d after a later revocation", hasStarted, p.state.Load())
	}
}

var statusAfterRevocation = map[int32]int{
	stateRevokedByWatchdog: StatusExpired,
	stateRevokedByOuterRun: StatusSignaled + int(syscall.SIGKILL),
}

func TestRevokedSupervisorStartsNothing(t *testing.T) {
	for state, want := range statusAfterRevocation {
		s, cmd := newTestSupervisor(), exec.Command("true")
		s.permission.revoke(state)
		status, outcome, err := s.Run(cmd, limitsOfAnHour(t))
		if err != nil || cmd.Process != nil || status != want || outcome.Status != want {
			t.Errorf("state %d: process %v, status %d, %+v, %v; want no process and %d",
				state, cmd.Process, status, outcome, err, want)
		}
	}
}

// The lock has plenty of time again, as after a late renewal, and the command exits with 0 and leaves a daemon. Neither
// may let the run pass for a success, or release while the daemon lives.
func TestRevokedSupervisorKillsAllAndFails(t *testing.T) {
	for state, want := range statusAfterRevocation {
		s, cmd := newTestSupervisor(), exec.Command("sh", "-c", "sleep 600 &")
		limits := limitsOfAnHour(t)
		limits.LeavesDaemons = true
		limits.Remaining = func() time.Duration {
			if cmd.Process != nil {
				for syscall.Kill(cmd.Process.Pid, 0) == nil {
					time.Sleep(time.Millisecond)
				}
				s.permission.revoke(state)
			}
			return time.Hour
		}
		_, outcome, err := s.Run(cmd, limits)
		if err != nil {
			t.Fatal(err)
		}
		if outcome.Status != want {
			t.Errorf("state %d: %+v, want the status %d", state, outcome, want)
		}
		if syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) == nil {
			t.Errorf("state %d: the daemon has outlived the run", state)
		}
	}
}

// A shell can exit by itself when its worker is killed, while other processes have yet to be.
func TestRevokedSupervisorLeavesNoDaemons(t *testing.T) {
	s, r := newTestSupervisor(), newRun(Limits{LeavesDaemons: true}, nil, 0)
	r.commandExited(0, 0)
	before := s.mayLeaveDaemons(r)
	s.permission.revoke(stateRevokedByOuterRun)
	if after := s.mayLeaveDaemons(r); !before || after {
		t.Errorf("may leave daemons: %v before the revocation and %v after it", before, after)
	}
}
