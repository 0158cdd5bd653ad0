package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"

	"lockd/test/internal/adapter"
)

// script is the command under the lock. It believes that it holds the lock until it gets SIGTERM, and writes its own
// events. Its arguments are the ID of the call, its exit status, and its exit status after SIGTERM. Resources must need
// no escaping in JSON.
const script = `
id=$1 stopped=$3
emit() { echo "{\"id\":$id,$1}"; }
trap 'emit "\"event\":\"lost\""; exit "$stopped"' TERM
resources=${LOCKD_RESOURCE:+\"$(echo "$LOCKD_RESOURCE" | sed 's/,/","/g')\"}
emit "\"event\":\"granted\",\"tokens\":[$LOCKD_FENCING_TOKEN],\"slots\":[$LOCKD_SLOT],\"resources\":[$resources]"
while read -r _; do emit '"event":"checked","held":true'; done
exit "$2"
`

// runBackend starts lockd run for each acquire or job. SIGTERM cancels it, and closing sends it to every run.
type runBackend struct{ *commandBackend }

func (b runBackend) acquire(ctx context.Context, command adapter.Command, ops <-chan adapter.Op) adapter.Event {
	status, statusAfterStop := 0, 1
	if command.ExitStatus != nil {
		status, statusAfterStop = *command.ExitStatus, *command.ExitStatus
	}
	args := append(b.arguments("run", command), scriptArguments(command.ID, status, statusAfterStop)...)
	exit, err := b.run(ctx, args, ops)
	switch {
	case err != nil:
		return failure(err)
	case exit.status == status:
		return adapter.Event{Outcome: adapter.OK}
	case exit.status == exitHeld && strings.Contains(exit.stderr, "superseded"): // it has the status of a refusal
		return exit.event(adapter.Superseded)
	case exit.status == exitHeld:
		return exit.event(adapter.Refused)
	case exit.status == exitLost:
		emit(adapter.Event{ID: command.ID, Type: adapter.EventLost}) // the script cannot report SIGKILL
		return exit.event(adapter.Lost)
	}
	return exit.event(adapter.Failed)
}

func (b runBackend) job(ctx context.Context, command adapter.Command, ops <-chan adapter.Op) adapter.Event {
	const exitRaised = 3
	status := exitRaised
	if command.Ending == adapter.Returns {
		status = 0
	}
	args := slices.Concat(b.arguments("run", command), []string{"-q"}, scriptArguments(command.ID, status, status))
	exit, err := b.run(ctx, append(args, command.ErrorText), ops) // a command's secrets are in its arguments
	if err != nil {
		return failure(err)
	}
	switch exit.status {
	case 0:
		return adapter.Event{Outcome: adapter.OK}
	case exitHeld:
		return adapter.Event{Outcome: adapter.Skipped, Error: exit.stderr}
	case exitBlocked:
		return exit.event(adapter.Blocked)
	case exitRaised:
		return exit.event(adapter.Raised)
	case exitLost:
		return exit.event(adapter.Lost)
	}
	return exit.event(adapter.Failed)
}

func scriptArguments(id, status, statusAfterStop int) []string {
	return []string{"--", "sh", "-c", script, "sh", fmt.Sprint(id), fmt.Sprint(status), fmt.Sprint(statusAfterStop)}
}

// runExit is how lockd run has exited.
type runExit struct {
	status int // -1 after a signal
	stderr string
}

func (e runExit) event(outcome adapter.Outcome) adapter.Event {
	return adapter.Event{Outcome: outcome, Error: fmt.Sprintf("exit status %d: %s", e.status, e.stderr)}
}

// run runs lockd, and connects the script to the adapter. No exit status is an error.
func (b runBackend) run(ctx context.Context, args []string, ops <-chan adapter.Op) (runExit, error) {
	ctx, end := b.begin(ctx)
	defer end()

	cmd := exec.CommandContext(ctx, b.binary, args...)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	var stderr strings.Builder
	cmd.Stderr = io.MultiWriter(&stderr, os.Stderr)
	stdin, err := cmd.StdinPipe()
	if err != nil {
		return runExit{}, err
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return runExit{}, err
	}
	if err := cmd.Start(); err != nil {
		return runExit{}, err
	}
	go forwardChecks(ctx, ops, stdin)
	eventsErr, waitErr := forwardEvents(stdout), cmd.Wait()
	if eventsErr != nil || cmd.ProcessState == nil {
		return runExit{}, fmt.Errorf("%w: %s", errors.Join(eventsErr, waitErr), &stderr)
	}
	return runExit{cmd.ProcessState.ExitCode(), stderr.String()}, nil
}

// forwardChecks writes a line to the script for each check, and closes its input at the release.
func forwardChecks(ctx context.Context, ops <-chan adapter.Op, stdin io.WriteCloser) {
	for {
		select {
		case <-ctx.Done():
			return
		case op := <-ops:
			// Both fail only if lockd run has exited, and then the event done is the response.
			if op == adapter.OpCheck {
				_, _ = io.WriteString(stdin, "\n")
			} else {
				_ = stdin.Close()
			}
		}
	}
}

func forwardEvents(stdout io.Reader) error {
	lines := bufio.NewScanner(stdout)
	for lines.Scan() {
		var e adapter.Event
		if err := json.Unmarshal(lines.Bytes(), &e); err != nil {
			return fmt.Errorf("output %q: %w", lines.Text(), err)
		}
		emit(e)
	}
	return lines.Err()
}
