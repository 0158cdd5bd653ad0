package routing

import (
	"cmp"
	"errors"
	"fmt"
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

// Every request is answered at most five seconds after its wait: AnswerTimeout is for the
// answer, and settleWithin for cancelling a queue entry if the answer did not come.
const (
	AnswerTimeout = 3500 * time.Millisecond
	settleWithin  = 1400 * time.Millisecond
	// GoneWithin is how long a queue entry is followed after its client has disconnected.
	GoneWithin = 10 * time.Second
	// maxRepeatDelay is how long after its wait a process relies on the group to remember a request
	// (R27). Only a pause of the process takes so long.
	maxRepeatDelay = lease.KeyRetention / 2
)

// command is the job of a client's command. The group remembers its outcome under its Idempotency-Key
// or its number, so the job sends it again until it is answered (R8, R27).
type command struct {
	requests *Requests
	cmd      *leasepb.Command
	acquire  *leasepb.Acquire // of cmd, or nil
	attempt  *leasepb.Attempt // the number of the request, and of its last send
	waitEnd  time.Duration    // of acquire
	// blockedSince is when a transaction was first in its way; 0: none was.
	blockedSince time.Duration
	hasClientKey bool
	// isUnknown is set if the answer to a send was lost.
	isUnknown bool
	// isDirect: the first send asks the home group of the lease to acquire the locks without a
	// transaction. No group remembers its outcome; isDirectUnknown is set if its answer was lost.
	isDirect, isDirectUnknown bool
	// unverifiedGrants are grants of a replayed result in other groups. Before the job answers, it
	// asks these groups whether the lease still holds them.
	unverifiedGrants []*leasepb.Grant

	result *leasepb.Result
	err    error
}

func newCommand(c *Requests, cmd *leasepb.Command, began time.Duration) *command {
	j := &command{requests: c, cmd: cmd, acquire: cmd.GetAcquire(), attempt: c.NewAttempt(), waitEnd: began, hasClientKey: cmd.Key != nil}
	cmd.Format = max(cmd.Format, lease.OldestFormat)
	switch {
	case cmd.GetCancel() != nil:
	case c.Topology().ClusterFormat >= lease.SessionFormat:
		cmd.Format, cmd.Request = max(cmd.Format, lease.SessionFormat), j.attempt
	case !j.hasClientKey: // nodes of v0.2.0 remember only commands with a key
		var key lease.KeyHash
		MustReadRandom(c.RandomSource, key[:])
		cmd.Key = &leasepb.IdempotencyKey{Hash: key[:], BodyHash: key[:]}
	}
	if j.acquire != nil {
		j.waitEnd += time.Duration(j.acquire.WaitMs) * time.Millisecond
		j.acquire.Attempt = j.attempt
		if c.Topology().ClusterFormat >= lease.UpdateFormat {
			cmd.Format = max(cmd.Format, lease.UpdateFormat)
		}
	}
	return j
}

// isNumbered tells whether the group remembers the outcome under the number of the request.
func (j *command) isNumbered() bool { return j.cmd.Request != nil && j.cmd.Key == nil }

// answer is the result of a command that is done, or its error.
func (j *command) answer() (*leasepb.Result, error) {
	if j.err != nil {
		return nil, j.err
	}
	if err := lease.ResultError(j.result); err != nil {
		return nil, err
	}
	if j.acquire != nil {
		j.order(j.result.Grants)
		j.result.Attempt = j.attempt
	}
	return j.result, nil
}

// order puts grants in the requested order. An attempt that waited with others of its
// lease gets them in the order of the first.
func (j *command) order(grants []*leasepb.Grant) {
	asked := func(g *leasepb.Grant) int {
		return slices.IndexFunc(j.acquire.Locks, func(l *leasepb.LockRequest) bool {
			return l.Namespace == g.Namespace && l.Lock == g.Lock
		})
	}
	slices.SortStableFunc(grants, func(a, b *leasepb.Grant) int { return cmp.Compare(asked(a), asked(b)) })
}

// question implements job.
func (j *command) question(now time.Duration, t Target) Question {
	if len(j.unverifiedGrants) > 0 {
		return Question{Query: &shardpb.RemoteLeaseQuery{Lease: j.result.Lease, Namespaces: []string{j.unverifiedGrants[0].Namespace}}}
	}
	j.prepareSend(now)
	if j.isDirect && j.attempt.SendCount == 1 {
		direct := proto.CloneOf(j.cmd)
		direct.Request = nil
		return Question{Query: &shardpb.AcquireQuery{Command: direct}}
	}
	if j.isNumbered() && j.cmd.Heard == nil {
		j.cmd.Heard = j.requests.session.takeHeard(t.Group)
	}
	return Question{Command: shardpb.MustMarshal(j.cmd)}
}

// prepareSend gives the command the rest of its wait. Each send that may create a lease has a new id
// for it, so that no lease returns after its end, however late a send arrives.
func (j *command) prepareSend(now time.Duration) {
	j.attempt.SendCount++
	if j.acquire.GetWaitMs() > 0 {
		left := j.waitEnd - now + time.Millisecond - 1 // rounded up
		j.acquire.WaitMs = max(1, left.Milliseconds())
	}
	if j.acquire.GetOneShot() != nil {
		id := j.requests.NewLeaseID(j.acquire.Locks[0].Namespace)
		j.acquire.Lease = id[:]
	}
	if c := j.cmd.GetCreateLease(); c != nil && (len(c.Lease) == 0 || j.isUnknown) {
		id := j.requests.NewLeaseID(c.Namespace)
		c.Lease = id[:]
	}
}

// judge implements job.
func (j *command) judge(now time.Duration, s *search, t Target, answer proto.Message, err error) bool {
	if len(j.unverifiedGrants) > 0 {
		return j.verifyGrants(now, s, t, answer, err)
	}
	result, ok := answer.(*leasepb.Result)
	if err == nil && ok && result.Code == leasepb.Code_RESERVED && WaitsForTransaction(j.cmd) {
		// The transaction has ended or is still pending, or the entry was applied after
		// its leader had lost the leadership.
		if len(result.BlockingLocks) > 0 && now >= j.waitEnd+LeaderTimeout {
			result = &leasepb.Result{Code: leasepb.Code_LOCK_HELD, BlockingLocks: result.BlockingLocks,
				Detail: "a request for several locks has reserved it; try again later, or ask with a longer wait"}
		} else {
			err = ErrSettled
		}
	}
	switch {
	case err == nil && !ok:
		return j.fail(api.ErrOutcomeUnknown)
	case err == nil && result.Code == leasepb.Code_NEEDS_TRANSACTION:
		s.answered()
	case err == nil && result.Code == leasepb.Code_WRONG_GROUP:
		s.failed(now, t, lease.ErrWrongGroup)
	case err == nil && result.Code == leasepb.Code_SPANS_GROUPS:
		return j.fail(unknownOrError(j.isUnknown, errParted))
	case errors.Is(err, ErrNamespaceMoving):
		s.failed(now, t, lease.ErrWrongGroup)
		j.noteLostAnswer()
	case err == nil:
		j.noteHeard(t.Group)
		return j.takeResult(s, result)
	case isSettled(err) && (j.blockedSince == 0 || now < max(j.blockedSince, j.waitEnd)+LeaderTimeout):
		j.blockedSince = cmp.Or(j.blockedSince, now)
		s.answered()
	case isSettled(err) || errors.Is(err, ErrReserved):
		return j.fail(unknownOrError(j.isUnknown, ErrReserved))
	case IsOverloaded(err) && !j.isUnknown:
		return j.fail(ErrOverloaded)
	case !maybeDone(err):
		s.failed(now, t, err)
	default:
		s.answered()           // a leader was found, and went
		s.patience = j.waitEnd // a queue entry may be worth more patience
		s.failed(now, t, err)
		j.noteLostAnswer()
	}
	return false
}

func (j *command) fail(err error) bool {
	j.err = err
	return true
}

// errParted is returned for a request for several locks of one group that are moving to
// different groups.
var errParted = &api.UnavailableError{RetryAfter: 100 * time.Millisecond, Reason: "some of the namespaces move to another group"}

func (j *command) noteLostAnswer() {
	j.isUnknown = true
	j.isDirectUnknown = j.isDirectUnknown || j.isDirect && j.attempt.SendCount == 1
}

// noteHeard lets the group forget the outcome. After a lost answer, the group must keep it: the
// earlier send, or a Cancel of it, may still arrive (R27).
func (j *command) noteHeard(group consensus.GroupID) {
	if j.isNumbered() && !j.isUnknown && (!j.isDirect || j.attempt.SendCount > 1) {
		j.requests.session.addHeard(group, &leasepb.HeardRequest{Id: j.attempt.Id, HomeHash: lease.KeyHomeHash(j.cmd)})
	}
}

// takeResult takes the result of the command, and tells whether it is the answer.
func (j *command) takeResult(s *search, r *leasepb.Result) bool {
	if j.result = r; j.mayHaveEffect(r) {
		s.endErr = api.ErrOutcomeUnknown
		return false
	}
	if r.Replayed {
		// A namespace that has moved to the home group is asked once more than necessary.
		home := lease.IDFromBytes(r.Lease).HomeHash()
		j.unverifiedGrants = slices.DeleteFunc(slices.Clone(r.Grants), func(g *leasepb.Grant) bool { return lease.HashNamespace(g.Namespace) == home })
	}
	return j.isVerified(s)
}

// mayHaveEffect tells whether an earlier send of a refused command may have taken effect. A client with
// a key is told that its grant has ended; other clients have never heard of it.
func (j *command) mayHaveEffect(r *leasepb.Result) bool {
	switch {
	case r.Code == leasepb.Code_OK || j.hasClientKey || !j.isUnknown:
		return false
	case j.isDirectUnknown: // only the group of the locks knows that others have them
		return !slices.ContainsFunc(r.BlockingLocks, func(v *leasepb.LockView) bool { return !v.Reserved })
	case j.cmd.Key != nil && (j.acquire == nil || j.acquire.OneShot != nil): // a random key keeps no earlier send from coming late
		return r.Code == leasepb.Code_LEASE_NOT_FOUND || r.Code == leasepb.Code_NOT_HOLDER
	}
	return r.Code == leasepb.Code_NOT_HOLDER && j.acquire != nil
}

// isVerified tells whether all grants are verified. If not, the search continues with the next group.
func (j *command) isVerified(s *search) bool {
	if len(j.unverifiedGrants) > 0 {
		s.moveTo(lease.HashNamespace(j.unverifiedGrants[0].Namespace))
	}
	return len(j.unverifiedGrants) == 0
}

// verifyGrants takes a group's answer about the locks that the lease has there.
func (j *command) verifyGrants(now time.Duration, s *search, t Target, answer proto.Message, err error) bool {
	v, ok := answer.(*leasepb.LeaseView)
	if err != nil || !ok {
		s.failed(now, t, err)
		return false
	}
	namespace := j.unverifiedGrants[0].Namespace
	for _, g := range j.unverifiedGrants {
		if g.Namespace == namespace && !slices.ContainsFunc(v.Locks, func(h *leasepb.Grant) bool { return h.Lock == g.Lock && h.Token == g.Token }) {
			j.unverifiedGrants = nil
			return j.takeResult(s, &leasepb.Result{Code: leasepb.Code_NOT_HOLDER, Detail: "what the first request was granted has been released since; use a new idempotency key"})
		}
	}
	j.unverifiedGrants = slices.DeleteFunc(j.unverifiedGrants, func(g *leasepb.Grant) bool { return g.Namespace == namespace })
	return j.isVerified(s)
}

// canBeDirect tells whether the first send of an acquire is an AcquireQuery: the locks are in one
// namespace, in another group than the home of the lease.
func (j *command) canBeDirect(t *Topology) bool {
	if j.acquire == nil || j.acquire.OneShot != nil || j.cmd.Key != nil {
		return false
	}
	namespace := j.acquire.Locks[0].Namespace
	return t.Ring.GroupForHash(lease.HashNamespace(namespace)) != t.Ring.GroupForHash(lease.IDFromBytes(j.acquire.Lease).HomeHash()) &&
		!slices.ContainsFunc(j.acquire.Locks, func(l *leasepb.LockRequest) bool { return l.Namespace != namespace || l.Resize })
}

// leave implements job. A numbered acquire that may have been applied is cancelled.
func (j *command) leave(now time.Duration, why leaving, open bool) (then job, until time.Duration) {
	if open {
		j.noteLostAnswer()
	}
	j.err = unknownOrError(j.isUnknown || len(j.unverifiedGrants) > 0, why.err)
	switch {
	case !j.isUnknown || j.acquire == nil || !j.isNumbered():
		return nil, 0
	case why.gone:
		return j.newCancellation(why.err), now + GoneWithin
	}
	return j.newCancellation(why.err), now + settleWithin
}

// cancellation is the job of the Cancel of an acquire. The error of the acquire is ErrOutcomeUnknown,
// unless the group answers that it was never granted.
type cancellation struct {
	Message
	of  *command
	why error
}

func (j *command) newCancellation(why error) *cancellation {
	first := j.acquire.Locks[0]
	cancel := &leasepb.Cancel{
		Lease: j.acquire.Lease, Lock: &leasepb.LockRef{Namespace: first.Namespace, Lock: first.Lock},
		Attempt: j.attempt, Reason: leasepb.CancelReason_CANCEL_CLIENT_GONE, WasDirect: j.isDirectUnknown,
	}
	for _, l := range j.acquire.Locks[1:] {
		if l.Namespace == first.Namespace {
			cancel.OtherLocks = append(cancel.OtherLocks, l.Lock)
		}
	}
	cmd := &leasepb.Command{AtUnixMs: j.cmd.AtUnixMs, Format: j.cmd.Format, Request: j.attempt, Op: &leasepb.Command_Cancel{Cancel: cancel}}
	return &cancellation{Message: Message{Command: cmd}, of: j, why: why}
}

// judge implements job.
func (j *cancellation) judge(now time.Duration, s *search, t Target, answer proto.Message, err error) bool {
	r, _ := answer.(*leasepb.Result)
	switch {
	case r.GetCode() == leasepb.Code_RESERVED || len(r.GetGrants()) > 0:
		err = ErrLeaderChanged // a leader would have continued the Cancel
	case r.GetCancelled() && now < j.of.waitEnd+maxRepeatDelay:
		j.of.err = j.why
	}
	return j.Message.judge(now, s, t, answer, err)
}

// QueryRequest is the job of a query, or of a command for the system group, which may be applied twice.
type QueryRequest struct {
	Query   proto.Message
	Command []byte // instead of Query
	answer  proto.Message
	Err     error
	// isUnknown is set if an earlier attempt may have changed the lease or the system group.
	isUnknown bool
}

func (j *QueryRequest) question(time.Duration, Target) Question {
	return Question{Query: j.Query, Command: j.Command}
}

// changes reports whether the request changes a lease or the system group.
func (j *QueryRequest) changes() bool {
	_, changesTTL := j.Query.(*shardpb.ChangeTTL)
	return changesTTL || j.Command != nil
}

func (j *QueryRequest) judge(now time.Duration, s *search, t Target, answer proto.Message, err error) bool {
	switch {
	case err == nil:
		j.answer = answer
		return true
	case errors.Is(err, lease.ErrLeaseNotFound), errors.Is(err, ErrSnapshotInterrupted), errors.Is(err, ErrBackupBusy), errors.Is(err, errAnswerTooLarge):
		j.Err = err
		return true
	case IsOverloaded(err) && j.Command == nil:
		j.Err = ErrOverloaded
		return true
	case errors.Is(err, ErrMalformed):
		j.Err = errOldLeader
		return true
	}
	j.isUnknown = j.isUnknown || j.changes() && maybeDone(err)
	s.failed(now, t, err)
	return false
}

func (j *QueryRequest) leave(_ time.Duration, why leaving, open bool) (job, time.Duration) {
	j.Err = unknownOrError(j.isUnknown || open && j.changes(), why.err)
	return nil, 0
}

// WaitsForTransaction tells whether the sender of a command wants to wait for the end of a
// transaction that blocks it.
func WaitsForTransaction(cmd *leasepb.Command) bool {
	switch op := cmd.Op.(type) {
	case *leasepb.Command_Release:
		return op.Release.Multi || op.Release.WaitForIntents // other senders first ask the home group to abort it
	case *leasepb.Command_Prepare:
		return op.Prepare.WaitForIntents
	}
	return true
}

// homeOf returns the hash of the namespace to which a command goes first. several tells
// that the command may concern other groups too.
func homeOf(ring *ring.Ring, cmd *leasepb.Command) (hash uint64, several bool) {
	switch op := cmd.Op.(type) {
	case *leasepb.Command_CreateLease:
		return lease.HashNamespace(op.CreateLease.Namespace), false
	case *leasepb.Command_Acquire:
		if op.Acquire.OneShot != nil {
			return lease.HashNamespace(op.Acquire.Locks[0].Namespace), false
		}
		return lease.IDFromBytes(op.Acquire.Lease).HomeHash(), false
	case *leasepb.Command_Release:
		home := lease.IDFromBytes(op.Release.Lease).HomeHash()
		for _, l := range op.Release.Locks {
			several = several || ring.GroupForHash(lease.HashNamespace(l.Namespace)) != ring.GroupForHash(home)
		}
		return home, several || len(op.Release.Locks) == 0
	case *leasepb.Command_EndLease:
		return lease.IDFromBytes(op.EndLease.Lease).HomeHash(), false
	case *leasepb.Command_Cancel:
		return lease.HashNamespace(op.Cancel.Lock.GetNamespace()), false
	case *leasepb.Command_ForceRelease:
		return lease.HashNamespace(op.ForceRelease.Lock.GetNamespace()), false
	}
	panic(fmt.Sprintf("no client sends %T", cmd.Op))
}
