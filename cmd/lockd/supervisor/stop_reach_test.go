//go:build unix

package supervisor

import (
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"
)

func TestStopIsPassedOnIfItReachedOnlyTheCommand(t *testing.T) {
	const grace, exitAt = 5 * time.Second, time.Minute
	type signals = []forwardedSignal
	term, groupTerm := forwardedSignal{syscall.SIGTERM, false}, forwardedSignal{syscall.SIGTERM, true}
	for name, tt := range map[string]struct {
		longBefore, before, after signals // the command's exit
		want                      time.Duration
	}{
		"no signal":              {want: grace},
		"the command":            {before: signals{term}, want: passStopDelay},
		"a long cleanup":         {longBefore: signals{{syscall.SIGINT, false}}, want: passStopDelay},
		"a hangup":               {before: signals{{syscall.SIGHUP, false}}, want: passStopDelay},
		"a reload":               {longBefore: signals{{syscall.SIGHUP, false}}, want: grace},
		"a stop after a reload":  {signals{{syscall.SIGHUP, true}}, signals{term}, nil, passStopDelay},
		"no stop":                {before: signals{{syscall.SIGUSR1, false}}, want: grace},
		"the group":              {before: signals{groupTerm}, want: grace},
		"the group first":        {before: signals{groupTerm, term}, want: grace},
		"the group second":       {before: signals{term, groupTerm}, want: grace},
		"another after the exit": {before: signals{term}, after: signals{term}, want: grace},
	} {
		d, err := startDescendants(exec.Command("sleep", "600"), groupHints{}, func(string) {}, func(bool) {})
		if err != nil {
			t.Fatal(err)
		}
		r, stops := newRun(Limits{Grace: grace, Report: func(string) {}}, d, 0), new(stopReach)
		record := func(all signals, at time.Duration) {
			for _, s := range all {
				stops.record(r, s, at)
			}
		}
		record(tt.longBefore, 0)
		record(tt.before, exitAt-time.Second)
		r.commandExited(0, exitAt)
		stops.commandExited(r, syscall.WaitStatus(syscall.SIGTERM), exitAt)
		record(tt.after, exitAt)
		now := exitAt
		left := timeLeft{time.Hour, time.Hour}
		for pause := r.endIfDue(now, left); r.killAt == unlimited; pause = r.endIfDue(now, left) {
			now += pause
		}
		d.kill()
		if now-exitAt != tt.want || r.killAt-now != grace {
			t.Errorf("%s: SIGTERM after %v and SIGKILL %v later, want %v and %v",
				name, now-exitAt, r.killAt-now, tt.want, grace)
		}
	}
}

func TestReachOfAStopWithoutAWitness(t *testing.T) {
	for name, tt := range map[string]struct {
		group            int
		hasSIGTERM, want bool
	}{
		"the command has its own group": {0, false, false},
		"at a terminal":                 {7, false, true},
		"each process was signalled":    {0, true, true},
	} {
		s := Supervisor{group: tt.group, permission: permission{new(sharedMemory)}, ownSIGTERM: make(chan os.Signal, 1)}
		if tt.hasSIGTERM {
			s.ownSIGTERM <- syscall.SIGTERM
		}
		if got := s.mayStopHaveReachedAll(); got != tt.want {
			t.Errorf("%s: %t, want %t", name, got, tt.want)
		}
	}
}
