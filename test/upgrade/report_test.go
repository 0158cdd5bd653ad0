//go:build upgrade

package upgrade

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

// v0.5.0 refuses a release with a report. Today's Go client and commands then release without it, and keep the
// lock-delay.
func TestReportsAtAnOlderNode(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, "--groups", "1")
	c.start(v050.binary(t), c.Nodes...)
	c.awaitFormat(v050.format)
	binary := proc.BuildBinary(t)
	ctx, cancel := context.WithTimeout(t.Context(), 3*patience)
	defer cancel()
	current := client.New(c.Nodes[0].URL)
	defer current.Close()

	shell := func(script string) func([]string, time.Duration) {
		return func(names []string, delay time.Duration) {
			cmd := exec.CommandContext(ctx, "sh", append([]string{"-ec", script, binary}, names...)...)
			cmd.Dir = t.TempDir()
			cmd.Env = slices.DeleteFunc(cmd.Environ(), func(v string) bool { return strings.HasPrefix(v, "LOCKD_") })
			cmd.Env = append(cmd.Env, "LOCKD_ADDR="+c.Nodes[0].URL, "delay="+delay.String())
			runCommand(t, cmd)
		}
	}
	for way, holdAndRelease := range map[string]func(names []string, delay time.Duration){
		"library": func(names []string, delay time.Duration) {
			var wants []client.Want
			for _, name := range names {
				wants = append(wants, client.Exclusive(name))
			}
			l, err := current.LockWith(ctx, client.Options{TTL: 10 * time.Minute, Hold: delay}, wants...)
			if err != nil {
				t.Fatal(err)
			}
			if err := l.UnlockWithStatus(3, "disk full"); err != nil {
				t.Errorf("%v: %v", names, err)
			}
		},
		"run": shell(`"$0" run --ttl 10m --hold $delay "$@" -- true`),
		"release": shell(`LOCKD_LEASE=$("$0" acquire --ttl 10m "$@"); export LOCKD_LEASE
			"$0" release --exit-status 3 --lock-delay $delay`),
		"hold": shell(`mkfifo in out; "$0" hold --ttl 10m --min-hold $delay "$@" <in >out &
			exec 3>in 4<out; read line <&4; echo lockd:release 3 >&3; wait $!`),
	} {
		for _, delay := range []time.Duration{0, time.Hour} {
			namespace := fmt.Sprint(way, "-", delay)
			for _, locks := range [][]string{{"one"}, {"with/slash"}, {"first", "second"}} {
				var names []string
				for _, lock := range locks {
					names = append(names, namespace+"/"+lock)
				}
				holdAndRelease(names, delay)
				for _, lock := range locks {
					var state api.LockState
					read := client.Request{Lock: api.LockName{Namespace: namespace, Lock: lock}}
					if err := current.Do(ctx, read, &state); err != nil {
						t.Fatal(err)
					}
					closedFor := time.Duration(state.ClosedForMillis) * time.Millisecond
					if state.Held || closedFor.Round(time.Hour) != delay {
						t.Errorf("%s/%s is held: %v, and closed for %v", namespace, lock, state.Held, closedFor)
					}
				}
			}
		}
	}
}

// with-lock releases without its report. run-job must not release without its delay, so it fails, and its
// TTL keeps others out.
func TestScriptsAtAnOlderNode(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, "--groups", "1")
	c.start(v050.binary(t), c.Nodes...)
	c.awaitFormat(v050.format)
	current := client.New(c.Nodes[0].URL)
	defer current.Close()
	job := []string{
		filepath.Join(manual.Root(t), "deploy/run-job"),
		"--hold", "1h", "--max-time", "1h", "--overdue-after", "26h", "jobs/nightly", "true",
	}

	for _, tt := range []struct {
		lock    string
		args    []string
		status  int
		message string
		isHeld  bool
	}{
		{"wrapped", []string{filepath.Join(manual.Root(t), "deploy/with-lock"), "jobs/wrapped", "false"}, 1, "", false},
		{"nightly", job, 125, "is not a query parameter", true},
	} {
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		cmd := exec.CommandContext(ctx, "sh", tt.args...)
		cmd.Env = slices.DeleteFunc(cmd.Environ(), func(v string) bool { return strings.HasPrefix(v, "LOCKD_") })
		cmd.Env = append(cmd.Env, "LOCKD_ADDR="+c.Nodes[0].URL)
		output, err := cmd.CombinedOutput()
		hasMessage := strings.Contains(string(output), tt.message) && (len(output) == 0) == (tt.message == "")
		if cmd.ProcessState.ExitCode() != tt.status || !hasMessage {
			t.Errorf("%s: %v with the output %q, want status %d and %q", tt.lock, err, output, tt.status, tt.message)
		}
		var state api.LockState
		read := client.Request{Lock: api.LockName{Namespace: "jobs", Lock: tt.lock}}
		if err := current.Do(ctx, read, &state); err != nil {
			t.Fatal(err)
		}
		if state.Held != tt.isHeld {
			t.Errorf("%s is held: %v, want %v", tt.lock, state.Held, tt.isHeld)
		}
	}
}
