package clientcmd

import (
	"context"
	"fmt"
	"slices"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/internal/scheduled"
)

const (
	// The locks of a job are read up to maxLockReads times, while a multi-lock is being decided.
	maxLockReads  = 20
	lockReadPause = 100 * time.Millisecond
)

// explainForOlderNode is explainRefusal for a node before v0.8.0, which sends no verdict. New rules belong in package
// jobverdict alone.
func (o *runOptions) explainForOlderNode(
	ctx context.Context, c *client.Client, names []string, refusal *client.Error, err error,
) error {
	ctx, cancel := context.WithTimeout(ctx, scheduled.ReadTimeout)
	defer cancel()
	locks := refusedLocks(refusal, names)
	var doubt error
	if o.isQuiet && o.hold > 0 && !slices.ContainsFunc(refusal.Holders, scheduled.IsRetirement) { // too brief to read
		locks, doubt = checkAllTaken(ctx, c, names, locks)
	}
	finding := o.worstFinding(ctx, c, locks)
	if doubt != nil && !finding.Verdict.IsFailure() {
		text := fmt.Sprintf("%s: %v; the job may be running on no host, because %v",
			fullName(refusedName(refusal, names)), refusal, doubt)
		return explainedRefusal{refusal: refusal, text: text, hidesFailure: true}
	}
	if finding.Verdict == scheduled.Busy {
		return err
	}
	text := finding.Describe(formatHeld)
	if finding.Verdict == scheduled.NoRun && o.hold == 0 {
		text = finding.DescribeHolder()
	}
	return explainedRefusal{refusal: refusal, text: text, hidesFailure: !finding.Verdict.IsHarmless()}
}

// refusedName returns the lock that the refusal's own fields describe.
func refusedName(refusal *client.Error, names []string) api.LockName {
	if len(refusal.BlockedBy) > 0 {
		return refusal.BlockedBy[0].LockName
	}
	name, _ := client.ParseName(names[0]) // it was checked
	return name
}

// refusedLocks returns the locks as far as a refusal shows them.
func refusedLocks(refusal *client.Error, names []string) []api.LockState {
	locks := []api.LockState{{
		LockName: refusedName(refusal, names),
		Holders:  refusal.Holders, Reserved: refusal.Reserved, ClosedForMillis: refusal.ClosedForMillis,
	}}
	for _, other := range refusal.BlockedBy {
		if other.LockName != locks[0].LockName {
			locks = append(locks, api.LockState{LockName: other.LockName, Holders: other.Holders})
		}
	}
	return locks
}

// checkAllTaken returns the best view of a job's locks, and an error unless each is held, reserved or closed. Another
// run of the job would have them all. If one is free, something else is in the way, and refuses every host alike.
func checkAllTaken(
	ctx context.Context, c *client.Client, names []string, refused []api.LockState,
) ([]api.LockState, error) {
	if len(names) == 1 && !isFreeLock(refused[0]) {
		return refused, nil
	}
	locks, err := readSettledLocks(ctx, c, names) // a refusal may leave out the locks of other groups
	if err != nil {
		return refused, err
	}
	if i := slices.IndexFunc(locks, isFreeLock); i >= 0 {
		return locks, fmt.Errorf("no run has %s", fullName(locks[i].LockName))
	}
	return locks, nil
}

func isFreeLock(l api.LockState) bool {
	return len(l.Holders) == 0 && !l.Reserved && l.ClosedForMillis <= 0
}

// readSettledLocks reads locks that other hosts may be acquiring at this moment. A reservation can belong to a host
// that is about to be refused too, so it is given time to be decided. A free lock is read twice, because another host
// may have got all locks between the read of one and that of the next.
func readSettledLocks(ctx context.Context, c *client.Client, names []string) ([]api.LockState, error) {
	wasDecided := false
	for reads := 1; ; reads++ {
		locks, err := readNamedLocks(ctx, c, names)
		if err != nil {
			return nil, err
		}
		isDecided := !slices.ContainsFunc(locks, func(l api.LockState) bool { return l.Reserved })
		isSettled := isDecided && (wasDecided || !slices.ContainsFunc(locks, isFreeLock))
		if isSettled || reads == maxLockReads {
			return locks, nil
		}
		wasDecided = isDecided
		select {
		case <-ctx.Done():
			return locks, nil
		case <-time.After(lockReadPause):
		}
	}
}

func readNamedLocks(ctx context.Context, c *client.Client, names []string) ([]api.LockState, error) {
	locks := make([]api.LockState, len(names))
	for i, text := range names {
		name, _ := client.ParseName(text) // it was checked
		if err := c.Do(ctx, client.Request{Lock: name}, &locks[i]); err != nil {
			return nil, fmt.Errorf("%s cannot be read: %w", fullName(name), err)
		}
	}
	return locks, nil
}

// worstFinding judges each lock, and returns the first of the most serious findings.
func (o *runOptions) worstFinding(ctx context.Context, c *client.Client, locks []api.LockState) scheduled.Finding {
	readHolds := func(ctx context.Context, name api.LockName) ([]api.Hold, error) {
		var history api.LockHistory
		err := c.Do(ctx, client.Request{Lock: name, Path: "/history"}, &history)
		if lacksRoute(err) {
			return nil, nil
		}
		return history.Holds, err
	}
	var worst scheduled.Finding
	for _, l := range locks {
		if isFreeLock(l) {
			continue // that matters only for a scheduled job: see checkAllTaken
		}
		lock := scheduled.Lock{
			Name: l.LockName, Holders: l.Holders, Reserved: l.Reserved, ClosedForMillis: l.ClosedForMillis,
			WantsPermit: o.mode() == client.ModePermit,
		}
		if finding := scheduled.Judge(ctx, lock, readHolds); finding.Verdict > worst.Verdict {
			worst = finding
		}
	}
	return worst
}
