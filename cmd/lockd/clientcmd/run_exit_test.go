package clientcmd

import (
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/spf13/pflag"

	"lockd/api"
	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/supervisor"
)

func parseRunOptions(t *testing.T, line string) (*runOptions, error) {
	t.Helper()
	o, flags := new(runOptions), pflag.NewFlagSet("run", pflag.ContinueOnError)
	o.bindFlags(flags)
	if err := flags.Parse(strings.Fields(line)); err != nil {
		t.Fatal(err)
	}
	return o, o.check([]string{"jobs/a"}, flags)
}

// checkExit checks the status and the end of the message. "" stands for no message.
func checkExit(t *testing.T, name string, got cli.StatusError, status int, message string) {
	t.Helper()
	hasMessage := got.Err != nil
	if got.Status != status || hasMessage != (message != "") || !strings.HasSuffix(fmt.Sprint(got.Err), message) {
		t.Errorf("%s: got %d (%v), want %d (%s)", name, got.Status, got.Err, status, message)
	}
}

func TestRunExitStatus(t *testing.T) {
	failed := func(status int) runEnd { return runEnd{status: status, outcome: outcome{IsOwnFailure: true}} }
	killedLeftovers := runEnd{outcome: outcome{Status: 143, HasKilledLeftovers: true}}
	held := failedAcquire(client.ErrHeld)
	superseded := failedAcquire(&client.Error{Problem: api.Problem{
		Code: api.Superseded, SupersededBy: &api.Successor{Owner: "ci", Rank: 2},
	}})
	for name, test := range map[string]struct {
		flags   string
		end     runEnd
		status  int
		message string
	}{
		"success":         {"-q -E 0", runEnd{}, 0, ""},
		"failure":         {"-q", failed(3), 3, ""},
		"own 75":          {"", failed(75), 75, ""},
		"own 75, quiet":   {"-q", failed(75), 1, "would pass for a refusal"},
		"own 1 with -E 1": {"-q -E 1", failed(1), 1, "has failed with status 1"},
		"killed daemon":   {"-q -E 0", killedLeftovers, 143, "--close lets a daemon keep running"},
		"0 after SIGTERM": {"", runEnd{outcome: outcome{Status: 143}}, 0, ""},
		"lost":            {"", runEnd{isLost: true}, 124, ""},
		"not found":       {"-q", failedStart(exec.ErrNotFound), 127, exec.ErrNotFound.Error()},
		"not executable":  {"-q", failedStart(errors.New("denied")), 126, "denied"},
		"signal":          {"", failedAcquire(supervisor.SignalError{Signal: syscall.SIGTERM}), 143, ""},
		"cancelled step":  {"-q", failedAcquire(errStepCancelled), 125, errStepCancelled.Error()},
		"ended wait":      {"-q", failedAcquire(client.ErrLost), 124, "is lost"},
		"outage":          {"-q -E 0", failedAcquire(errors.New("no node")), 125, "no node"},
		"held":            {"-E 9", held, 9, "is held"},
		"held, quiet":     {"-q", held, 75, ""},
		"held with -E 0":  {"-E 0", held, 0, ""},
		"mistake of a job": {
			"-q --hold 1h", failedAcquire(errors.Join(client.ErrHeld, errNotBorrowable)), 1, "cannot use",
		},
		"mistake":    {"-E 0", failedAcquire(errors.Join(client.ErrHeld, errNotBorrowable)), 0, "cannot use"},
		"outranked":  {"--rank 1", superseded, 0, ""},
		"superseded": {"--latest", superseded, 75, `rank 2 of "ci"`},
	} {
		o, err := parseRunOptions(t, test.flags)
		if err != nil {
			t.Fatal(err)
		}
		checkExit(t, name, o.exitError(test.end), test.status, test.message)
	}
}

func TestSupersedingNamesTheFlagAtFault(t *testing.T) {
	for line, want := range map[string]string{
		"--latest -n": "--no-wait", "--latest -w 0": "--wait 0", "--latest --hold 1h": "--hold",
		"--rank 1 -n": "--no-wait",
	} {
		if _, err := parseRunOptions(t, line); !strings.HasSuffix(fmt.Sprint(err), "excludes "+want) {
			t.Errorf("%s: got %v, want only %s", line, err, want)
		}
	}
}
