package httpapi

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// The keepalive of a lease succeeds even if its locks are gone, and its caller must read the response to find out
// (R24). The keepalive of locks succeeds only if the lease holds them, so its status says everything.
//
// No lock is checked before the renewal. A lock that is held after it can only be lost by force or by a release,
// whereas one that was held before it could have been taken away in between.

// lockCheckDeadline keeps the renewal and the checks within the five seconds that a request may take.
const lockCheckDeadline = 4900 * time.Millisecond

type lockKeepaliveRequest struct {
	Lease *plainText   `json:"lease"`
	Token number       `json:"token"`
	TTL   keepaliveTTL `json:"ttl"`
}

func (s *Server) renewLock(rc *requestContext, r *http.Request, req *lockKeepaliveRequest) error {
	name := lockName{Namespace: namespaceText(rc.namespace), Lock: lockText(rc.pathVars[1])}
	return s.renewMultilock(rc, r, &multilockKeepaliveRequest{
		Lease: req.Lease, Locks: []lockToken{{lockName: name, Token: req.Token}}, TTL: req.TTL,
	})
}

type multilockKeepaliveRequest struct {
	Lease *plainText   `json:"lease"`
	Locks []lockToken  `json:"locks"`
	TTL   keepaliveTTL `json:"ttl"`
}

func (s *Server) renewMultilock(rc *requestContext, r *http.Request, req *multilockKeepaliveRequest) error {
	if req.Locks != nil && len(req.Locks) == 0 {
		return invalidField("locks", "must name one lock at least; leave it out to fail only if a lock was taken away")
	}
	if err := checkLockTokens("locks", req.Locks); err != nil {
		return err
	}
	if req.Lease == nil {
		return invalidField("lease", "is needed: send the response to the acquire as the body")
	}
	checks := make([]*lease.LockCheck, len(req.Locks))
	for i, l := range req.Locks {
		checks[i] = &lease.LockCheck{Namespace: string(l.Namespace), Lock: string(l.Lock), Token: uint64(l.Token)}
	}
	renewed, err := s.renewBySecret(rc, r, string(*req.Lease), req.TTL, checks)
	if err == lease.ErrLeaseNotFound { // other errors of this kind explain a wrong secret
		return errLeaseEnded
	}
	if err != nil {
		return err
	}
	if lost := findLostLock(renewed.LostLocks, checks); lost != nil {
		return lostLockError(lost)
	}
	if needsMoreChecks(checks) {
		ctx, cancel := context.WithDeadline(r.Context(), rc.startedAt.Add(lockCheckDeadline))
		defer cancel()
		s.service.CheckLocks(ctx, renewed.Lease, checks)
	}
	// A certain loss counts even if other locks are in doubt.
	if i := slices.IndexFunc(checks, (*lease.LockCheck).IsLoss); i >= 0 {
		return fmt.Errorf("%w: the lease does not hold %s; %s", lease.ErrNotHolder, req.Locks[i], stopWorking)
	}
	for i, c := range checks {
		if !c.IsHeld {
			// The lease was renewed, so this is not "unavailable", which promises that nothing has happened.
			return &uncheckedLockError{lock: req.Locks[i], cause: c.Err}
		}
	}
	return rc.replyRenewal(renewed)
}

// findLostLock returns a forced release that fails the keepalive, or nil. Without checks, any does.
func findLostLock(lostLocks []*leasepb.LostLock, checks []*lease.LockCheck) *leasepb.LostLock {
	for _, lost := range lostLocks {
		isLostGrant := func(c *lease.LockCheck) bool {
			return c.Token != 0 && c.Token == lost.Token &&
				c.Namespace == lost.Lock.GetNamespace() && c.Lock == lost.Lock.GetLock()
		}
		if len(checks) == 0 || slices.ContainsFunc(checks, isLostGrant) {
			return lost
		}
	}
	return nil
}

func needsMoreChecks(checks []*lease.LockCheck) bool {
	return slices.ContainsFunc(checks, (*lease.LockCheck).IsOpen) && !slices.ContainsFunc(checks, (*lease.LockCheck).IsLoss)
}

func (l lockToken) String() string {
	name := fmt.Sprintf("%q", string(l.Namespace)+"/"+string(l.Lock))
	if l.Token == 0 {
		return name
	}
	return fmt.Sprintf("%s with token %d", name, l.Token)
}

const stopWorking = "stop the work that needs it"

var errLeaseEnded = fmt.Errorf("%w: the lock has expired, was released or taken away, or cannot be renewed after a "+
	"restore; %s", lease.ErrLeaseNotFound, stopWorking)

// lostLockError reports a forced release. The lock has no name if the caller may not read it.
func lostLockError(lost *leasepb.LostLock) error {
	name := "a lock"
	if lost.Lock != nil {
		name = fmt.Sprintf("%q", lost.Lock.Namespace+"/"+lost.Lock.Lock)
	}
	return fmt.Errorf("%w: %s was taken away (%s); %s", lease.ErrNotHolder, name, lost.Reason, stopWorking)
}

// uncheckedLockError is an api.ErrOutcomeUnknown. It does not wrap its cause, which would choose another status.
type uncheckedLockError struct {
	lock  lockToken
	cause error
}

func (e *uncheckedLockError) Error() string {
	return fmt.Sprintf("the lease was renewed, but it is unknown whether it holds %s, so retry: %v", e.lock, e.cause)
}

func (e *uncheckedLockError) Unwrap() error { return api.ErrOutcomeUnknown }
