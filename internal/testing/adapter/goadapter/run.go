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
	"sync"
	"syscall"

	"lockd/api"
	"lockd/internal/testing/adapter"
)

// job is the command under the lock. It believes that it holds the lock until it gets SIGTERM, and writes its own
// events. Its argument is the ID of the call. Resources must need no escaping in JSON.
const job = `
id=$1
emit() { echo "{\"id\":$id,$1}"; }
trap 'emit "\"event\":\"lost\""; exit 1' TERM
resources=${LOCKD_RESOURCE:+\"$(echo "$LOCKD_RESOURCE" | sed 's/,/","/g')\"}
emit "\"event\":\"granted\",\"tokens\":[$LOCKD_FENCING_TOKEN],\"slots\":[$LOCKD_SLOT],\"resources\":[$resources]"
while read -r _; do emit '"event":"checked","held":true'; done
`

// The exit statuses of lockd run.
const (
	exitHeld = 75
	exitLost = 124
)

// runBackend starts lockd run for each acquire. SIGTERM cancels a wait, and closing sends it to every run.
type runBackend struct {
	binary string
	flags  []string

	closed      context.Context
	signalClose context.CancelFunc
	running     sync.WaitGroup
}

func newRunBackend(binary string, flags []string) *runBackend {
	b := &runBackend{binary: binary, flags: flags}
	b.closed, b.signalClose = context.WithCancel(context.Background())
	return b
}

func (b *runBackend) acquire(ctx context.Context, command adapter.Command, ops <-chan adapter.Op) adapter.Event {
	b.running.Add(1)
	defer b.running.Done()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(b.closed, cancel)()

	cmd := exec.CommandContext(ctx, b.binary, b.arguments(command)...)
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
	if err := errors.Join(forwardEvents(stdout), cmd.Wait()); err != nil {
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

func (b *runBackend) arguments(command adapter.Command) []string {
	var terms []string
	if command.WaitMillis != nil {
		terms = append(terms, "--wait", fmt.Sprint(*command.WaitMillis, "ms"))
	}
	if command.Any {
		terms = append(terms, "--any")
	}
	if command.Limit > 0 {
		terms = append(terms, "--limit", fmt.Sprint(command.Limit))
	}
	if command.Pool != nil {
		terms = append(terms, "--pool", strings.Join(command.Pool, ","))
	}
	if command.Permits > 0 {
		terms = append(terms, "--permits", fmt.Sprint(command.Permits))
	}
	if command.Supersede {
		terms = append(terms, "--latest")
	}
	if command.Owner != "" {
		terms = append(terms, "--owner", command.Owner)
	}
	if command.TTLMillis > 0 {
		terms = append(terms, "--ttl", fmt.Sprint(command.TTLMillis, "ms"))
	}
	if command.HoldMillis > 0 {
		terms = append(terms, "--hold", fmt.Sprint(command.HoldMillis, "ms"))
	}
	for key, value := range command.Metadata {
		terms = append(terms, "--meta", key+"="+value)
	}
	script := []string{"--", "sh", "-c", job, "sh", fmt.Sprint(command.ID)}
	return slices.Concat([]string{"run"}, b.flags, terms, command.Locks, script)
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

func (b *runBackend) state(lock string) adapter.Event {
	cmd := exec.Command(b.binary, "status", "--output", "json", lock)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	output, err := cmd.Output()
	if err != nil {
		return failure(fmt.Errorf("%w: %s", err, &stderr))
	}
	var state api.LockState
	if err := json.Unmarshal(output, &state); err != nil {
		return failure(err)
	}
	return holdersOf(state)
}

var errOnlyForLibraries = errors.New("the adapter of lockd run has no such operation")

func (b *runBackend) lead(adapter.Command) adapter.Event  { return failure(errOnlyForLibraries) }
func (b *runBackend) watch(adapter.Command) adapter.Event { return failure(errOnlyForLibraries) }

func (b *runBackend) close() adapter.Event {
	b.signalClose()
	b.running.Wait()
	return adapter.Event{Outcome: adapter.OK}
}
