package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"sync"

	"lockd/api"
	"lockd/test/internal/adapter"
)

// The exit statuses of lockd run and lockd hold.
const (
	exitBlocked = 1 // with --quiet
	exitHeld    = 75
	exitLost    = 124
	exitFailed  = 125
)

// commandBackend is what the backends of lockd run and lockd hold share.
type commandBackend struct {
	binary string
	flags  []string

	closed      context.Context
	signalClose context.CancelFunc
	running     sync.WaitGroup
}

func newCommandBackend(binary string, flags []string) *commandBackend {
	b := &commandBackend{binary: binary, flags: flags}
	b.closed, b.signalClose = context.WithCancel(context.Background())
	return b
}

// begin returns the context of an acquire. close cancels it, and waits for the call of end.
func (b *commandBackend) begin(ctx context.Context) (_ context.Context, end func()) {
	b.running.Add(1)
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(b.closed, cancel)
	return ctx, func() {
		stop()
		cancel()
		b.running.Done()
	}
}

func (b *commandBackend) arguments(name string, command adapter.Command) []string {
	var terms []string
	if command.WaitMillis != nil {
		terms = append(terms, "--wait", fmt.Sprint(*command.WaitMillis, "ms"))
	}
	if command.IsShared {
		terms = append(terms, "--shared")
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
	if command.IsRetryable {
		terms = append(terms, "--retryable")
	}
	if command.Owner != "" {
		terms = append(terms, "--owner", command.Owner)
	}
	if command.TTLMillis > 0 {
		terms = append(terms, "--ttl", fmt.Sprint(command.TTLMillis, "ms"))
	}
	if command.HoldMillis > 0 {
		terms = append(terms, "--min-hold", fmt.Sprint(command.HoldMillis, "ms"))
	}
	for key, value := range command.Metadata {
		terms = append(terms, "--meta", key+"="+value)
	}
	return slices.Concat([]string{name}, b.flags, terms, command.Locks)
}

func (b *commandBackend) state(command adapter.Command) adapter.Event {
	cmd := exec.Command(b.binary, "status", "--output", "json", command.Locks[0])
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

var errOnlyForLibraries = errors.New("the adapter of a command has no such operation")

func (b *commandBackend) lead(adapter.Command) adapter.Event  { return failure(errOnlyForLibraries) }
func (b *commandBackend) watch(adapter.Command) adapter.Event { return failure(errOnlyForLibraries) }

func (b *commandBackend) close(adapter.Command) adapter.Event {
	b.signalClose()
	b.running.Wait()
	return adapter.Event{Outcome: adapter.OK}
}
