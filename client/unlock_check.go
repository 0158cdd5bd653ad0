package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"lockd/api"
)

// Some releases begin with a keepalive that names their grants, for two reasons.
//
//   - One of several locks may have been taken away since the last renewal. The release would reveal that only after it
//     has recorded a success for the others, or has ended their Hold.
//   - A release that is sent into an outage can wait in a socket or in a leader's log. It is then applied minutes later,
//     and its lock-delay lengthens the Hold by those minutes. A keepalive can wait for the cluster without that harm.

const (
	// lossCheckTimeout bounds the time by which the check delays a release without MaxOutage. It outlasts an election.
	lossCheckTimeout = 5 * time.Second
	// statusLost replaces a success. It is the status of lockd run after a loss.
	statusLost = 124
	reasonLost = "a lock was lost"
)

var (
	errEndedAfterWork  = errors.New("the hold ended while no node was reachable, so the history may lack its status")
	errSuccessUnproven = errors.New("no node has confirmed that all locks were still held, so no success is recorded")
)

// mayBePartlyLost reports whether a release could succeed for some grant although a lock is lost.
func (l *Lock) mayBePartlyLost() bool { return len(l.names) > 1 || l.lostErr != nil }

// checkAndRelease releases the locks after a check. Each step gets its usual time, and both together o.MaxOutage unless
// patience is cancelled.
func (l *Lock) checkAndRelease(patience context.Context, timeout time.Duration, o UnlockOptions, r releaseOptions) error {
	c := l.client
	warning := time.AfterFunc(unlockTimeout, func() {
		if o.MaxOutage > unlockTimeout && patience.Err() == nil {
			c.warn(fmt.Sprintf("still trying to release %s, for up to %v", describeNames(l.names), o.MaxOutage))
		}
	})
	defer warning.Stop()

	checkErr := l.lostErr
	if checkErr == nil {
		ctx, cancel := l.patientContext(patience, min(lossCheckTimeout, timeout/2), o.MaxOutage-timeout)
		checkErr = l.checkGrants(ctx)
		cancel()
	}
	// Until the deadline, a lease cannot have expired (S3). Later, it may have done so after the work.
	isLost := l.lostErr != nil || codeOf(checkErr) == api.NotHolder || errors.Is(checkErr, ErrLost) && c.clock() < l.validUntil
	isProven := checkErr == nil || !isLost && !l.mayBePartlyLost() // the release of one grant is its own check
	isDowngraded := !isProven && r.report.isSuccess()
	if isDowngraded && isLost {
		r.report = newReport(statusLost, reasonLost)
	} else if isDowngraded {
		r.report = newReport(statusLost, "ended well, but a lock may have been lost")
	}
	if isProven && o.EndHold {
		r.lockDelay = 0
	}

	sentAt := c.clock()
	ctx, cancel := l.patientContext(patience, timeout, r.beganAt+o.MaxOutage-sentAt)
	defer cancel()
	err := l.release(ctx, r)
	// After a long retry, the cluster may have forgotten the key of an attempt that succeeded.
	mayHaveEndedSince := c.clock() >= l.validUntil || c.clock()-sentAt >= maxUnconfirmed
	switch {
	case isLost:
		return checkErr
	case errors.Is(err, ErrLost) && mayHaveEndedSince:
		return errEndedAfterWork
	case err == nil && isDowngraded:
		return errSuccessUnproven
	}
	return err
}

// checkGrants returns nil if the lease still has all its grants, and so has never lost one.
func (l *Lock) checkGrants(ctx context.Context) error {
	check := api.MultilockKeepaliveRequest{Lease: l.lease}
	for i, name := range l.names {
		check.Locks = append(check.Locks, api.LockToken{LockName: name, Token: l.tokens[i]})
	}
	r := &Request{Method: http.MethodPost, Path: "/v1/multilock/keepalive", Body: check, namespace: l.names[0].Namespace}
	r.isForHolder = true
	return l.client.sendUntilAnswered(ctx, r, nil)
}

// patientContext returns a context that lasts for the least time, and then up to the longest until patience is cancelled.
func (l *Lock) patientContext(patience context.Context, least, longest time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(l.ctx), max(least, longest))
	overtime := time.AfterFunc(least, func() {
		select {
		case <-patience.Done():
			cancel()
		case <-ctx.Done():
		}
	})
	return ctx, func() {
		overtime.Stop()
		cancel()
	}
}
