package httpapi

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/internal/overload"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// Giving something back is free, because a refusal would leave a lock with a client that has left. But a withdrawal,
// or a release in steps, stores its key even if it finds nothing, and the acquires of all callers need that room. So
// such requests are limited. The node queries the groups first, and a refused request writes nothing to a log.

const (
	// withdrawalTimeout keeps both executions of a withdrawal within the five seconds that a request may take.
	withdrawalTimeout = 4900 * time.Millisecond
	// releaseLookupTimeout leaves most of that time to the release itself.
	releaseLookupTimeout = time.Second
)

var errUnknownKey = errors.New("no leader has confirmed that it stores the key")

// executeWithdrawal returns nil if a withdrawal has taken effect (R30). One with a new key counts against the caller's
// rate, and needs a living lease if the request has only its secret.
func (rc *requestContext) executeWithdrawal(r *http.Request, cmd *leasepb.Command) error {
	s, isBySecret := rc.server, rc.bySecret.refusal != nil
	if s.cfg.Quotas.RequestsPerSecond == 0 && !isBySecret {
		return s.withdraw(r.Context(), cmd)
	}
	ctx, cancel := context.WithTimeout(r.Context(), withdrawalTimeout)
	defer cancel()
	err := s.withdraw(overload.RefuseNewWork(ctx, errUnknownKey), proto.CloneOf(cmd))
	if !errors.Is(err, errUnknownKey) {
		return err
	}
	if err := rc.chargeRate(r); err != nil {
		return err
	}
	if isBySecret { // the node may remember the maker of a lease long after its end
		if _, err := s.service.ReadLease(ctx, lease.IDFromBytes(cmd.GetAcquire().Lease)); err != nil {
			return err
		}
	}
	return s.withdraw(ctx, cmd)
}

// admitRelease refuses a release of several locks that would only store keys, if its caller sends too many. Only a
// release with a key and without some token does that (R8). Its allowance is separate from the rate of requests, so
// that the caller's acquires cannot keep a retry from its first result.
func (rc *requestContext) admitRelease(r *http.Request, release *leasepb.Release) error {
	lacksToken := func(ref *leasepb.ReleaseRef) bool { return ref.Token == 0 }
	hasAllTokens := len(release.Locks) > 0 && !slices.ContainsFunc(release.Locks, lacksToken)
	if hasAllTokens || len(r.Header[idempotencyHeader]) == 0 {
		return nil
	}
	return rc.server.guard.CountRelease(&rc.caller.Caller, func() bool {
		ctx, cancel := context.WithTimeout(r.Context(), releaseLookupTimeout)
		defer cancel()
		// The release reports a failure itself: it stores nothing for an ended lease, and passes in case of doubt.
		view, err := rc.server.service.ReadLease(ctx, lease.IDFromBytes(release.Lease))
		return err == nil && !endsSomething(release, view)
	})
}

// endsSomething reports whether a release would end a hold or a wait of the lease.
func endsSomething(release *leasepb.Release, view *leasepb.LeaseView) bool {
	isReleased := func(g *leasepb.Grant) bool {
		return len(release.Locks) == 0 || slices.ContainsFunc(release.Locks, func(ref *leasepb.ReleaseRef) bool {
			return ref.Namespace == g.Namespace && ref.Lock == g.Lock && (ref.Token == 0 || ref.Token == g.Token)
		})
	}
	return slices.ContainsFunc(view.Locks, isReleased) || slices.ContainsFunc(view.Waiting, isReleased)
}
