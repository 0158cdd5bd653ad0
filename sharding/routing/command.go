package routing

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"lockd/api"
	"lockd/consensus"
	"lockd/internal/formats"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/ring"
	"lockd/sharding/shardpb"
)

// Every request completes at most five seconds after its wait. ResponseTimeout is the time for the leader's response.
// If none arrives, cancelTimeout is the time for cancelling the request's entry in a queue.
const (
	ResponseTimeout = 3500 * time.Millisecond
	cancelTimeout   = 1400 * time.Millisecond
	// GoneWithin is how long a queue entry is followed after its client has disconnected.
	GoneWithin = 10 * time.Second
	// maxRetryDelay is how long after its wait a process relies on the group to remember a request
	// (R27). Only a pause of the process takes so long.
	maxRetryDelay = lease.KeyRetention / 2
)

// command is the job that has a client's command applied exactly once, although responses get lost and leaders change.
//
// The group remembers the outcome under the command's Idempotency-Key, or else under a number that this node gives it.
// So the job can send the command again until it gets a response (R8, R27). Most commands need one send. An acquire
// can need further steps, each of which is a state of retryTable:
//
//   - If its lease has its home in another group, it is registered there, and its grant is confirmed there (R29).
//   - If its result is replayed, the grants in other groups are verified, because they may have been released since.
//   - If it is abandoned, it is cancelled. Otherwise it could be granted to a client that never learns of it.
//
// buildRequest returns the message for the current state. handleResponse looks up the next state in the table.
type command struct {
	requests *Requests
	cmd      *leasepb.Command
	acquire  *leasepb.Acquire // of cmd, or nil
	attempt  *leasepb.Attempt // the number of the request, and of its last send
	waitEnd  time.Duration    // when the wait of acquire is over
	// blockedSince is when a transaction first blocked the command, or 0 if none has.
	blockedSince time.Duration
	state        state
	sentTo       consensus.GroupID // of the last send
	ticket       uint64            // from the last NEEDS_REGISTRATION
	// earlyRead was started with the first send. It is nil once it is used, or known to be of no use.
	earlyRead *earlyRead
	// cancel is the Cancel of the acquire, and cancelCause the error for an acquire that was never granted.
	cancel      *leasepb.Command
	cancelCause error
	// unverifiedGrants are grants of a replayed result in other groups. Before the job completes, it
	// queries these groups whether the lease still holds them.
	unverifiedGrants []*leasepb.Grant
	// fullNamespace is the namespace because of which cmd may not create records, or "".
	fullNamespace string

	result *leasepb.Result
	err    error
}

func newCommand(requests *Requests, cmd *leasepb.Command, now time.Duration) *command {
	c := &command{
		requests: requests, cmd: cmd, acquire: cmd.GetAcquire(), attempt: requests.NewAttempt(),
		waitEnd: now, state: sending,
	}
	cmd.Format = max(cmd.Format, formats.Oldest)
	if cmd.GetCancel() == nil {
		cmd.Request = c.attempt
	}
	if c.acquire != nil {
		c.waitEnd += time.Duration(c.acquire.WaitMs) * time.Millisecond
		c.acquire.Attempt = c.attempt
	}
	return c
}

// isNumbered reports whether the group remembers the outcome under the number of the request.
func (c *command) isNumbered() bool { return c.cmd.Request != nil && c.cmd.Key == nil }

// answer returns the result of a command that has completed, or its error.
func (c *command) answer() (*leasepb.Result, error) {
	if c.err != nil {
		return nil, c.err
	}
	if err := lease.ResultError(c.result); err != nil {
		if c.fullNamespace != "" {
			err = blameNamespace(c.fullNamespace, err)
		}
		return nil, err
	}
	if c.acquire != nil {
		c.sortGrants(c.result.Grants)
		c.result.Attempt = c.attempt
	}
	return c.result, nil
}

// sortGrants puts grants in the order of the request. If several attempts of a lease waited together, the group
// returns the grants to all of them in the order of the first.
func (c *command) sortGrants(grants []*leasepb.Grant) {
	position := func(g *leasepb.Grant) int {
		return slices.IndexFunc(c.acquire.Locks, func(l *leasepb.LockRequest) bool {
			return l.Namespace == g.Namespace && l.Lock == g.Lock
		})
	}
	slices.SortStableFunc(grants, func(a, b *leasepb.Grant) int { return cmp.Compare(position(a), position(b)) })
}

// buildRequest implements job. It returns the message of the current state.
func (c *command) buildRequest(now time.Duration, t Target) ReplicaRequest {
	switch c.state {
	case verifying:
		namespaces := []string{c.unverifiedGrants[0].Namespace}
		return ReplicaRequest{Query: &shardpb.RemoteLeaseQuery{Lease: c.result.Lease, Namespaces: namespaces}}
	case registering, registeringInDoubt:
		register := lease.RegisterCommand(c.cmd, c.ticket)
		register.Format = c.cmd.Format // the home group may not have applied an entry of this format yet
		return ReplicaRequest{Command: shardpb.MustMarshal(register)}
	case confirming, confirmingInDoubt:
		if c.earlyRead != nil {
			return ReplicaRequest{awaited: &c.earlyRead.sideRequests}
		}
		return ReplicaRequest{Query: &shardpb.ConfirmLeaseQuery{Lease: c.acquire.Lease, Grants: c.result.Grants}}
	case cancelling, undoing:
		return ReplicaRequest{Command: shardpb.MustMarshal(c.cancel)}
	}
	return c.buildCommand(now, t.Group)
}

// buildCommand returns the client's command itself, for its first send or for a retry.
func (c *command) buildCommand(now time.Duration, to consensus.GroupID) ReplicaRequest {
	c.prepareSend(now)
	c.sentTo = to
	if c.attempt.SendCount == 1 && c.expectsRemoteLease(to) {
		c.earlyRead = c.requests.startEarlyRead(now, c.acquire) // saves the confirmation a round trip
	}
	if c.isNumbered() && c.cmd.Heard == nil {
		c.cmd.Heard = c.requests.session.takeHeard(to) // acknowledges the outcomes of earlier commands
	}
	return ReplicaRequest{Command: shardpb.MustMarshal(c.cmd)}
}

// expectsRemoteLease reports whether the result of a send to a group will probably need a confirmation.
func (c *command) expectsRemoteLease(to consensus.GroupID) bool {
	return c.acquire.GetForLockGroup() && c.acquire.Withdrawal == nil &&
		c.requests.Topology().Ring.GroupForHash(c.leaseHash()) != to
}

// prepareSend updates the command for its next send. An acquire gets only the rest of its wait. Each send that may
// create a lease has a new id for it: otherwise a delayed send could bring back a lease that has already expired.
func (c *command) prepareSend(now time.Duration) {
	c.attempt.SendCount++
	if c.acquire.GetWaitMs() > 0 {
		left := c.waitEnd - now + time.Millisecond - 1 // rounded up
		c.acquire.WaitMs = max(1, left.Milliseconds())
	}
	if c.acquire.GetOneShot() != nil {
		id := c.requests.NewLeaseID(c.acquire.Locks[0].Namespace)
		c.acquire.Lease = id[:]
	}
	if create := c.cmd.GetCreateLease(); create != nil && (len(create.Lease) == 0 || c.state == inDoubt) {
		id := c.requests.NewLeaseID(create.Namespace)
		create.Lease = id[:]
	}
}

// handleResponse implements job. It carries out the part of an action that needs the data of the command.
func (c *command) handleResponse(now time.Duration, search *leaderSearch, r response) bool {
	r = c.classify(now, r)
	act := c.state.advance(now, search, r)
	c.err = r.errorFor(act)
	switch act {
	case acknowledge:
		c.acknowledge()
	case failOver:
		search.patience = c.waitEnd
	case register:
		c.earlyRead = nil // Register can start the TTL of a one-shot lease
		search.moveTo(c.leaseHash())
	case sendRegistered:
		if !c.acquire.ForLockGroup { // the home group has refused the key, so the registration has no ticket (R29)
			c.acquire.ForLockGroup, c.acquire.Registration = true, nil
		}
		search.moveTo(lease.KeyHomeHash(c.cmd))
	case sendHome:
		c.acquire.ForLockGroup, c.acquire.Registration = false, nil
		search.moveTo(c.leaseHash())
	case confirmLease:
		search.moveTo(c.leaseHash())
		// The locks are granted, and an unconfirmed lease must not occupy them for the rest of its wait.
		search.deadline = min(search.deadline, now+ResponseTimeout)
	case verifyGrants:
		search.moveTo(lease.HashNamespace(c.unverifiedGrants[0].Namespace))
	case revokeGrant:
		if !c.beginCancel(now, search, r) {
			c.state = finished
		}
	case cancelAcquire:
		if !c.beginCancel(now, search, r) {
			c.state, c.err = finished, api.ErrOutcomeUnknown
		}
	case detach:
		c.cancelInBackground(now)
	}
	return c.state == finished
}

// acknowledge lets the group forget the outcome of a numbered command.
func (c *command) acknowledge() {
	if c.isNumbered() {
		heard := &leasepb.HeardRequest{Id: c.attempt.Id, HomeHash: lease.KeyHomeHash(c.cmd)}
		c.requests.session.addHeard(c.sentTo, heard)
	}
}

// leaseHash returns the hash of the home namespace of an acquire's lease.
func (c *command) leaseHash() uint64 { return lease.IDFromBytes(c.acquire.Lease).HomeHash() }

// WaitsForTransaction reports whether the sender of a command wants to wait for the end of a
// transaction that blocks it.
func WaitsForTransaction(cmd *leasepb.Command) bool {
	switch op := cmd.Op.(type) {
	case *leasepb.Command_Release:
		// Other senders first have the home group abort the transaction.
		return op.Release.Multi || op.Release.WaitForIntents
	case *leasepb.Command_Prepare:
		return op.Prepare.WaitForIntents
	}
	return true
}

// homeOf returns the hash of the namespace to which a command goes first, and whether the command may concern other
// groups too.
func homeOf(ring *ring.Ring, cmd *leasepb.Command) (hash uint64, maySpanGroups bool) {
	switch op := cmd.Op.(type) {
	case *leasepb.Command_CreateLease:
		return lease.HashNamespace(op.CreateLease.Namespace), false
	case *leasepb.Command_Acquire:
		if op.Acquire.OneShot != nil || op.Acquire.ForLockGroup {
			return lease.HashNamespace(op.Acquire.Locks[0].Namespace), false
		}
		return lease.IDFromBytes(op.Acquire.Lease).HomeHash(), false
	case *leasepb.Command_Release:
		home := lease.IDFromBytes(op.Release.Lease).HomeHash()
		for _, l := range op.Release.Locks {
			if ring.GroupForHash(lease.HashNamespace(l.Namespace)) != ring.GroupForHash(home) {
				maySpanGroups = true
			}
		}
		return home, maySpanGroups || len(op.Release.Locks) == 0
	case *leasepb.Command_EndLease:
		return lease.IDFromBytes(op.EndLease.Lease).HomeHash(), false
	case *leasepb.Command_Cancel:
		return lease.HashNamespace(op.Cancel.Lock.GetNamespace()), false
	case *leasepb.Command_ClearRank:
		return lease.HashNamespace(op.ClearRank.Lock.GetNamespace()), false
	case *leasepb.Command_ForceRelease:
		return lease.HashNamespace(op.ForceRelease.Lock.GetNamespace()), false
	}
	panic(fmt.Sprintf("no client sends %T", cmd.Op))
}
