package httpapi

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// The keepalive of a lease succeeds even if its locks are gone, and its caller must read the response to find out
// (R24). The keepalive of locks succeeds only if the lease holds them, so its status says everything.
//
// It renews first and checks afterwards. A lock that is held after the renewal can only be lost by force or by a
// release, whereas one that was held before the renewal could have been taken away in between.

// lockCheckDeadline keeps the renewal and the checks within the five seconds that a request may take.
const lockCheckDeadline = 4900 * time.Millisecond

type lockKeepaliveRequest struct {
	Lease *plainText `json:"lease"`
	Token number     `json:"token"`
	TTL   leaseTTL   `json:"ttl"`
}

func (s *Server) renewLock(x *requestContext, r *http.Request, req *lockKeepaliveRequest) error {
	name := lockName{Namespace: namespaceText(x.namespace), Lock: lockText(x.pathVars[1])}
	return s.renewMultilock(x, r, &multilockKeepaliveRequest{
		Lease: req.Lease, Locks: []lockToken{{lockName: name, Token: req.Token}}, TTL: req.TTL,
	})
}

type multilockKeepaliveRequest struct {
	Lease *plainText  `json:"lease"`
	Locks []lockToken `json:"locks"`
	TTL   leaseTTL    `json:"ttl"`
}

func (s *Server) renewMultilock(x *requestContext, r *http.Request, req *multilockKeepaliveRequest) error {
	if req.Locks != nil && len(req.Locks) == 0 {
		return invalidField("locks", "must name one lock at least; leave it out to fail only if a lock was taken away")
	}
	if err := checkLockTokens("locks", req.Locks); err != nil {
		return err
	}
	if req.Lease == nil {
		return invalidField("lease", "is needed: send the response to the acquire as the body")
	}
	renewed, err := s.renewBySecret(x, r, string(*req.Lease), req.TTL)
	if err == lease.ErrLeaseNotFound { // other errors of this kind explain a wrong secret
		return errLeaseEnded
	}
	if err != nil {
		return err
	}
	if len(req.Locks) == 0 && len(renewed.LostLocks) > 0 {
		return lostLockError(renewed.LostLocks[0])
	}
	ctx, cancel := context.WithDeadline(r.Context(), x.startedAt.Add(lockCheckDeadline))
	defer cancel()
	if err := s.checkLocksHeld(ctx, &renewed.KeepaliveResult, req.Locks); err != nil {
		return err
	}
	return x.replyRenewal(renewed)
}

// checkLocksHeld returns lease.ErrNotHolder if the renewed lease certainly lacks one of the locks, even if others are
// in doubt.
func (s *Server) checkLocksHeld(ctx context.Context, renewed *lease.KeepaliveResult, locks []lockToken) error {
	for _, lost := range renewed.LostLocks {
		if slices.ContainsFunc(locks, func(l lockToken) bool { return l.Token != 0 && l.is(lost) }) {
			return lostLockError(lost)
		}
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	losses, doubts := make([]error, len(locks)), make([]error, len(locks))
	var reads sync.WaitGroup
	for i, l := range locks {
		reads.Go(func() {
			isHeld, err := s.holdsLock(ctx, renewed.Lease, l)
			if err != nil {
				// The lease was renewed, so this is not "unavailable", which promises that nothing has happened.
				doubts[i] = &uncheckedLockError{lock: l, cause: err}
			} else if !isHeld {
				losses[i] = fmt.Errorf("%w: the lease does not hold %s; %s", lease.ErrNotHolder, l, stopWorking)
				cancel()
			}
		})
	}
	reads.Wait()
	return cmp.Or(cmp.Or(losses...), cmp.Or(doubts...))
}

// holdsLock reads a lock linearizably from its own group (R4).
func (s *Server) holdsLock(ctx context.Context, id lease.ID, l lockToken) (bool, error) {
	read := api.LockRead{Namespace: string(l.Namespace), Lock: string(l.Lock), Lease: id}
	if l.Token == 0 {
		read.HoldersAfter = maxSafeInteger // the list of holders is not needed
	} else {
		read.HoldersAfter = uint64(l.Token) - 1 // so the list begins with this grant, if it exists
	}
	view, _, err := s.service.ReadLock(ctx, read)
	if err != nil {
		return false, err
	}
	if l.Token == 0 {
		return view.Found, nil
	}
	return slices.ContainsFunc(view.Holders, func(h *leasepb.Holder) bool {
		return h.Token == uint64(l.Token) && lease.IDFromBytes(h.Lease) == id
	}), nil
}

func (l lockToken) is(lost *leasepb.LostLock) bool {
	return lost.Lock.GetNamespace() == string(l.Namespace) && lost.Lock.GetLock() == string(l.Lock) &&
		lost.Token == uint64(l.Token)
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
