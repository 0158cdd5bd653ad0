package clientcmd

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"lockd/client"
	"lockd/cmd/lockd/clientcmd/connect"
)

// acquireOrShare takes shared locks of which outer runs hold some, but no single lease holds all.
//
// The run gets a grant of its own if it can without waiting. It must not queue for a lock of an outer run, because a
// writer ahead of it would wait for that run, and that run for this one. So after a refusal, it borrows what it can and
// acquires only the rest.
func (o *runOptions) acquireOrShare(
	ctx context.Context, c *client.Client, inherited []*inheritedLock, names []string, report func(string),
) (*heldLocks, error) {
	inherited = slices.DeleteFunc(inherited, func(l *inheritedLock) bool {
		return o.checkBorrowable(l) != nil || !l.from.canLend()
	})
	if len(inherited) == 0 {
		return o.acquireLocks(ctx, c, names, report)
	}
	l, err := o.tryBeforeWait(ctx, c, names, report)
	if err == nil {
		return o.adoptGrant(ctx, l, names)
	}
	if !errors.Is(err, client.ErrHeld) {
		return nil, err
	}
	borrowed, err := o.borrow(inherited)
	if err != nil {
		return nil, err
	}
	rest := slices.DeleteFunc(fullNames(names), func(name string) bool { return slices.Contains(borrowed.names, name) })
	if len(rest) == 0 {
		return borrowed, nil
	}
	own, err := o.acquireLocks(ctx, c, rest, report)
	if err != nil {
		return nil, errors.Join(err, borrowed.release(ctx, outcome{}))
	}
	return combineLocks(fullNames(names), own, borrowed), nil
}

// tryBeforeWait waits for no holder, but for a cluster that is down as long as the run would. The time that it takes
// counts towards --wait.
func (o *lockOptions) tryBeforeWait(ctx context.Context, c *client.Client, names []string, report func(string)) (
	*client.Lock, error,
) {
	try := *o
	if !o.noWait {
		try.noWait, try.maxOutage = true, cmp.Or(c.MaxWait, connect.EndlessWait)
	}
	began := time.Now()
	l, err := try.lock(ctx, c, names, report)
	if err != nil && c.MaxWait > 0 {
		c.MaxWait = max(c.MaxWait-time.Since(began), time.Millisecond) // 0 would be no limit
	}
	return l, err
}

// combineLocks returns a run's own and borrowed shared locks in the order of names, with the lease of its own.
func combineLocks(names []string, own, borrowed *heldLocks) *heldLocks {
	held := &heldLocks{
		names: names, lease: own.lease, borrowed: borrowed.names, underOtherLeases: borrowed.names,
		remaining: own.remaining, borrowedRemaining: borrowed.borrowedRemaining,
	}
	allNames, allTokens := slices.Concat(own.names, borrowed.names), slices.Concat(own.tokens, borrowed.tokens)
	for _, name := range names {
		held.tokens = append(held.tokens, allTokens[slices.Index(allNames, name)])
	}
	held.whyEnding = func() string {
		if borrowed.borrowedRemaining() <= 0 {
			return borrowed.whyEnding()
		}
		return own.whyEnding()
	}
	held.release = func(ctx context.Context, ended outcome) error {
		return errors.Join(own.release(ctx, ended), borrowed.release(ctx, ended))
	}
	return held
}

// fullNames adds the namespace to names that were checked.
func fullNames(names []string) []string {
	full := make([]string, len(names))
	for i, text := range names {
		name, _ := client.ParseName(text)
		full[i] = fullName(name)
	}
	return full
}
