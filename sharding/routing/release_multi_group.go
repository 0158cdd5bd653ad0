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

func newMultiGroupRelease(c *Requests, ring *ring.Ring, cmd *leasepb.Command) *multiGroupRelease {
	j := &multiGroupRelease{requests: c, ring: ring, cmd: cmd, originalRelease: cmd.GetRelease(), result: &leasepb.Result{}}
	j.remembersWithdrawal = cmd.Key != nil && !j.originalRelease.Multi
	if len(j.originalRelease.Locks) == 0 {
		j.pendingReleases = []*leasepb.Release{{Lease: j.originalRelease.Lease, Multi: true}} // the answer names the other groups
	}
	for _, ref := range j.originalRelease.Locks {
		j.planRelease(ref)
	}
	return j
}

// planRelease adds a lock to the part of its group. The part of the home group comes first: if the
// lease has ended, no other group must be asked.
func (j *multiGroupRelease) planRelease(ref *leasepb.ReleaseRef) {
	group := j.ring.GroupForHash(lease.HashNamespace(ref.Namespace))
	for _, p := range j.pendingReleases {
		if j.groupOfRelease(p) == group {
			p.Locks = append(p.Locks, ref)
			return
		}
	}
	at := len(j.pendingReleases)
	if group == j.homeGroup() {
		at = 0
	}
	j.pendingReleases = slices.Insert(j.pendingReleases, at, j.newPart(ref))
}

// newPart returns a part that begins with a lock.
func (j *multiGroupRelease) newPart(first *leasepb.ReleaseRef) *leasepb.Release {
	return &leasepb.Release{
		Lease: j.originalRelease.Lease, Multi: j.originalRelease.Multi, Namespace: first.Namespace,
		Locks: []*leasepb.ReleaseRef{first},
	}
}

func (j *multiGroupRelease) homeGroup() consensus.GroupID {
	return j.ring.GroupForHash(lease.IDFromBytes(j.originalRelease.Lease).HomeHash())
}

func (j *multiGroupRelease) groupOfRelease(p *leasepb.Release) consensus.GroupID {
	return j.ring.GroupForHash(j.hashOfRelease(p))
}

func (j *multiGroupRelease) hashOfRelease(p *leasepb.Release) uint64 {
	if p.Namespace == "" || p.Withdraw {
		return lease.IDFromBytes(j.originalRelease.Lease).HomeHash()
	}
	return lease.HashNamespace(p.Namespace)
}

// buildRequest implements job.
func (j *multiGroupRelease) buildRequest(now time.Duration, t Target) ReplicaRequest {
	if j.currentRequest == nil {
		j.currentRequest = j.requestForRelease(now, j.pendingReleases[0])
	}
	return j.currentRequest.buildRequest(now, t)
}

func (j *multiGroupRelease) requestForRelease(now time.Duration, part *leasepb.Release) job {
	if part.Withdraw && len(part.Locks) == 0 {
		return &QueryRequest{Query: &shardpb.LeaseQuery{Lease: part.Lease}}
	}
	return j.commandForRelease(now, part)
}

func (j *multiGroupRelease) commandForRelease(now time.Duration, part *leasepb.Release) *command {
	if !part.Withdraw {
		part.LockDelayMs = j.originalRelease.LockDelayMs
	}
	cmd := &leasepb.Command{
		AtUnixMs: j.cmd.AtUnixMs, Format: j.cmd.Format, Ending: j.cmd.Ending, Op: &leasepb.Command_Release{Release: part},
	}
	if !part.Withdraw || j.remembersWithdrawal {
		cmd.Key = proto.CloneOf(j.cmd.Key)
		j.requests.AddQuotas(cmd)
	}
	asked := newCommand(j.requests, cmd, now)
	if part.WaitForIntents {
		asked.blockedSince = now // a transaction has blocked this part before
	}
	return asked
}

func (j *multiGroupRelease) currentResult() (*leasepb.Result, error) {
	if asked, ok := j.currentRequest.(*command); ok {
		return asked.result, asked.err
	}
	err := j.currentRequest.(*QueryRequest).Err
	if errors.Is(err, lease.ErrLeaseNotFound) {
		return &leasepb.Result{Code: leasepb.Code_LEASE_NOT_FOUND}, nil
	}
	return &leasepb.Result{Code: leasepb.Code_NOT_HOLDER}, err
}

// handleResponse implements job.
func (j *multiGroupRelease) handleResponse(now time.Duration, s *leaderSearch, resp response) bool {
	if j.currentRequest == nil { // it was abandoned between two parts
		j.err = unknownOrError(j.anyReleased, resp.err)
		return true
	}
	if !j.currentRequest.handleResponse(now, s, resp) {
		return false
	}
	part := j.pendingReleases[0]
	r, err := j.currentResult()
	j.pendingReleases, j.currentRequest = j.pendingReleases[1:], nil
	if err != nil {
		j.err = unknownOrError(j.anyReleased, err) // an earlier part may have released locks
		return true
	}
	j.mergeResult(part, r)
	if j.err != nil || len(j.pendingReleases) == 0 {
		j.finishResult()
		return true
	}
	s.moveTo(j.hashOfRelease(j.pendingReleases[0]))
	return false
}

// mergeResult adds the answer to a part, and plans the parts that follow from it.
func (j *multiGroupRelease) mergeResult(part *leasepb.Release, r *leasepb.Result) {
	j.result.Released = append(j.result.Released, r.Released...)
	j.result.ReleasedCount += max(r.ReleasedCount, int64(len(r.Released)))
	j.result.Cancelled = j.result.Cancelled || r.Cancelled
	j.planReleaseAll(r.RemoteNamespaces)
	var notHeld []*leasepb.LockRef
	switch r.Code {
	case leasepb.Code_OK:
		j.anyReleased = j.anyReleased || r.Cancelled || len(r.Released) > 0
		notHeld = r.NotHeld
	case leasepb.Code_NOT_HOLDER:
		notHeld = toLockRefs(part.Locks)
	case leasepb.Code_RESERVED:
		// The home group aborts the transaction. Then this group is asked again, because the
		// lease can hold the lock: by the transaction, if it was committed, or since before it.
		again := proto.CloneOf(part)
		again.WaitForIntents = true
		j.pendingReleases = append([]*leasepb.Release{j.withdrawal(part.Locks), again}, j.pendingReleases...)
		return
	default:
		j.err = lease.ResultError(r)
		return
	}
	home := j.groupOfRelease(part) == j.homeGroup()
	j.leaseAlive = j.leaseAlive || home
	if part.Withdraw {
		if r.Cancelled && j.remembersWithdrawal {
			again := proto.CloneOf(j.originalRelease)
			again.Namespace, again.WaitForIntents, again.WasWithdrawn = again.Locks[0].Namespace, true, true
			j.pendingReleases = []*leasepb.Release{again}
		}
		return
	}
	if j.originalRelease.Multi {
		j.result.NotHeld = append(j.result.NotHeld, notHeld...)
	}
	if !home && !part.WaitForIntents { // a patient part follows a withdrawal
		j.planWithdrawal(notHeld, part, r)
	}
}

// planReleaseAll adds a part for each other group in which the lease has locks.
func (j *multiGroupRelease) planReleaseAll(namespaces []string) {
	for _, namespace := range namespaces {
		p := &leasepb.Release{Lease: j.originalRelease.Lease, Multi: true, Namespace: namespace}
		if !slices.ContainsFunc(j.pendingReleases, func(other *leasepb.Release) bool { return j.groupOfRelease(other) == j.groupOfRelease(p) }) {
			j.pendingReleases = append(j.pendingReleases, p)
		}
	}
}

// planWithdrawal lets the home group abort the transactions that ask for locks which the
// lease does not hold. A release with a token means a granted lock, and not a later request
// for it. Then the home group is only asked whether the lease exists.
func (j *multiGroupRelease) planWithdrawal(locks []*leasepb.LockRef, part *leasepb.Release, r *leasepb.Result) {
	var asked []*leasepb.ReleaseRef
	for _, ref := range locks {
		i := slices.IndexFunc(part.Locks, func(l *leasepb.ReleaseRef) bool { return l.Namespace == ref.Namespace && l.Lock == ref.Lock })
		if i < 0 || part.Locks[i].Token == 0 {
			asked = append(asked, &leasepb.ReleaseRef{Namespace: ref.Namespace, Lock: ref.Lock})
		}
	}
	if len(locks) == 0 || len(asked) == 0 && (j.leaseAlive || r.Code == leasepb.Code_OK) {
		return
	}
	j.pendingReleases = append([]*leasepb.Release{j.withdrawal(asked)}, j.pendingReleases...)
}

func (j *multiGroupRelease) withdrawal(locks []*leasepb.ReleaseRef) *leasepb.Release {
	return &leasepb.Release{Lease: j.originalRelease.Lease, Multi: true, Withdraw: true, Locks: locks}
}

func toLockRefs(locks []*leasepb.ReleaseRef) (refs []*leasepb.LockRef) {
	for _, l := range locks {
		refs = append(refs, &leasepb.LockRef{Namespace: l.Namespace, Lock: l.Lock})
	}
	return refs
}

// finishResult sets the result or the error of the whole release.
func (j *multiGroupRelease) finishResult() {
	if !j.originalRelease.Multi && len(j.result.Released) > 0 {
		j.result.Cancelled = false // the cancelled transaction relied on the released lock
	}
	switch {
	case j.err != nil && j.anyReleased && j.remembersWithdrawal:
		j.err = api.ErrOutcomeUnknown // the group of the lock has not stored the key
	case j.err != nil && j.anyReleased:
		// The lease ended during the release, or a group refused a part. The released locks
		// stay released.
		j.err = nil
	case j.err == nil && !j.anyReleased && !j.result.Cancelled:
		j.err = nothingToRelease()
	}
}

func nothingToRelease() error {
	return lease.ResultError(&leasepb.Result{Code: leasepb.Code_NOT_HOLDER,
		Detail: "the lease does not hold the lock under this token; there is nothing to release"})
}

func (j *multiGroupRelease) mergedResult() (*leasepb.Result, error) {
	if j.err != nil {
		return nil, j.err
	}
	return j.result, nil
}
