//go:build conformance

package conformance

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"lockd/api"
	"lockd/test/internal/adapter"
)

const (
	dueKey  = "lockd_due"
	dueHold = 2 * time.Hour
	// dueZone differs from UTC in its minutes too.
	dueZone = "Asia/Kathmandu"
)

// With a hold of two hours or more, a job is due at its local date and minute. It is skipped if a host in an earlier
// time zone has made that run, although the lock is free (R49).
func jobOnceInAnyZone(s *scene) {
	zone, err := time.LoadLocation(dueZone)
	if err != nil {
		s.t.Fatal(err)
	}
	minute := func(t time.Time) string { return t.In(zone).Format("2006-01-02 15:04") }
	run := s.dueTimeOfClient
	if s.isScript() {
		run = s.dueTimeOfScript
	}

	before := time.Now()
	s.rivalSucceedsFor(s.lock, minute(before.AddDate(0, 0, -1)))
	due := run(s.lock, dueHold)
	if first, last := minute(before), minute(time.Now()); len(due) != len(first) || due < first || due > last {
		s.t.Fatalf("the run is due at %q, want a minute from %s to %s", due, first, last)
	}
	if due := run(s.lock+"-frequent", dueHold-time.Second); due != "" {
		s.t.Fatalf("a run with a hold below %v is due at %q, want no due time", dueHold, due)
	}

	for i := range 15 { // each minute in which the client could start
		s.rivalSucceedsFor(s.other, minute(before.Add(time.Duration(i)*time.Minute)))
	}
	if s.isScript() {
		cmd := s.jobScriptInZone(s.other, dueHold, "echo", "ran")
		if output, err := cmd.CombinedOutput(); len(output) > 0 || cmd.ProcessState.ExitCode() != 75 {
			s.t.Fatalf("the script prints %q and ends with %v, want a silent status 75", output, err)
		}
		return
	}
	err = s.requireNoGrant(s.startClient(longTTL, "TZ="+dueZone).Begin(adapter.Job(dueHold, s.other)))
	if e, _ := errors.AsType[*adapter.Error](err); e == nil || *e != (adapter.Error{Outcome: adapter.Skipped}) {
		s.t.Fatalf("the job ends with %v, want it to be skipped silently", err)
	}
}

// A due time in the caller's metadata wins over the local time, and the other keys stay in either case.
func jobKeepsOwnDueTime(s *scene) {
	c := s.startClient(longTTL)
	for lock, metadata := range map[string]map[string]string{s.lock: {"a": "b"}, s.other: {"a": "b", dueKey: "mon"}} {
		command := adapter.Job(dueHold, lock)
		command.Metadata = metadata
		run := s.startJob(c, command)
		got := s.state(lock).Holders[0].Metadata
		if own := metadata[dueKey]; got["a"] != "b" || got[dueKey] == "" || own != "" && got[dueKey] != own {
			s.t.Fatalf("a job with the metadata %v holds its lock with %v", metadata, got)
		}
		s.release(run.Call, lock)
	}
}

// rivalSucceedsFor records a successful run whose hold is over.
func (s *scene) rivalSucceedsFor(lock, due string) {
	s.t.Helper()
	var grant api.Grant
	// With a wait, the acquire is granted even if that run has been made.
	body := map[string]any{"owner": "rival", "ttl": "10m", "wait": "1s", "metadata": map[string]string{dueKey: due}}
	s.cluster.do(s.t, post(s.path(lock)+"/acquire", body), &grant)
	s.cluster.do(s.t, post(s.path(lock)+"/release", map[string]any{"lease": grant.Lease, "exit_status": 0}), new(any))
}

// dueTimeOfClient runs a job in dueZone, and returns the due time with which it has held its lock.
func (s *scene) dueTimeOfClient(lock string, hold time.Duration) (due string) {
	s.t.Helper()
	c := s.startClient(longTTL, "TZ="+dueZone)
	defer c.Stop()
	run := s.startJob(c, adapter.Job(hold, lock))
	due = s.state(lock).Holders[0].Metadata[dueKey]
	s.release(run.Call, lock)
	return due
}

// dueTimeOfScript is dueTimeOfClient for run-job. The job says that it runs, and exits with its input.
func (s *scene) dueTimeOfScript(lock string, hold time.Duration) (due string) {
	s.t.Helper()
	cmd := s.jobScriptInZone(lock, hold, "sh", "-c", "echo; cat")
	cmd.Stderr = s.log.Writer()
	stdin, inErr := cmd.StdinPipe()
	stdout, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
		s.t.Fatal(err)
	}
	if _, err := stdout.Read(make([]byte, 1)); err != nil {
		s.t.Fatalf("the script has not run its job: %v", cmd.Wait())
	}
	due = s.state(lock).Holders[0].Metadata[dueKey]
	if err := errors.Join(stdin.Close(), cmd.Wait()); err != nil {
		s.t.Fatal(err)
	}
	return due
}

func (s *scene) jobScriptInZone(lock string, hold time.Duration, job ...string) *exec.Cmd {
	flags := []string{"--hold", fmt.Sprintf("%.0fs", hold.Seconds()), "--max-time", "10m", "--overdue-after", "never"}
	cmd := exec.CommandContext(s.ctx, s.commandLine[0], slices.Concat(flags, []string{lock}, job)...)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "TZ=" + dueZone, "LOCKD_ADDR=" + strings.Join(s.proxy.addrs, ",")}
	return cmd
}
