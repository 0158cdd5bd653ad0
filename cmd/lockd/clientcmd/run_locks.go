package clientcmd

import (
	"cmp"
	"context"
	"slices"
	"time"

	"lockd/client"
)

// heldLocks are the locks under which the command runs.
type heldLocks struct {
	names     []string // with --any, only the granted one
	lease     string
	tokens    []uint64
	slots     []int
	resources []string
	borrowed  []string // the full names of those that outer runs lend
	// underOtherLeases has the full names of the borrowed locks that lease does not hold.
	underOtherLeases  []string
	remaining         func() time.Duration // nil if all locks are borrowed
	borrowedRemaining func() time.Duration // nil if none is
	whyEnding         func() string        // explains an expiry
	// release stops waiting for the cluster when its context is cancelled. Borrowed locks ignore the outcome, which the
	// outer run reports.
	release func(context.Context, outcome) error
}

// takeLocks borrows the locks from an outer run, or acquires them.
func (o *runOptions) takeLocks(
	ctx context.Context, c *client.Client, runs []outerRun, names []string, report func(string),
) (*heldLocks, error) {
	if err := o.nodes.LogIn(ctx, c, o.noWait); err != nil { // borrowing needs the login too
		return nil, err
	}
	if o.anyOne {
		return o.takeAny(ctx, c, runs, names, report)
	}
	inherited, err := o.findAllInherited(ctx, c, runs, names)
	if err != nil {
		return nil, err
	}
	if len(inherited) == 0 {
		return o.acquireLocks(ctx, c, names, report)
	}
	held, refusal := o.borrowAll(inherited, len(names))
	if refusal == nil {
		return held, nil
	}
	if blocking := slices.IndexFunc(inherited, o.isBlockedBy); blocking >= 0 {
		return nil, newNotBorrowableError(inherited[blocking], refusal)
	}
	if o.shared {
		return o.acquireOrShare(ctx, c, inherited, names, report)
	}
	return o.acquireLocks(ctx, c, names, report)
}

func (o *runOptions) acquireLocks(ctx context.Context, c *client.Client, names []string, report func(string)) (
	*heldLocks, error,
) {
	l, err := o.lock(ctx, c, names, report)
	if err != nil {
		return nil, o.explainRefusal(ctx, c, err)
	}
	return o.adoptGrant(ctx, l, o.grantedNames(l, names))
}

// adoptGrant returns the locks of a grant once the command can start. If it cannot, they are released.
func (o *runOptions) adoptGrant(ctx context.Context, l *client.Lock, names []string) (*heldLocks, error) {
	release := func(ctx context.Context, ended outcome) error {
		return l.UnlockWith(ctx, client.UnlockOptions{
			ExitStatus: &ended.Status, Reason: ended.Reason, MaxOutage: o.maxOutage,
			EndHold: !o.hasReachedCommand || o.retryable && ended.IsOwnFailure,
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
