package clientcmd

import (
	"cmp"
	"context"
	"time"

	"lockd/client"
)

// heldLocks are the locks under which the command runs.
type heldLocks struct {
	names      []string // with --any, only the granted one
	lease      string
	tokens     []uint64
	slots      []int
	resources  []string
	isBorrowed bool // from an outer lockd run
	remaining  func() time.Duration
	whyEnding  func() string // explains an expiry
	// release stops waiting for the cluster when its context is cancelled. Borrowed locks ignore the outcome, which the
	// outer run reports.
	release func(context.Context, outcome) error
}

// takeLocks borrows the locks from an outer run, or acquires them.
func (o *runOptions) takeLocks(
	ctx context.Context, c *client.Client, runs []outerRun, names []string, report func(string),
) (*heldLocks, error) {
	if err := o.logIn(ctx, c); err != nil { // borrowing needs the login too
		return nil, err
	}
	if o.anyOne {
		return o.takeAny(ctx, c, runs, names, report)
	}
	if held, err := o.borrowLocks(ctx, c, runs, names); held != nil || err != nil {
		return held, err
	}
	return o.acquireLocks(ctx, c, names, report)
}

func (o *runOptions) acquireLocks(ctx context.Context, c *client.Client, names []string, report func(string)) (
	*heldLocks, error,
) {
	l, err := o.lock(ctx, c, names, report)
	if err != nil {
		return nil, err
	}
	names = o.grantedNames(l, names)
	release := func(ctx context.Context, ended outcome) error {
		return l.UnlockWith(ctx, client.UnlockOptions{
			ExitStatus: &ended.Status, Reason: ended.Reason, EndHold: o.retryable && ended.IsOwnFailure,
			MaxOutage: o.maxOutage,
		})
	}
	if err := o.awaitRoomForGrace(l); err != nil {
		return nil, cmp.Or(release(ctx, notStarted(exitRunFailed)), err)
	}
	cause := new(lossCause)
	remaining := func() time.Duration { return o.remaining(l, cause) }
	return &heldLocks{
		names: names, lease: l.Lease(), tokens: l.Tokens(), slots: l.Slots(),
		resources: l.Resources(), remaining: remaining, whyEnding: cause.String, release: release,
	}, nil
}

// awaitRoomForGrace waits for the first renewal of a grant that has arrived with little more than the grace period
// left. The command would otherwise be terminated right after its start.
func (o *runOptions) awaitRoomForGrace(l *client.Lock) error {
	const interval = 10 * time.Millisecond
	left := l.Remaining()
	if left > o.grace+o.ttl/6 {
		return nil
	}
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for {
		select {
		case <-l.Context().Done(): // also if the wait for the lock is cancelled
			return context.Cause(l.Context())
		case <-ticker.C:
		}
		before := left
		if left = l.Remaining(); left > before {
			return nil
		}
	}
}

// closedForTimeout bounds the time for which a command without a lock runs on because no node answers.
const closedForTimeout = time.Second

// remaining returns for how long the command may run on. If the lock was taken away, and others
// cannot have it yet, the command has the grace period to end.
func (o *runOptions) remaining(l *client.Lock, cause *lossCause) time.Duration {
	remaining := l.Remaining()
	cause.observe(time.Now(), remaining)
	if remaining > 0 {
		return remaining
	}
	ctx, cancel := context.WithTimeout(context.Background(), closedForTimeout)
	defer cancel()
	return min(l.ClosedFor(ctx), o.grace)
}
