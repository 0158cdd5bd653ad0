package main

import (
	"context"
	"errors"
	"maps"
	"os"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/test/internal/adapter"
)

// clientBackend uses package client.
type clientBackend struct{ client *client.Client }

func newClientBackend(owner string, ttl time.Duration) *clientBackend {
	c := client.New()
	c.Owner, c.TTL = owner, ttl
	if token := os.Getenv(adapter.TokenVariable); token != "" {
		c.Credentials = client.Credentials{AccessToken: token}
	}
	return &clientBackend{c}
}

func (b *clientBackend) acquire(ctx context.Context, command adapter.Command, ops <-chan adapter.Op) adapter.Event {
	l, err := b.lock(ctx, command)
	if err != nil {
		return resultOf(err)
	}
	emit(adapter.Event{
		ID: command.ID, Type: adapter.EventGranted, Tokens: l.Tokens(), Slots: l.Slots(), Resources: l.Resources(),
	})
	unlock := l.Unlock
	if command.ExitStatus != nil {
		unlock = func() error { return l.UnlockWithStatus(*command.ExitStatus, command.Reason) }
	}
	for {
		select {
		case <-l.Context().Done():
			emit(adapter.Event{ID: command.ID, Type: adapter.EventLost})
			return resultOf(unlock())
		case op := <-ops:
			if op == adapter.OpRelease {
				return resultOf(unlock())
			}
			// A timer cancels the context, and can be late on a loaded machine. Remaining reads the clock.
			isHeld := l.Context().Err() == nil && l.Remaining() > 0
			emit(adapter.Event{ID: command.ID, Type: adapter.EventChecked, Held: isHeld})
		}
	}
}

func (b *clientBackend) lock(ctx context.Context, command adapter.Command) (*client.Lock, error) {
	var wants []client.Want
	for _, name := range command.Locks {
		wants = append(wants, wantOf(command, name))
	}
	if command.Any {
		wants = []client.Want{client.AnyOf(command.Locks...)}
	}
	o := client.Options{
		Owner: command.Owner, Metadata: command.Metadata,
		TTL: time.Duration(command.TTLMillis) * time.Millisecond, Hold: time.Duration(command.HoldMillis) * time.Millisecond,
	}
	if command.WaitMillis != nil {
		if *command.WaitMillis == 0 {
			return b.client.TryLockWith(ctx, o, wants...)
		}
		o.MaxWait = time.Duration(*command.WaitMillis) * time.Millisecond
	}
	return b.client.LockWith(ctx, o, wants...)
}

func wantOf(command adapter.Command, name string) client.Want {
	want := client.Exclusive(name)
	if command.Pool != nil {
		want = client.Pool(name, command.Pool...)
	} else if command.Limit > 0 {
		want = client.Permit(name, command.Limit)
		want.Slots = true
	}
	want.Permits, want.Supersede = command.Permits, command.Supersede
	return want
}

func (b *clientBackend) state(lock string) adapter.Event {
	return b.watchUntil(lock, func(api.LockState) bool { return true })
}

func (b *clientBackend) watch(command adapter.Command) adapter.Event {
	return b.watchUntil(command.Locks[0], func(state api.LockState) bool {
		return state.Held && maps.Equal(state.Holders[0].Metadata, command.Metadata)
	})
}

func (b *clientBackend) watchUntil(lock string, isWanted func(api.LockState) bool) adapter.Event {
	for state, err := range b.client.Watch(context.Background(), lock) {
		if err != nil {
			return failure(err)
		}
		if isWanted(state) {
			return holdersOf(state)
		}
	}
	return failure(errors.New("the watch has ended without an error"))
}

func (b *clientBackend) lead(command adapter.Command) adapter.Event {
	o := client.Options{Metadata: command.Metadata}
	err := b.client.LeadWith(context.Background(), o, command.Locks[0], func(ctx context.Context, _ uint64) error {
		if !command.IsBrief {
			<-ctx.Done()
		}
		return nil
	})
	if errors.Is(err, client.ErrClosed) {
		return resultOf(nil)
	}
	return resultOf(err)
}

func (b *clientBackend) close() adapter.Event { return resultOf(b.client.Close()) }

func resultOf(err error) adapter.Event {
	switch {
	case err == nil:
		return adapter.Event{Outcome: adapter.OK}
	case errors.Is(err, client.ErrSuperseded):
		return adapter.Event{Outcome: adapter.Superseded, Error: err.Error()}
	case errors.Is(err, client.ErrHeld):
		return adapter.Event{Outcome: adapter.Refused, Error: err.Error()}
	case errors.Is(err, client.ErrJobBlocked):
		return adapter.Event{Outcome: adapter.Blocked, Error: err.Error()}
	case errors.Is(err, client.ErrLost):
		return adapter.Event{Outcome: adapter.Lost, Error: err.Error()}
	}
	return failure(err)
}

func holdersOf(state api.LockState) adapter.Event {
	result := adapter.Event{Outcome: adapter.OK}
	for _, holder := range state.Holders {
		result.Tokens = append(result.Tokens, holder.Token)
	}
	return result
}
