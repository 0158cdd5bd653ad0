package routing

import (
	"cmp"
	"errors"
	"time"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// parallelRelease is the job of a release in several groups that names all of its tokens. Such a release can only end
// those grants, so no part depends on another, and all are sent together.
//
// A part can overtake the Drop of a lease that has just ended, as the release of a single lock can. The response then
// lists the released locks, and those of the home group as not held.
type parallelRelease struct {
	whole   *multiGroupRelease // divides the release, and merges the results
	running sideRequests
	parts   []releasePart // nil until they are sent
	// isMerged is set when all parts have completed. If whole is not done then, it has to ask whether the lease exists.
	isMerged bool
}

// releasePart is the share of one group in a parallelRelease.
type releasePart struct {
	release     *leasepb.Release
	command     *command
	dispatchErr error
}

// needsLeader implements delegatingJob.
func (j *parallelRelease) needsLeader() bool { return j.isMerged }

// buildRequest implements job.
func (j *parallelRelease) buildRequest(now time.Duration, t Target) Question {
	if j.isMerged {
		return j.whole.buildRequest(now, t)
	}
	c := j.whole.requests
	j.parts = make([]releasePart, len(j.whole.pendingReleases))
	for i, release := range j.whole.pendingReleases {
		p := &j.parts[i]
		p.release, p.command = release, j.whole.commandForRelease(now, release)
		j.running.start(c, c.NewRequestByHash(j.whole.hashOfRelease(release), p.command), &p.dispatchErr)
	}
	j.whole.pendingReleases = nil
	return Question{awaited: &j.running}
}

// handleResponse implements job.
func (j *parallelRelease) handleResponse(now time.Duration, s *leaderSearch, r response) bool {
	whole := j.whole
	switch {
	case j.isMerged:
		return whole.handleResponse(now, s, r)
	case r.isAbandonment():
		whole.err = unknownOrError(j.parts != nil, r.err)
		return true
	}
	j.isMerged = true
	failure := j.mergeParts()
	switch {
	case errors.Is(failure, api.ErrOutcomeUnknown), failure != nil && whole.anyReleased:
		whole.err = api.ErrOutcomeUnknown
	case whole.err != nil:
		whole.finishResult()
	case failure != nil:
		whole.err = failure
	case whole.anyReleased || whole.leaseAlive:
		whole.finishResult()
	default:
		whole.pendingReleases = []*leasepb.Release{whole.withdrawal(nil)}
		s.moveTo(whole.hashOfRelease(whole.pendingReleases[0]))
		return false
	}
	return true
}

// mergeParts merges the results of the groups, and keeps the first refusal. It returns the error of a part that has no
// result, and prefers an unknown outcome.
func (j *parallelRelease) mergeParts() (failure error) {
	whole := j.whole
	var refusal error
	for _, p := range j.parts {
		if err := cmp.Or(p.dispatchErr, p.command.err); err != nil {
			if failure == nil || errors.Is(err, api.ErrOutcomeUnknown) {
				failure = err
			}
			continue
		}
		whole.mergeResult(p.release, p.command.result)
		if errors.Is(whole.err, lease.ErrLeaseNotFound) {
			whole.result.NotHeld = append(whole.result.NotHeld, toLockRefs(p.release.Locks)...)
		}
		refusal, whole.err = cmp.Or(refusal, whole.err), nil
	}
	whole.err = refusal
	return failure
}
