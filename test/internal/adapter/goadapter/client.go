package main

import (
	"context"
	"errors"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/test/internal/adapter"
)

// clientBackend uses package client.
type clientBackend struct {
	owner string
	ttl   time.Duration

	mu      sync.Mutex
	clients map[int]*client.Client
	blocks  map[int]context.Context // of the locks of calls with Encloses
}

func newClientBackend(owner string, ttl time.Duration) *clientBackend {
	return &clientBackend{
		owner: owner, ttl: ttl, clients: make(map[int]*client.Client), blocks: make(map[int]context.Context),
	}
}

func (b *clientBackend) clientOf(command adapter.Command) *client.Client {
	b.mu.Lock()
	defer b.mu.Unlock()
	if c, ok := b.clients[command.Client]; ok {
		return c
	}
	c := client.New()
	c.Owner, c.TTL = b.owner, b.ttl
	if token := os.Getenv(adapter.TokenVariable); token != "" {
		c.Credentials.AccessToken = token
	}
	b.clients[command.Client] = c
	return c
}

// enterBlock remembers the context of a call's lock, if later calls need it.
func (b *clientBackend) enterBlock(ctx context.Context, command adapter.Command) {
	if command.Encloses {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.blocks[command.ID] = ctx
	}
}

// contextOf returns the context for a call, which ends with ctx. It has the values of an enclosing lock's context, but
// not its cancellation: the call may outlive that lock, and only the client is to notify it of a loss.
func (b *clientBackend) contextOf(ctx context.Context, command adapter.Command) context.Context {
	if command.Inside == 0 {
		return ctx
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	inner, cancel := context.WithCancel(context.WithoutCancel(b.blocks[command.Inside]))
	context.AfterFunc(ctx, cancel)
	return inner
}

func (b *clientBackend) acquire(ctx context.Context, command adapter.Command, ops <-chan adapter.Op) adapter.Event {
	l, err := b.lock(b.contextOf(ctx, command), command)
	if err != nil {
		return resultOf(err)
	}
	b.enterBlock(l.Context(), command)
	emit(adapter.Event{
		ID: command.ID, Type: adapter.EventGranted, Tokens: l.Tokens(), Slots: l.Slots(), Resources: l.Resources(),
	})
	for {
		select {
		case <-l.Context().Done():
			emit(adapter.Event{ID: command.ID, Type: adapter.EventLost})
			return endBlock(l, command)
		case op := <-ops:
			if op == adapter.OpRelease {
				return endBlock(l, command)
			}
			// A timer cancels the context, and can be late on a loaded machine. Remaining reads the clock.
			isHeld := l.Context().Err() == nil && l.Remaining() > 0
			emit(adapter.Event{ID: command.ID, Type: adapter.EventChecked, Held: isHeld})
		}
	}
}

// endBlock unlocks as a deferred call would, which does not depend on how the work has ended.
func endBlock(l *client.Lock, command adapter.Command) adapter.Event {
	err := l.UnlockWith(context.Background(), client.UnlockOptions{ExitStatus: command.ExitStatus, Reason: command.Reason})
	return resultOf(err)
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
			return b.clientOf(command).TryLockWith(ctx, o, wants...)
		}
		o.MaxWait = time.Duration(*command.WaitMillis) * time.Millisecond
	}
	return b.clientOf(command).LockWith(ctx, o, wants...)
}

func wantOf(command adapter.Command, name string) client.Want {
	want := client.Exclusive(name)
	if command.Pool != nil {
		want = client.Pool(name, command.Pool...)
	} else if command.Limit > 0 {
		want = client.Permit(name, command.Limit)
		want.Slots = true
	} else if command.IsShared {
		want = client.Shared(name)
	}
	if command.Rank > 0 {
		want.Rank = &command.Rank
	}
	want.Permits, want.Supersede = command.Permits, command.Supersede
	return want
}

func (b *clientBackend) state(command adapter.Command) adapter.Event {
	return b.watchUntil(command, func(api.LockState) bool { return true })
}

func (b *clientBackend) watch(command adapter.Command) adapter.Event {
	hasMetadata := func(h api.Holder) bool { return maps.Equal(h.Metadata, command.Metadata) }
	return b.watchUntil(command, func(state api.LockState) bool {
		return slices.ContainsFunc(state.Holders, hasMetadata)
	})
}

func (b *clientBackend) watchUntil(command adapter.Command, isWanted func(api.LockState) bool) adapter.Event {
	for state, err := range b.clientOf(command).Watch(context.Background(), command.Locks[0]) {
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
	ctx := b.contextOf(context.Background(), command)
	o := client.Options{Metadata: command.Metadata}
	err := b.clientOf(command).LeadWith(ctx, o, command.Locks[0], func(ctx context.Context, token uint64) error {
		if command.Encloses {
			b.enterBlock(ctx, command)
			emit(adapter.Event{ID: command.ID, Type: adapter.EventGranted, Tokens: []uint64{token}})
		}
		if !command.IsBrief {
			<-ctx.Done()
			emit(adapter.Event{ID: command.ID, Type: adapter.EventLost})
		}
		return nil
	})
	if errors.Is(err, client.ErrClosed) {
		return resultOf(nil)
	}
	return resultOf(err)
}

func (b *clientBackend) close(command adapter.Command) adapter.Event {
	return resultOf(b.clientOf(command).Close())
}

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
