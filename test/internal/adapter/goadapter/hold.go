package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"time"

	"lockd/test/internal/adapter"
)

// holdBackend starts lockd hold for each acquire. Closing its input cancels a wait, or releases the locks.
type holdBackend struct{ *commandBackend }

// holdLine is a line of lockd hold --output json.
type holdLine struct {
	Event           string   `json:"event"`
	Tokens          []uint64 `json:"tokens"`
	RemainingMillis int64    `json:"remaining_ms"`
	Slots           []int    `json:"slots"`
	Resources       []string `json:"resources"`
	Reason          string   `json:"reason"`
}

// holdEndings has the outcome and the exit status that belong to each last line.
var holdEndings = map[string]struct {
	outcome adapter.Outcome
	status  int
}{
	"released": {adapter.OK, 0}, "refused": {adapter.Refused, exitHeld}, "superseded": {adapter.Superseded, exitHeld},
	"lost": {adapter.Lost, exitLost}, "failed": {adapter.Failed, exitFailed},
}

func (b holdBackend) acquire(ctx context.Context, command adapter.Command, ops <-chan adapter.Op) adapter.Event {
	ctx, end := b.begin(ctx)
	defer end()

	cmd := exec.Command(b.binary, append(b.arguments("hold", command), "--output", "json")...)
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
	last, err := converse(ctx, command, ops, stdin, stdout)
	_ = stdin.Close() // it may be closed already
	exitErr := cmd.Wait()
	ending, isKnown := holdEndings[last.Event]
	if err != nil || !isKnown || ending.status != cmd.ProcessState.ExitCode() {
		return failure(fmt.Errorf("the last line is %+v: %w: %s", last, errors.Join(err, exitErr), &stderr))
	}
	if ending.outcome == adapter.OK {
		return adapter.Event{Outcome: adapter.OK}
	}
	return adapter.Event{Outcome: ending.outcome, Error: last.Reason}
}

func (holdBackend) job(context.Context, adapter.Command, <-chan adapter.Op) adapter.Event {
	return failure(errors.New("lockd hold runs no jobs"))
}

// converse follows the rule in the help of lockd hold, and returns the last line.
func converse(
	ctx context.Context, command adapter.Command, ops <-chan adapter.Op, stdin io.WriteCloser, stdout io.Reader,
) (holdLine, error) {
	id, lines := command.ID, make(chan holdLine)
	var readErr error
	go func() {
		defer close(lines)
		for decoder := json.NewDecoder(stdout); ; {
			var line holdLine
			if readErr = decoder.Decode(&line); readErr != nil {
				return
			}
			lines <- line
		}
	}()
	var last holdLine
	var askedAt time.Time
	isGranted, cancelled := false, ctx.Done()
	for {
		// Writing and closing fail only if lockd hold has exited, and then the event done is the response.
		select {
		case <-cancelled:
			cancelled = nil
			if isGranted { // as the context of a Go program's lock does
				emit(adapter.Event{ID: id, Type: adapter.EventLost})
			}
			_ = stdin.Close()
		case op := <-ops:
			if op == adapter.OpCheck {
				askedAt = time.Now()
				_, _ = io.WriteString(stdin, "\n")
			} else if command.ExitStatus != nil {
				_, _ = fmt.Fprintln(stdin, "lockd:release", *command.ExitStatus)
			} else {
				_ = stdin.Close()
			}
		case line, isOpen := <-lines:
			if !isOpen && errors.Is(readErr, io.EOF) {
				return last, nil
			} else if !isOpen {
				return last, readErr
			}
			last = line
			switch {
			case line.Event == "lost" && isGranted:
				emit(adapter.Event{ID: id, Type: adapter.EventLost})
				if command.ExitStatus != nil {
					_, _ = fmt.Fprintln(stdin, "lockd:release", *command.ExitStatus)
				}
			case line.Event == "held" && isGranted:
				isHeld := time.Since(askedAt) < time.Duration(line.RemainingMillis)*time.Millisecond
				emit(adapter.Event{ID: id, Type: adapter.EventChecked, Held: isHeld})
			case line.Event == "held":
				isGranted = true
				emit(adapter.Event{
					ID: id, Type: adapter.EventGranted, Tokens: line.Tokens,
					Slots: line.Slots, Resources: line.Resources,
				})
			}
		}
	}
}
