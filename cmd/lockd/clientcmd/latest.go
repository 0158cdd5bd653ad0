package clientcmd

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"lockd/api"
	"lockd/client"
)

// lockLatest takes one lock with --latest. It does not begin with a try: the wait would then have a second key, which
// counts as the newest request, and cancels a job that has arrived in between.
func (o *lockOptions) lockLatest(
	ctx context.Context, c *client.Client, name string, report func(string),
) (*client.Lock, error) {
	var reporter sync.WaitGroup
	defer reporter.Wait()
	reporting, stop := context.WithCancel(ctx)
	defer stop()
	reporter.Go(func() {
		if reason := awaitQueue(reporting, c, name); reporting.Err() == nil {
			report(fmt.Sprintf("waiting for %s: %v", name, reason))
		}
	})
	wants := []client.Want{o.want(name)}
	l, err := lockWithOptionalSlots(ctx, c.Lock, wants)
	if refusal, ok := errors.AsType[*client.Error](err); ok && refusal.Code == api.ModeConflict && o.limit > 0 {
		wants[0].Resize = true // as in lock
		return lockWithOptionalSlots(ctx, c.Lock, wants)
	}
	return l, err
}

// awaitQueue waits until a lock has a queue, and returns the refusal that a try would get, or why it cannot tell.
func awaitQueue(ctx context.Context, c *client.Client, name string) error {
	const delay = 50 * time.Millisecond // in which a free lock is usually granted
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(delay):
	}
	for state, err := range c.Watch(ctx, name) {
		if err != nil {
			return err
		}
		if state.QueueLength > 0 {
			return &client.Error{Problem: api.Problem{
				Code: api.LockHeld, Holders: state.Holders, HoldersCount: state.HoldersCount,
				ClosedForMillis: state.ClosedForMillis,
			}}
		}
	}
	return ctx.Err()
}
