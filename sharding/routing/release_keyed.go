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

func newKeyedRelease(rs *Requests, cmd *leasepb.Command) *keyedRelease {
	release := &keyedRelease{requests: rs, cmd: cmd, result: &leasepb.Result{}}
	release.step = release.newStep(leasepb.ReleaseStep_RELEASE_STEP_BEGIN)
	return release
}

func (release *keyedRelease) newStep(kind leasepb.ReleaseStep) *leasepb.Release {
	whole := release.cmd.GetRelease()
	return &leasepb.Release{
		Lease: whole.Lease, Locks: whole.Locks, Multi: true, LockDelayMs: whole.LockDelayMs, Step: kind,
		ReleaseNumber: release.number,
		EndsSomething: release.endsSomething || release.hasEffect(),
	}
}

// buildRequest implements job.
func (release *keyedRelease) buildRequest(now time.Duration, t Target) ReplicaRequest {
	if release.withoutSteps != nil {
		return release.withoutSteps.buildRequest(now, t)
	}
	if release.current == nil {
		cmd := &leasepb.Command{
			AtUnixMs: release.cmd.AtUnixMs, Key: release.cmd.Key, Ending: release.cmd.Ending,
			Op: &leasepb.Command_Release{Release: release.step},
		}
		release.requests.AddQuotas(cmd)
		release.current = newCommand(release.requests, cmd, now)
	}
	return release.current.buildRequest(now, t)
}

// handleResponse implements job. It passes the response to the current step. When that has ended, it merges the result,
// and either completes the release or chooses the next step and its group.
func (release *keyedRelease) handleResponse(now time.Duration, s *leaderSearch, resp response) bool {
	if release.withoutSteps != nil {
		return release.withoutSteps.handleResponse(now, s, resp)
	}
	if release.current == nil { // it was abandoned between two steps
		release.fail(resp.err)
		return true
	}
	if !release.current.handleResponse(now, s, resp) {
		return false
	}
	r, err := release.current.answer()
	refusal := release.current.result
	release.current = nil
	switch {
	case isLackOfRoom(err) && !release.step.EndsSomething:
		release.handleLackOfRoom(refusal, err)
	case err != nil:
		release.fail(err)
	case r.HasKeyWithoutSteps:
		release.withoutSteps = newMultiGroupRelease(release.requests, release.requests.Topology().Ring, release.cmd)
		s.moveTo(release.withoutSteps.hashOfRelease(release.withoutSteps.pendingReleases[0]))
		return false
	case release.step.Step == leasepb.ReleaseStep_RELEASE_STEP_FORGET:
		release.err = nothingToRelease()
	case release.step.Step == leasepb.ReleaseStep_RELEASE_STEP_PROBE:
		release.endsSomething = r.EndsSomething
		release.unprobed = slices.Concat(r.RemoteNamespaces, release.unprobed)
		release.continueProbe()
	default:
		release.mergeResult(r)
		if len(release.pending) == 0 && release.hasEffect() {
			return true
		}
		release.step = release.nextStep()
	}
	if release.err != nil {
		return true
	}
	if len(release.step.Namespaces) > 0 {
		s.moveTo(lease.HashNamespace(release.step.Namespaces[0]))
	} else {
		s.moveTo(lease.IDFromBytes(release.step.Lease).HomeHash())
	}
	return false
}

// fail ends the job after the failure of a step. Once BEGIN is stored, an error proves nothing about the whole (S6):
// another copy may have done the remaining parts, and a part that is unfinished does not list what it has released.
// Only before FORGET is every part known to be empty.
func (release *keyedRelease) fail(err error) {
	release.err = unknownOrError(release.number != 0 && release.step.Step != leasepb.ReleaseStep_RELEASE_STEP_FORGET,
		err)
}

func isLackOfRoom(err error) bool {
	return errors.Is(err, lease.ErrGroupFull) || errors.Is(err, lease.ErrQuotaExceeded)
}

// handleLackOfRoom starts to probe the namespaces that are left after a refused BEGIN or PART.
func (release *keyedRelease) handleLackOfRoom(refusal *leasepb.Result, err error) {
	switch {
	case release.number != 0:
		release.pending = slices.Concat(release.step.Namespaces, release.pending)
		release.unprobed = release.pending
	case release.lackOfRoom == nil:
		release.unprobed = refusal.RemoteNamespaces
	default: // BEGIN was refused again after a probe that found nothing
		release.err = err
		return
	}
	release.lackOfRoom = err
	release.continueProbe()
}

// continueProbe chooses the next step of a probe or after it, or refuses the release.
func (release *keyedRelease) continueProbe() {
	switch {
	case release.endsSomething:
		release.step = release.nextStep()
	case len(release.unprobed) > 0:
		release.step = release.newStep(leasepb.ReleaseStep_RELEASE_STEP_PROBE)
		release.step.Namespaces, release.unprobed = release.splitByGroup(release.unprobed)
	case release.number == 0:
		// Without a number, the probe cannot see the parts of a copy that has overtaken it. BEGIN finds that copy.
		release.step = release.nextStep()
	default:
		// The record at home must stay. Some parts have stored nothing, so a copy in progress can still succeed, and
		// its late copies must get the same number.
		release.err = release.lackOfRoom
	}
}

func (release *keyedRelease) hasEffect() bool {
	return release.result.Cancelled || len(release.result.Released) > 0
}

func (release *keyedRelease) mergeResult(r *leasepb.Result) {
	if release.step.Step == leasepb.ReleaseStep_RELEASE_STEP_BEGIN {
		release.number = r.ReleaseNumber
	}
	release.pending = slices.Concat(r.RemoteNamespaces, release.pending)
	release.result.Released = append(release.result.Released, r.Released...)
	release.result.ReleasedCount += max(r.ReleasedCount, int64(len(r.Released)))
	release.result.NotHeld = append(release.result.NotHeld, r.NotHeld...)
	release.result.Cancelled = release.result.Cancelled || r.Cancelled
}

// nextStep returns BEGIN until that has succeeded, then the parts, and then FORGET.
func (release *keyedRelease) nextStep() *leasepb.Release {
	switch {
	case release.number == 0:
		return release.newStep(leasepb.ReleaseStep_RELEASE_STEP_BEGIN)
	case len(release.pending) == 0:
		forget := release.newStep(leasepb.ReleaseStep_RELEASE_STEP_FORGET)
		forget.EndsSomething = false
		return forget
	}
	part := release.newStep(leasepb.ReleaseStep_RELEASE_STEP_PART)
	part.Namespaces, release.pending = release.splitByGroup(release.pending)
	return part
}

// splitByGroup separates the namespaces for one step, which are the first and others of its group, from the rest.
func (release *keyedRelease) splitByGroup(namespaces []string) (taken, rest []string) {
	ring := release.requests.Topology().Ring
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

func (release *keyedRelease) mergedResult() (*leasepb.Result, error) {
	switch {
	case release.withoutSteps != nil:
		// An earlier copy has stored the key, and may have released locks. Only the groups' verdicts on the request
		// itself are certain, and only if no step has had an effect (S6).
		result, err := release.withoutSteps.mergedResult()
		isVerdict := errors.Is(err, lease.ErrNotHolder) || errors.Is(err, lease.ErrLeaseNotFound) ||
			errors.Is(err, lease.ErrIdempotencyMismatch)
		return result, unknownOrError(err != nil && (!isVerdict || release.hasEffect()), err)
	case release.err != nil:
		return nil, release.err
	}
	return release.result, nil
}
