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
	"strings"
	"syscall"

	"lockd/test/internal/adapter"
)

// job is the command under the lock. It believes that it holds the lock until it gets SIGTERM, and writes its own
// events. Its arguments are the ID of the call and its exit status. Resources must need no escaping in JSON.
const job = `
id=$1
emit() { echo "{\"id\":$id,$1}"; }
trap 'emit "\"event\":\"lost\""; exit 1' TERM
resources=${LOCKD_RESOURCE:+\"$(echo "$LOCKD_RESOURCE" | sed 's/,/","/g')\"}
emit "\"event\":\"granted\",\"tokens\":[$LOCKD_FENCING_TOKEN],\"slots\":[$LOCKD_SLOT],\"resources\":[$resources]"
while read -r _; do emit '"event":"checked","held":true'; done
exit "$2"
`

// runBackend starts lockd run for each acquire. SIGTERM cancels a wait, and closing sends it to every run.
type runBackend struct{ *commandBackend }

func (b runBackend) acquire(ctx context.Context, command adapter.Command, ops <-chan adapter.Op) adapter.Event {
	ctx, end := b.begin(ctx)
	defer end()

	status := 0
	if command.ExitStatus != nil {
		status = *command.ExitStatus
	}
	args := append(b.arguments("run", command), "--", "sh", "-c", job, "sh", fmt.Sprint(command.ID), fmt.Sprint(status))
	cmd := exec.CommandContext(ctx, b.binary, args...)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	var stderr strings.Builder
	cmd.Stderr = io.MultiWriter(&stderr, os.Stderr)
	stdin, err := cmd.StdinPipe()
	if err != nil {
		return failure(err)
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return failure(err)
	}
	if err := cmd.Start(); err != nil {
		return failure(err)
	}
	go forwardChecks(ctx, ops, stdin)
	eventsErr, exitErr := forwardEvents(stdout), cmd.Wait()
	if status != 0 && cmd.ProcessState.ExitCode() == status {
		exitErr = nil
	}
	if err := errors.Join(eventsErr, exitErr); err != nil {
		result := failure(fmt.Errorf("%w: %s", err, &stderr))
		switch cmd.ProcessState.ExitCode() {
		case exitHeld:
			result.Outcome = adapter.Refused
			if strings.Contains(stderr.String(), "superseded") { // both have the same status
				result.Outcome = adapter.Superseded
			}
		case exitLost:
			result.Outcome = adapter.Lost
			emit(adapter.Event{ID: command.ID, Type: adapter.EventLost}) // the job cannot report SIGKILL
		}
		return result
	}
	return adapter.Event{Outcome: adapter.OK}
}

// forwardChecks writes a line to the job for each check, and closes its input at the release.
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
