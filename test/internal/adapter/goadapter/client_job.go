package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"lockd/client"
	"lockd/test/internal/adapter"
)

// jobError is the error or panic of a job's function.
type jobError string

func (e jobError) Error() string { return string(e) }

func (b *clientBackend) job(ctx context.Context, command adapter.Command, ops <-chan adapter.Op) (done adapter.Event) {
	own := jobError(command.ErrorText)
	defer func() {
		if value := recover(); value == own {
			done = adapter.Event{Outcome: adapter.Raised, Error: own.Error()}
		} else if value != nil {
			panic(value)
		}
	}()
	o := client.JobOptions{
		Owner: command.Owner, Metadata: command.Metadata, Retryable: command.IsRetryable,
		Hold:      time.Duration(command.HoldMillis) * time.Millisecond,
		TTL:       time.Duration(command.TTLMillis) * time.Millisecond,
		MaxOutage: time.Duration(command.MaxOutageMillis) * time.Millisecond,

		OverdueAfter: time.Duration(command.OverdueAfterMillis) * time.Millisecond,
	}
	wasCalled := false
	ctx = b.contextOf(ctx, command)
	ran, err := b.clientOf(command).RunJob(ctx, o, command.Locks[0], func(ctx context.Context, token uint64) error {
		wasCalled = true
		b.enterBlock(ctx, command)
		emit(adapter.Event{ID: command.ID, Type: adapter.EventGranted, Tokens: []uint64{token}})
		work(ctx, command.ID, ops)
		return b.endJob(ctx, command)
	})
	switch {
	case ran != wasCalled:
		panic(fmt.Sprintf("RunJob returns %v, %v, but wasCalled is %v", ran, err, wasCalled))
	case err == nil && !ran:
		return adapter.Event{Outcome: adapter.Skipped}
	case errors.Is(err, own):
		return adapter.Event{Outcome: adapter.Raised, Error: err.Error()}
	}
	return resultOf(err)
}

// work responds to checks until the release, or until ctx is done.
func work(ctx context.Context, id int, ops <-chan adapter.Op) {
	for {
		select {
		case <-ctx.Done():
			emit(adapter.Event{ID: id, Type: adapter.EventLost})
			return
		case op := <-ops:
			if op == adapter.OpRelease {
				return
			}
			emit(adapter.Event{ID: id, Type: adapter.EventChecked, Held: ctx.Err() == nil})
		}
	}
}

func (b *clientBackend) endJob(ctx context.Context, command adapter.Command) error {
	switch command.Ending {
	case adapter.Returns:
		return nil
	case adapter.Raises:
		return jobError(command.ErrorText)
	case adapter.Panics:
		panic(jobError(command.ErrorText))
	case adapter.PassesOnStop:
		return ctx.Err()
	case adapter.PassesOnRefusal:
		_, err := b.clientOf(command).TryLock(ctx, client.Exclusive(command.Locks[1]))
		return err
	}
	panic("Go has no ending " + command.Ending)
}
