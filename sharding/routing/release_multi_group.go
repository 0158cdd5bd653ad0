package routing

import (
	"errors"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/api"
	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/ring"
	"lockd/sharding/shardpb"
)

// A lease is stored in one group, its home, but can hold locks in others, so no single log entry can release them all.
// The node divides such a release into parts, one for each group, and merges their results. A part can fail after an
// earlier one has released locks, and the client must then not be told that nothing was done. A lock may also be only
// reserved so far, by a multi-lock in progress (a transaction). The home is then asked to abort that.

// multiGroupRelease is the job of a release that concerns several groups: the home group of
// the lease and the groups of the locks. It asks them one after the other, unless a
// parallelRelease does that for it. If the lease does not hold a lock, a transaction may be
// asking for it: the home group aborts that transaction, and knows whether the lease exists.
type multiGroupRelease struct {
	requests        *Requests
	ring            *ring.Ring
	originalRelease *leasepb.Release // of the client
	cmd             *leasepb.Command

	// pendingReleases are the remaining parts; the first one is in progress. A withdrawal
	// without locks only asks whether the lease exists.
	pendingReleases []*leasepb.Release
	currentRequest  job  // of the first part: a *command, or a *QueryRequest for the lease
	leaseAlive      bool // the home group has confirmed it
	// remembersWithdrawal is set for the release of one lock with an idempotency key. If it only aborts a
	// transaction, both groups store the key: a late copy must neither release the lock if the lease has
	// acquired it since, nor abort a later transaction (R8).
	remembersWithdrawal bool

	result      *leasepb.Result
	anyReleased bool // a lock was released or a request cancelled
	err         error
}

func newMultiGroupRelease(rs *Requests, ring *ring.Ring, cmd *leasepb.Command) *multiGroupRelease {
	release := &multiGroupRelease{
		requests: rs, ring: ring, cmd: cmd, originalRelease: cmd.GetRelease(), result: &leasepb.Result{},
	}
	release.remembersWithdrawal = cmd.Key != nil && !release.originalRelease.Multi
	if len(release.originalRelease.Locks) == 0 {
		// The answer names the other groups.
		release.pendingReleases = []*leasepb.Release{{Lease: release.originalRelease.Lease, Multi: true}}
	}
	for _, ref := range release.originalRelease.Locks {
		release.planRelease(ref)
	}
	return release
}

// planRelease adds a lock to the part of its group. The part of the home group comes first: if the
// lease has ended, no other group must be asked.
func (release *multiGroupRelease) planRelease(ref *leasepb.ReleaseRef) {
	group := release.ring.GroupForHash(lease.HashNamespace(ref.Namespace))
	for _, p := range release.pendingReleases {
		if release.groupOfRelease(p) == group {
			p.Locks = append(p.Locks, ref)
			return
		}
	}
	at := len(release.pendingReleases)
	if group == release.homeGroup() {
		at = 0
	}
	release.pendingReleases = slices.Insert(release.pendingReleases, at, release.newPart(ref))
}

// newPart returns a part that begins with a lock.
func (release *multiGroupRelease) newPart(first *leasepb.ReleaseRef) *leasepb.Release {
	return &leasepb.Release{
		Lease: release.originalRelease.Lease, Multi: release.originalRelease.Multi, Namespace: first.Namespace,
		Locks: []*leasepb.ReleaseRef{first},
	}
}

func (release *multiGroupRelease) homeGroup() consensus.GroupID {
	return release.ring.GroupForHash(lease.IDFromBytes(release.originalRelease.Lease).HomeHash())
}

func (release *multiGroupRelease) groupOfRelease(p *leasepb.Release) consensus.GroupID {
	return release.ring.GroupForHash(release.hashOfRelease(p))
}

func (release *multiGroupRelease) hashOfRelease(p *leasepb.Release) uint64 {
	if p.Namespace == "" || p.Withdraw {
		return lease.IDFromBytes(release.originalRelease.Lease).HomeHash()
	}
	return lease.HashNamespace(p.Namespace)
}

// buildRequest implements job.
func (release *multiGroupRelease) buildRequest(now time.Duration, t Target) ReplicaRequest {
	if release.currentRequest == nil {
		release.currentRequest = release.requestForRelease(now, release.pendingReleases[0])
	}
	return release.currentRequest.buildRequest(now, t)
}

func (release *multiGroupRelease) requestForRelease(now time.Duration, part *leasepb.Release) job {
	if part.Withdraw && len(part.Locks) == 0 {
		return &QueryRequest{Query: &shardpb.LeaseQuery{Lease: part.Lease}}
	}
	return release.commandForRelease(now, part)
}

func (release *multiGroupRelease) commandForRelease(now time.Duration, part *leasepb.Release) *command {
	if !part.Withdraw {
		part.LockDelayMs = release.originalRelease.LockDelayMs
	}
	cmd := &leasepb.Command{
		AtUnixMs: release.cmd.AtUnixMs, Format: release.cmd.Format, Ending: release.cmd.Ending,
		Op: &leasepb.Command_Release{Release: part},
	}
	if !part.Withdraw || release.remembersWithdrawal {
		cmd.Key = proto.CloneOf(release.cmd.Key)
		release.requests.AddQuotas(cmd)
	}
	asked := newCommand(release.requests, cmd, now)
	if part.WaitForIntents {
		asked.blockedSince = now // a transaction has blocked this part before
	}
	return asked
}

func (release *multiGroupRelease) currentResult() (*leasepb.Result, error) {
	if asked, ok := release.currentRequest.(*command); ok {
		return asked.result, asked.err
	}
	err := release.currentRequest.(*QueryRequest).Err
	if errors.Is(err, lease.ErrLeaseNotFound) {
		return &leasepb.Result{Code: leasepb.Code_LEASE_NOT_FOUND}, nil
	}
	return &leasepb.Result{Code: leasepb.Code_NOT_HOLDER}, err
}

// handleResponse implements job.
func (release *multiGroupRelease) handleResponse(now time.Duration, s *leaderSearch, resp response) bool {
	if release.currentRequest == nil { // it was abandoned between two parts
		release.err = unknownOrError(release.anyReleased, resp.err)
		return true
	}
	if !release.currentRequest.handleResponse(now, s, resp) {
		return false
	}
	part := release.pendingReleases[0]
	r, err := release.currentResult()
	release.pendingReleases, release.currentRequest = release.pendingReleases[1:], nil
	if err != nil {
		release.err = unknownOrError(release.anyReleased, err) // an earlier part may have released locks
		return true
	}
	release.mergeResult(part, r)
	if release.err != nil || len(release.pendingReleases) == 0 {
		release.finishResult()
		return true
	}
	s.moveTo(release.hashOfRelease(release.pendingReleases[0]))
	return false
}

// mergeResult adds the answer to a part, and plans the parts that follow from it.
func (release *multiGroupRelease) mergeResult(part *leasepb.Release, r *leasepb.Result) {
	release.result.Released = append(release.result.Released, r.Released...)
	release.result.ReleasedCount += max(r.ReleasedCount, int64(len(r.Released)))
	release.result.Cancelled = release.result.Cancelled || r.Cancelled
	release.planReleaseAll(r.RemoteNamespaces)
	var notHeld []*leasepb.LockRef
	switch r.Code {
	case leasepb.Code_OK:
		release.anyReleased = release.anyReleased || r.Cancelled || len(r.Released) > 0
		notHeld = r.NotHeld
	case leasepb.Code_NOT_HOLDER:
		notHeld = toLockRefs(part.Locks)
	case leasepb.Code_RESERVED:
		// The home group aborts the transaction. Then this group is asked again, because the
		// lease can hold the lock: by the transaction, if it was committed, or since before it.
		again := proto.CloneOf(part)
		again.WaitForIntents = true
		release.pendingReleases = append([]*leasepb.Release{release.withdrawal(part.Locks), again},
			release.pendingReleases...)
		return
	default:
		release.err = lease.ResultError(r)
		return
	}
	home := release.groupOfRelease(part) == release.homeGroup()
	release.leaseAlive = release.leaseAlive || home
	if part.Withdraw {
		if r.Cancelled && release.remembersWithdrawal {
			again := proto.CloneOf(release.originalRelease)
			again.Namespace, again.WaitForIntents, again.WasWithdrawn = again.Locks[0].Namespace, true, true
			release.pendingReleases = []*leasepb.Release{again}
		}
		return
	}
	if release.originalRelease.Multi {
		release.result.NotHeld = append(release.result.NotHeld, notHeld...)
	}
	if !home && !part.WaitForIntents { // a patient part follows a withdrawal
		release.planWithdrawal(notHeld, part, r)
	}
}

// planReleaseAll adds a part for each other group in which the lease has locks.
func (release *multiGroupRelease) planReleaseAll(namespaces []string) {
	for _, namespace := range namespaces {
		p := &leasepb.Release{Lease: release.originalRelease.Lease, Multi: true, Namespace: namespace}
		if !slices.ContainsFunc(release.pendingReleases, func(other *leasepb.Release) bool {
			return release.groupOfRelease(other) == release.groupOfRelease(p)
		}) {
			release.pendingReleases = append(release.pendingReleases, p)
		}
	}
}

// planWithdrawal lets the home group abort the transactions that ask for locks which the
// lease does not hold. A release with a token means a granted lock, and not a later request
// for it. Then the home group is only asked whether the lease exists.
func (release *multiGroupRelease) planWithdrawal(locks []*leasepb.LockRef, part *leasepb.Release, r *leasepb.Result) {
	var asked []*leasepb.ReleaseRef
	for _, ref := range locks {
		i := slices.IndexFunc(part.Locks, func(l *leasepb.ReleaseRef) bool { return l.Namespace == ref.Namespace && l.Lock == ref.Lock })
		if i < 0 || part.Locks[i].Token == 0 {
			asked = append(asked, &leasepb.ReleaseRef{Namespace: ref.Namespace, Lock: ref.Lock})
		}
	}
	if len(locks) == 0 || len(asked) == 0 && (release.leaseAlive || r.Code == leasepb.Code_OK) {
		return
	}
	release.pendingReleases = append([]*leasepb.Release{release.withdrawal(asked)}, release.pendingReleases...)
}

func (release *multiGroupRelease) withdrawal(locks []*leasepb.ReleaseRef) *leasepb.Release {
	return &leasepb.Release{Lease: release.originalRelease.Lease, Multi: true, Withdraw: true, Locks: locks}
}

func toLockRefs(locks []*leasepb.ReleaseRef) (refs []*leasepb.LockRef) {
	for _, l := range locks {
		refs = append(refs, &leasepb.LockRef{Namespace: l.Namespace, Lock: l.Lock})
	}
	return refs
}

// finishResult sets the result or the error of the whole release.
func (release *multiGroupRelease) finishResult() {
	if !release.originalRelease.Multi && len(release.result.Released) > 0 {
		release.result.Cancelled = false // the cancelled transaction relied on the released lock
	}
	switch {
	case release.err != nil && release.anyReleased && release.remembersWithdrawal:
		release.err = api.ErrOutcomeUnknown // the group of the lock has not stored the key
	case release.err != nil && release.anyReleased:
		// The lease ended during the release, or a group refused a part. The released locks
		// stay released.
		release.err = nil
	case release.err == nil && !release.anyReleased && !release.result.Cancelled:
		release.err = nothingToRelease()
	}
}

func nothingToRelease() error {
	return lease.ResultError(&leasepb.Result{Code: leasepb.Code_NOT_HOLDER,
		Detail: "the lease does not hold the lock under this token; there is nothing to release"})
}

func (release *multiGroupRelease) mergedResult() (*leasepb.Result, error) {
	if release.err != nil {
		return nil, release.err
	}
	return release.result, nil
}
