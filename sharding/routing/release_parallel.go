package routing

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// A client releases locks in several groups, as after a multi-lock, and names the fencing token of each. Asking one
// group after the other would keep the last locks from their waiters for several round trips, so the node asks all
// groups at the same time. Some parts can then succeed while others fail, and the client must be told neither that all
// is released nor that nothing was done.

// parallelRelease is the job of a release in several namespaces that names all of its tokens. Such a release can only
// end those grants, so no part depends on another, and each group gets its part immediately.
//
// A part can overtake the Drop of a lease that has just ended, as the release of a single lock can. The response then
// lists the released locks, and those of the home group as not held.
//
// A part stores an Idempotency-Key with its first namespace. After a move, a retry is divided in another way: a part can
// replay a record that covers only some of its locks, or miss the record of a namespace that used to come first. So
// before a lock is reported as not held, its namespace is asked on its own, unless it has led a part already (R8).
type parallelRelease struct {
	whole   *multiGroupRelease // has the parts to send next, and merges the results
	running *sideRequests      // nil until the first parts are sent
	parts   []*releasePart     // all that were sent
	merged  int                // how many of them have completed
	// asksForLease is set if no group knows the lease. Then whole asks the home group whether it exists.
	asksForLease bool
}

// releasePart is one command of a parallelRelease.
type releasePart struct {
	release     *leasepb.Release
	command     *command
	dispatchErr error
}

// isParallel reports whether a command is for a parallelRelease. several is the result of homeOf.
func isParallel(cmd *leasepb.Command, several bool) bool {
	release := cmd.GetRelease()
	if !namesAllTokens(release) {
		return false
	}
	isElsewhere := func(r *leasepb.ReleaseRef) bool { return r.Namespace != release.Locks[0].Namespace }
	return (several || cmd.Key != nil) && slices.ContainsFunc(release.Locks, isElsewhere)
}

var _ delegatingJob = (*parallelRelease)(nil)

// needsLeader implements delegatingJob.
func (release *parallelRelease) needsLeader() bool { return release.asksForLease }

// buildRequest implements job.
func (release *parallelRelease) buildRequest(now time.Duration, t Target) ReplicaRequest {
	if release.asksForLease {
		return release.whole.buildRequest(now, t)
	}
	rs := release.whole.requests
	release.running = new(sideRequests)
	for _, part := range release.whole.pendingReleases {
		p := &releasePart{release: part, command: release.whole.commandForRelease(now, part)}
		release.parts = append(release.parts, p)
		release.running.start(rs, rs.NewRequestByHash(release.whole.hashOfRelease(part), p.command), &p.dispatchErr)
	}
	release.whole.pendingReleases = nil
	return ReplicaRequest{awaited: release.running}
}

// handleResponse implements job. When the parts that were sent have completed, it merges their results. Then it
// completes the release, plans further parts, or asks the home group whether the lease exists.
func (release *parallelRelease) handleResponse(now time.Duration, s *leaderSearch, r response) bool {
	whole := release.whole
	switch {
	case release.asksForLease:
		return whole.handleResponse(now, s, r)
	case r.isAbandonment():
		whole.err = unknownOrError(release.running != nil, r.err)
		return true
	}
	refusal, failure := release.mergeParts()
	switch {
	case errors.Is(failure, api.ErrOutcomeUnknown):
		whole.err = failure
	case whole.anyReleased:
		return release.continueAfterEffect(refusal, failure)
	case refusal != nil || failure != nil:
		whole.err = cmp.Or(refusal, failure)
	case whole.leaseAlive:
		whole.finishResult()
	default:
		release.asksForLease, whole.pendingReleases = true, []*leasepb.Release{whole.withdrawal(nil)}
		s.moveTo(whole.hashOfRelease(whole.pendingReleases[0]))
		return false
	}
	return true
}

// mergeParts merges the parts that have just completed. refusal is the verdict of a group, and is that the lease has
// ended only if there is no other. failure is the error of a part without a verdict, preferably an unknown outcome.
func (release *parallelRelease) mergeParts() (refusal, failure error) {
	whole := release.whole
	for _, p := range release.parts[release.merged:] {
		if err := cmp.Or(p.dispatchErr, p.command.err); err != nil {
			if failure == nil || errors.Is(err, api.ErrOutcomeUnknown) {
				failure = err
			}
			continue
		}
		whole.mergeResult(p.release, p.command.result)
		if whole.err != nil && (refusal == nil || errors.Is(refusal, lease.ErrLeaseNotFound)) {
			refusal = whole.err
		}
		whole.err = nil
	}
	// asksForLease replaces the queries that mergeResult plans.
	release.merged, whole.pendingReleases = len(release.parts), nil
	return refusal, failure
}

// continueAfterEffect completes a release that has ended a grant, or plans its further parts. It succeeds only if each
// lock is released or known not to be held.
func (release *parallelRelease) continueAfterEffect(refusal, failure error) (done bool) {
	whole := release.whole
	switch {
	case errors.Is(refusal, lease.ErrIdempotencyMismatch):
		whole.err = fmt.Errorf("%w; groups that did not know the key have released their locks", refusal)
		return true
	case failure != nil, refusal != nil && !errors.Is(refusal, lease.ErrLeaseNotFound):
		whole.err = api.ErrOutcomeUnknown
		return true
	}
	rest := slices.DeleteFunc(slices.Clone(whole.originalRelease.Locks), release.wasReleased)
	whole.result.NotHeld = toLockRefs(rest)
	if whole.cmd.Key != nil {
		release.planOwnParts(rest)
	}
	return len(whole.pendingReleases) == 0
}

func (release *parallelRelease) wasReleased(ref *leasepb.ReleaseRef) bool {
	return slices.ContainsFunc(release.whole.result.Released, func(g *leasepb.Grant) bool {
		return g.Namespace == ref.Namespace && g.Lock == ref.Lock
	})
}

// planOwnParts plans a part for each namespace of the locks that has not led one.
func (release *parallelRelease) planOwnParts(locks []*leasepb.ReleaseRef) {
	whole := release.whole
	for _, ref := range locks {
		isOfNamespace := func(part *leasepb.Release) bool { return part.Namespace == ref.Namespace }
		if slices.ContainsFunc(release.parts, func(p *releasePart) bool { return isOfNamespace(p.release) }) {
			continue
		}
		if i := slices.IndexFunc(whole.pendingReleases, isOfNamespace); i >= 0 {
			whole.pendingReleases[i].Locks = append(whole.pendingReleases[i].Locks, ref)
		} else {
			whole.pendingReleases = append(whole.pendingReleases, whole.newPart(ref))
		}
	}
}
