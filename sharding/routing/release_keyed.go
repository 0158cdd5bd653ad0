package routing

import (
	"errors"
	"slices"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
)

// A client releases several locks, or all locks of a lease, without naming all their fencing tokens. A copy of the
// request can arrive late, when the lease has acquired one of the locks again, and would release it while its holder is
// working. With an idempotency key that must not happen, in any group and even after a move (R8). So the node carries
// the release out in steps, which store the key in the lease's group and in each other namespace that it concerns.

// needsSteps reports whether a command is a release that must run in steps to take effect once (R8). A release that
// names all of its tokens needs none, because it cannot end a later grant. Where the locks are does not matter: a move
// can separate them before a late copy of the request arrives.
func needsSteps(cmd *leasepb.Command) bool {
	release := cmd.GetRelease()
	return cmd.Key != nil && release.GetMulti() && !namesAllTokens(release)
}

func namesAllTokens(release *leasepb.Release) bool {
	lacksToken := func(r *leasepb.ReleaseRef) bool { return r.Token == 0 }
	return len(release.GetLocks()) > 0 && !slices.ContainsFunc(release.Locks, lacksToken)
}

// keyedRelease is the job of a release in steps, which lease/release_steps.go describes. It sends BEGIN to the home
// group, PART to one group after the other, and FORGET if nothing was released. If a step has no room for its key, it
// sends PROBE to learn whether the release is entitled to that room.
type keyedRelease struct {
	requests *Requests
	cmd      *leasepb.Command // of the client

	step    *leasepb.Release // in progress
	current *command         // of step; nil until it is sent
	number  uint64           // from the home group
	pending []string         // namespaces that are not in step and not done

	endsSomething bool     // a probe has found a holder or a wait
	unprobed      []string // namespaces that the probe has yet to visit
	lackOfRoom    error    // the refusal that started the probe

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
		EndsSomething: j.endsSomething || j.hasEffect(),
	}
}

// buildRequest implements job.
func (j *keyedRelease) buildRequest(now time.Duration, t Target) ReplicaRequest {
	if j.withoutSteps != nil {
		return j.withoutSteps.buildRequest(now, t)
	}
	if j.current == nil {
		cmd := &leasepb.Command{
			AtUnixMs: j.cmd.AtUnixMs, Key: j.cmd.Key, Ending: j.cmd.Ending, Op: &leasepb.Command_Release{Release: j.step},
		}
		j.requests.AddQuotas(cmd)
		j.current = newCommand(j.requests, cmd, now)
	}
	return j.current.buildRequest(now, t)
}

// handleResponse implements job. It passes the response to the current step. When that has ended, it merges the result,
// and either completes the release or chooses the next step and its group.
func (j *keyedRelease) handleResponse(now time.Duration, s *leaderSearch, resp response) bool {
	if j.withoutSteps != nil {
		return j.withoutSteps.handleResponse(now, s, resp)
	}
	if j.current == nil { // it was abandoned between two steps
		j.fail(resp.err)
		return true
	}
	if !j.current.handleResponse(now, s, resp) {
		return false
	}
	r, err := j.current.answer()
	refusal := j.current.result
	j.current = nil
	switch {
	case isLackOfRoom(err) && !j.step.EndsSomething:
		j.handleLackOfRoom(refusal, err)
	case err != nil:
		j.fail(err)
	case r.HasKeyWithoutSteps:
		j.withoutSteps = newMultiGroupRelease(j.requests, j.requests.Topology().Ring, j.cmd)
		s.moveTo(j.withoutSteps.hashOfRelease(j.withoutSteps.pendingReleases[0]))
		return false
	case j.step.Step == leasepb.ReleaseStep_RELEASE_STEP_FORGET:
		j.err = nothingToRelease()
	case j.step.Step == leasepb.ReleaseStep_RELEASE_STEP_PROBE:
		j.endsSomething = r.EndsSomething
		j.unprobed = slices.Concat(r.RemoteNamespaces, j.unprobed)
		j.continueProbe()
	default:
		j.mergeResult(r)
		if len(j.pending) == 0 && j.hasEffect() {
			return true
		}
		j.step = j.nextStep()
	}
	if j.err != nil {
		return true
	}
	if len(j.step.Namespaces) > 0 {
		s.moveTo(lease.HashNamespace(j.step.Namespaces[0]))
	} else {
		s.moveTo(lease.IDFromBytes(j.step.Lease).HomeHash())
	}
	return false
}

// fail ends the job after the failure of a step. Once BEGIN is stored, an error proves nothing about the whole (S6):
// another copy may have done the remaining parts, and a part that is unfinished does not list what it has released.
// Only before FORGET is every part known to be empty.
func (j *keyedRelease) fail(err error) {
	j.err = unknownOrError(j.number != 0 && j.step.Step != leasepb.ReleaseStep_RELEASE_STEP_FORGET, err)
}

func isLackOfRoom(err error) bool {
	return errors.Is(err, lease.ErrGroupFull) || errors.Is(err, lease.ErrQuotaExceeded)
}

// handleLackOfRoom starts to probe the namespaces that are left after a refused BEGIN or PART.
func (j *keyedRelease) handleLackOfRoom(refusal *leasepb.Result, err error) {
	switch {
	case j.number != 0:
		j.pending = slices.Concat(j.step.Namespaces, j.pending)
		j.unprobed = j.pending
	case j.lackOfRoom == nil:
		j.unprobed = refusal.RemoteNamespaces
	default: // BEGIN was refused again after a probe that found nothing
		j.err = err
		return
	}
	j.lackOfRoom = err
	j.continueProbe()
}

// continueProbe chooses the next step of a probe or after it, or refuses the release.
func (j *keyedRelease) continueProbe() {
	switch {
	case j.endsSomething:
		j.step = j.nextStep()
	case len(j.unprobed) > 0:
		j.step = j.newStep(leasepb.ReleaseStep_RELEASE_STEP_PROBE)
		j.step.Namespaces, j.unprobed = j.splitByGroup(j.unprobed)
	case j.number == 0:
		// Without a number, the probe cannot see the parts of a copy that has overtaken it. BEGIN finds that copy.
		j.step = j.nextStep()
	default:
		// The record at home must stay. Some parts have stored nothing, so a copy in progress can still succeed, and
		// its late copies must get the same number.
		j.err = j.lackOfRoom
	}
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

// nextStep returns BEGIN until that has succeeded, then the parts, and then FORGET.
func (j *keyedRelease) nextStep() *leasepb.Release {
	switch {
	case j.number == 0:
		return j.newStep(leasepb.ReleaseStep_RELEASE_STEP_BEGIN)
	case len(j.pending) == 0:
		forget := j.newStep(leasepb.ReleaseStep_RELEASE_STEP_FORGET)
		forget.EndsSomething = false
		return forget
	}
	part := j.newStep(leasepb.ReleaseStep_RELEASE_STEP_PART)
	part.Namespaces, j.pending = j.splitByGroup(j.pending)
	return part
}

// splitByGroup separates the namespaces for one step, which are the first and others of its group, from the rest.
func (j *keyedRelease) splitByGroup(namespaces []string) (taken, rest []string) {
	ring := j.requests.Topology().Ring
	group := ring.GroupForHash(lease.HashNamespace(namespaces[0]))
	for _, namespace := range namespaces {
		if len(taken) < lease.MaxPartNamespaces && ring.GroupForHash(lease.HashNamespace(namespace)) == group {
			taken = append(taken, namespace)
		} else {
			rest = append(rest, namespace)
		}
	}
	return taken, rest
}

func (j *keyedRelease) mergedResult() (*leasepb.Result, error) {
	switch {
	case j.withoutSteps != nil:
		// An earlier copy has stored the key, and may have released locks. Only the groups' verdicts on the request
		// itself are certain, and only if no step has had an effect (S6).
		result, err := j.withoutSteps.mergedResult()
		isVerdict := errors.Is(err, lease.ErrNotHolder) || errors.Is(err, lease.ErrLeaseNotFound) ||
			errors.Is(err, lease.ErrIdempotencyMismatch)
		return result, unknownOrError(err != nil && (!isVerdict || j.hasEffect()), err)
	case j.err != nil:
		return nil, j.err
	}
	return j.result, nil
}
