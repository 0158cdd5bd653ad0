package routing

import (
	"slices"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
)

// needsSteps reports whether a command is a release that must run in steps to take effect once (R8). A release that
// names all of its tokens needs none, because it cannot end a later grant. Where the locks are does not matter: a move
// can separate them before a late copy of the request arrives.
func needsSteps(t *Topology, cmd *leasepb.Command) bool {
	release := cmd.GetRelease()
	if cmd.Key == nil || !release.GetMulti() || t.ClusterFormat < lease.ReleaseStepsFormat {
		return false
	}
	return len(release.Locks) == 0 || slices.ContainsFunc(release.Locks, func(r *leasepb.ReleaseRef) bool { return r.Token == 0 })
}

// keyedRelease is the job of a release in steps, which lease/release_steps.go describes. It sends BEGIN to the home
// group, PART to one group after the other, and FORGET if nothing was released.
type keyedRelease struct {
	requests *Requests
	cmd      *leasepb.Command // of the client

	step    *leasepb.Release // in progress
	current *command         // of step; nil until it is sent
	number  uint64           // from the home group
	pending []string         // namespaces that are not in step and not done
	// withoutSteps replaces this job if the key was first used before the cluster had releases in steps.
	withoutSteps *multiGroupRelease

	result *leasepb.Result
	err    error
}

func newKeyedRelease(c *Requests, cmd *leasepb.Command) *keyedRelease {
	j := &keyedRelease{requests: c, cmd: cmd, result: &leasepb.Result{}}
	j.step = j.newStep(leasepb.ReleaseStep_RELEASE_STEP_BEGIN)
	return j
}

func (j *keyedRelease) newStep(kind leasepb.ReleaseStep) *leasepb.Release {
	whole := j.cmd.GetRelease()
	return &leasepb.Release{
		Lease: whole.Lease, Locks: whole.Locks, Multi: true, LockDelayMs: whole.LockDelayMs, Step: kind, ReleaseNumber: j.number,
	}
}

// buildRequest implements job.
func (j *keyedRelease) buildRequest(now time.Duration, t Target) Question {
	if j.withoutSteps != nil {
		return j.withoutSteps.buildRequest(now, t)
	}
	if j.current == nil {
		cmd := &leasepb.Command{
			AtUnixMs: j.cmd.AtUnixMs, Format: lease.ReleaseStepsFormat, Key: j.cmd.Key, Op: &leasepb.Command_Release{Release: j.step},
		}
		j.requests.AddQuotas(cmd)
		j.current = newCommand(j.requests, cmd, now)
	}
	return j.current.buildRequest(now, t)
}

// handleResponse implements job.
func (j *keyedRelease) handleResponse(now time.Duration, s *leaderSearch, resp response) bool {
	if j.withoutSteps != nil {
		return j.withoutSteps.handleResponse(now, s, resp)
	}
	if j.current == nil { // it was abandoned between two steps
		j.err = unknownOrError(j.hasEffect(), resp.err)
		return true
	}
	if !j.current.handleResponse(now, s, resp) {
		return false
	}
	r, err := j.current.answer()
	j.current = nil
	switch {
	case err != nil:
		j.err = unknownOrError(j.hasEffect(), err)
		return true
	case r.HasKeyWithoutSteps:
		j.withoutSteps = newMultiGroupRelease(j.requests, j.requests.Topology().Ring, j.cmd)
		s.moveTo(j.withoutSteps.hashOfRelease(j.withoutSteps.pendingReleases[0]))
		return false
	case j.step.Step == leasepb.ReleaseStep_RELEASE_STEP_FORGET:
		j.err = nothingToRelease()
		return true
	}

	j.mergeResult(r)
	switch {
	case len(j.pending) > 0:
		j.step = j.nextPart()
		s.moveTo(lease.HashNamespace(j.step.Namespaces[0]))
	case !j.hasEffect():
		j.step = j.newStep(leasepb.ReleaseStep_RELEASE_STEP_FORGET)
		s.moveTo(lease.IDFromBytes(j.step.Lease).HomeHash())
	default:
		return true
	}
	return false
}

func (j *keyedRelease) hasEffect() bool { return j.result.Cancelled || len(j.result.Released) > 0 }

func (j *keyedRelease) mergeResult(r *leasepb.Result) {
	if j.step.Step == leasepb.ReleaseStep_RELEASE_STEP_BEGIN {
		j.number = r.ReleaseNumber
	}
	j.pending = slices.Concat(r.RemoteNamespaces, j.pending)
	j.result.Released = append(j.result.Released, r.Released...)
	j.result.ReleasedCount += max(r.ReleasedCount, int64(len(r.Released)))
	j.result.NotHeld = append(j.result.NotHeld, r.NotHeld...)
	j.result.Cancelled = j.result.Cancelled || r.Cancelled
}

// nextPart takes the first pending namespace, and others of the same group.
func (j *keyedRelease) nextPart() *leasepb.Release {
	part, ring := j.newStep(leasepb.ReleaseStep_RELEASE_STEP_PART), j.requests.Topology().Ring
	group := ring.GroupForHash(lease.HashNamespace(j.pending[0]))
	var others []string
	for _, namespace := range j.pending {
		if len(part.Namespaces) < lease.MaxPartNamespaces && ring.GroupForHash(lease.HashNamespace(namespace)) == group {
			part.Namespaces = append(part.Namespaces, namespace)
		} else {
			others = append(others, namespace)
		}
	}
	j.pending = others
	return part
}

func (j *keyedRelease) mergedResult() (*leasepb.Result, error) {
	switch {
	case j.withoutSteps != nil:
		return j.withoutSteps.mergedResult()
	case j.err != nil:
		return nil, j.err
	}
	return j.result, nil
}
