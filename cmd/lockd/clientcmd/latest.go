package clientcmd

import (
	"context"
	"sync"
	"time"

	"lockd/api"
	"lockd/client"
)

// reportQueue calls onWait with the reason why a call with --latest waits, unless stop is called first. Such a call
// does not begin with a try: the wait would then have a second key, which counts as the newest request, and cancels a
// job that has arrived in between.
func reportQueue(ctx context.Context, c *client.Client, name string, onWait func(reason error)) (stop func()) {
	var reporter sync.WaitGroup
	ctx, cancel := context.WithCancel(ctx)
	reporter.Go(func() {
		if reason := awaitQueue(ctx, c, name); ctx.Err() == nil {
			onWait(reason)
		}
	})
	return func() {
		cancel()
		reporter.Wait()
	}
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
