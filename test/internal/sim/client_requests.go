package sim

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/test/internal/history"
	"lockd/test/internal/users"
)

// This file carries out the requests of package users, and compares the answers with the
// reference model.

// Send implements users.Cluster.
func (c *simulatedClient) Send(r *users.Request) {
	s := c.sim
	op := &r.Operations[0]
	at, id, called := int(r.NodeNumber%uint64(len(s.nodes))), leaseIDOf(op.Lease), s.now
	var o requestOutcome
	switch op.Kind {
	case history.KindAcquire:
		o = c.sendAcquire(at, r, newAcquireCommand(r))
	case history.KindWithdraw:
		o = c.sendWithdrawal(at, r, newAcquireCommand(r))
	case history.KindKeepalive:
		o = c.renewLease(at, id)
	case history.KindRead, history.KindVerify:
		o = c.readAndCheckLock(at, op)
	case history.KindList:
		o = c.listLocks(at, op.Namespace)
	case history.KindRelease:
		cmd := newCommand(r)
		cmd.Ending = s.drawReport()
		o = c.sendCommand(at, cmd, 0, 0, string(op.Kind))
	default:
		o = c.sendCommand(at, newCommand(r), 0, 0, string(op.Kind))
	}
	r.Outcome = o.kind
	for _, view := range o.locks {
		s.reference.checkSlotsOfHolders(view)
	}
	switch {
	case op.Kind == history.KindForceRelease:
		l := s.reference.lockHistories[lockName{op.Namespace, op.Lock}]
		op.Answer.IsInParts = l != nil && l.partlyForcedAt >= called
	case op.Kind == history.KindRevoke && o.kind == history.OutcomeDone:
		for name, l := range s.reference.lockHistories {
			if _, holds := l.holders[id]; holds {
				s.reportViolation("R22: the end of lease %s is acknowledged, and the lease still holds %v", id, name)
			}
		}
		s.eventCounts["lease ends acknowledged"]++
	}
	noteAnswer(r, &o)
	if o.kind == history.OutcomeLeaseGone || len(r.NotHeld) > 0 {
		s.noteLeaseEndInParts(r)
	}
	if op.Kind == history.KindRelease {
		for i := range r.Operations {
			c.checkRelease(r, &r.Operations[i], called)
		}
	}
	for i := range r.Operations {
		op := &r.Operations[i]
		if op.TTL > 0 {
			op.TTL = certainDuration(op.TTL)
		}
		if op.LongTTL > 0 {
			op.LongTTL = certainDuration(op.LongTTL)
		}
	}
}

// noteLeaseEndInParts marks the locks of a request that its ended lease still holds. Only a small budget excuses that:
// the default one covers all locks of a simulated lease.
func (s *Sim) noteLeaseEndInParts(r *users.Request) {
	for i := range r.Operations {
		op := &r.Operations[i]
		id, l := leaseIDOf(op.Lease), s.reference.lockHistories[lockName{op.Namespace, op.Lock}]
		if s.recordBudget() != 0 && l != nil && l.holders[id] != nil && s.reference.leaseLifetime(id).endedAt != 0 {
			op.Answer.IsInParts = true
		}
	}
}

// leaseIDOf returns the id of a lease in a history, "" for none.
func leaseIDOf(text string) lease.ID {
	id, err := lease.ParseID(text)
	if err != nil && text != "" {
		panic(err)
	}
	return id
}

// newCommand returns the command of a request that is no acquire.
func newCommand(r *users.Request) *leasepb.Command {
	op := &r.Operations[0]
	id := leaseIDOf(op.Lease)
	switch op.Kind {
	case history.KindCreate:
		return &leasepb.Command{Op: &leasepb.Command_CreateLease{CreateLease: &leasepb.CreateLease{
			Namespace: op.Namespace, New: &leasepb.NewLease{TtlMs: r.Lease.TTL.Milliseconds(), LockDelayMs: r.Lease.LockDelay.Milliseconds()},
		}}}
	case history.KindRelease:
		release := &leasepb.Release{Lease: id[:], Multi: len(r.Operations) > 1}
		for _, op := range r.Operations {
			ref := &leasepb.ReleaseRef{Namespace: op.Namespace, Lock: op.Lock, Token: uint64(op.Token)}
			release.Locks = append(release.Locks, ref)
		}
		if release.Multi {
			release.Namespace = op.Namespace
		}
		return &leasepb.Command{Key: idempotencyKeyOf(r), Op: &leasepb.Command_Release{Release: release}}
	case history.KindClearRank:
		lock := &leasepb.LockRef{Namespace: op.Namespace, Lock: op.Lock}
		return &leasepb.Command{Op: &leasepb.Command_ClearRank{ClearRank: &leasepb.ClearRank{Lock: lock}}}
	case history.KindForceRelease:
		return &leasepb.Command{Op: &leasepb.Command_ForceRelease{ForceRelease: &leasepb.ForceRelease{
			Lock: &leasepb.LockRef{Namespace: op.Namespace, Lock: op.Lock}, Reason: "test",
		}}}
	}
	end := &leasepb.EndLease{Lease: id[:], Forced: r.IsForced}
	return &leasepb.Command{Op: &leasepb.Command_EndLease{EndLease: end}}
}

func newAcquireCommand(r *users.Request) *leasepb.Command {
	a, id := &leasepb.Acquire{WaitMs: r.Wait.Milliseconds(), Supersede: r.Supersedes}, leaseIDOf(r.Lease.ID)
	a.Any, a.Rank = r.WantsAny(), uint64(r.Rank)
	if r.Lease.ID == "" {
		a.OneShot = &leasepb.NewLease{Owner: r.Owner, TtlMs: r.Lease.TTL.Milliseconds()}
	} else {
		a.Lease, a.Owner = id[:], r.Owner
	}
	for _, op := range r.Operations {
		a.Locks = append(a.Locks, &leasepb.LockRequest{
			Namespace: op.Namespace, Lock: op.Lock, Mode: commandMode(op.Requested.Mode), Permits: max(1, int64(op.Requested.Permits)), Limit: int64(op.Requested.PermitLimit),
			Slots: op.WantsSlots, Pool: op.Pool,
		})
	}
	return &leasepb.Command{Key: idempotencyKeyOf(r), Op: &leasepb.Command_Acquire{Acquire: a}}
}

// idempotencyKeyOf returns nil for a request without a key.
func idempotencyKeyOf(r *users.Request) *leasepb.IdempotencyKey {
	if r.IdempotencyKey == "" {
		return nil
	}
	key := &leasepb.IdempotencyKey{Hash: make([]byte, 16), BodyHash: make([]byte, 16)}
	copy(key.Hash, r.IdempotencyKey)
	copy(key.BodyHash, r.IdempotencyKey)
	return key
}

// sendAcquire sends an acquire, and lets the reference model follow it.
func (c *simulatedClient) sendAcquire(at int, r *users.Request, cmd *leasepb.Command) requestOutcome {
	cmd.MaxKeyBytes = c.sim.keyBudget()
	cmd.KeyReserveIsFull = cmd.MaxKeyBytes > 0 // or the few keys of a run would all fit into the reserve
	isTransaction := slices.ContainsFunc(r.Operations, func(op history.Operation) bool {
		return op.Namespace != r.Operations[0].Namespace
	})
	if r.WithdrawsAfter > 0 {
		c.sim.reference.ignoredKeys[string(cmd.Key.Hash)] = true
	}
	tracked := c.sim.trackedAcquire(r.Owner)
	tracked.firstSentAt, tracked.isForSingleLock = cmp.Or(tracked.firstSentAt, c.sim.now), len(r.Operations) == 1
	tracked.answeredNotDone, tracked.mayHaveEarlierAttempt = false, r.IsRepeated
	tracked.mayBeTransaction, tracked.ownerIsShared = isTransaction, r.HasTwin || tracked.hasRenamedEntry
	tracked.supersedes, tracked.rank = r.Supersedes, uint64(r.Rank)
	tracked.alternatives = alternativesOf(cmd.GetAcquire())
	return c.sendCommand(at, cmd, r.Wait, r.LeavesAfter, r.Owner)
}

// sendWithdrawal withdraws an acquire as package httpapi does.
func (c *simulatedClient) sendWithdrawal(at int, r *users.Request, cmd *leasepb.Command) requestOutcome {
	return c.sendRequest(at, 0, 0, func(n *simulatedNode, answer func(requestOutcome)) func() {
		lease.MakeWithdrawal(cmd.GetAcquire())
		e, result, err := n.clusterCore.NewCommand(cmd)
		return n.runClientRequest(e, err, answer, func() {
			o := toRequestOutcome(result())
			n.traceEvent("withdrawal", uint64(e.Group()), 0, func() string { return fmt.Sprint(r.Owner, " ", o.err) })
			switch o.kind {
			case history.OutcomeWithdrawn:
				c.sim.checkWithdrawal(r.Owner, leaseIDOf(r.Lease.ID))
				o.kind = history.OutcomeDone
			case history.OutcomeGranted, history.OutcomeDone:
				c.sim.reportViolation("R30: the withdrawal of %s is carried out as an acquire", r.Owner)
			}
			answer(o)
		})
	})
}

// certainDuration is the true time that surely passes while a node's clock measures d. It
// is never 0, because 0 means "no TTL" in a history.
func certainDuration(d time.Duration) time.Duration {
	return max(time.Nanosecond, time.Duration(float64(d)/maxClockRate))
}

// noteAnswer copies the leases, tokens and holders of an answer to its request.
func noteAnswer(r *users.Request, o *requestOutcome) {
	op := &r.Operations[0]
	if len(o.locks) == 1 && len(r.Operations) == 1 && op.Kind != history.KindList {
		op.Answer.Holders = toHistoryHolders(o.locks[0])
	}
	switch {
	case o.kind == history.OutcomeGranted:
		r.Lease.ID = lease.IDFromBytes(o.result.Lease).String()
		granted := r.GrantedOperations(o.result.Grants[0].Lock)
		for i := range granted {
			op := &granted[i]
			op.Lease, op.Token = r.Lease.ID, int64(o.result.Grants[i].Token)
			op.TTL = history.ReliableDuration(o.result.WaitedMs, o.result.ExpiresInMs)
			op.Answer.Slots = toHistorySlots(o.result.Grants[i].Slots, o.result.Grants[i].Resources)
		}
	case o.kind == history.OutcomeSuperseded:
		op.Answer.Successor = o.successor
	case o.kind != history.OutcomeDone:
	case op.Kind == history.KindRelease:
		r.Outcome = history.OutcomeReleased
		for _, l := range o.result.NotHeld {
			r.NotHeld = append(r.NotHeld, history.HoldRef{Namespace: l.Namespace, Lock: l.Lock})
		}
	case op.Kind == history.KindCreate:
		r.Lease.ID = lease.IDFromBytes(o.result.Lease).String()
		op.Lease, op.TTL = r.Lease.ID, history.ReliableDuration(0, o.result.ExpiresInMs)
	case op.Kind == history.KindKeepalive:
		op.TTL = history.ReliableDuration(0, o.result.ExpiresInMs)
	case op.Kind == history.KindForceRelease, op.Kind == history.KindRevoke:
		for _, g := range o.result.Released {
			if g.Token != 0 {
				op.Answer.EndedHolds = append(op.Answer.EndedHolds, history.HoldRef{Namespace: g.Namespace, Lock: g.Lock, Token: int64(g.Token)})
			}
		}
	case op.Kind == history.KindRead, op.Kind == history.KindVerify:
		op.Answer.LastToken, op.Answer.IsValid = int64(o.locks[0].LastToken), o.locks[0].Found
		for _, h := range op.Answer.Holders {
			if h.Token == op.Token {
				op.Answer.Slots = h.Slots
			}
		}
	case op.Kind == history.KindList:
		for _, l := range o.locks {
			if !isPaced(l.Lock) { // the history does not have its grants
				op.Answer.ListedLocks = append(op.Answer.ListedLocks, history.ListedLock{Lock: l.Lock, Holders: toHistoryHolders(l)})
			}
		}
	}
}

func toHistoryHolders(l *leasepb.LockView) (holders []history.Holder) {
	for _, h := range l.Holders {
		holders = append(holders, history.Holder{
			Lease: lease.IDFromBytes(h.Lease).String(), Owner: users.IdentifyingOwner(h.Owner), Mode: historyMode(h.Mode), Permits: int(h.Permits), Token: int64(h.Token),
			Slots: toHistorySlots(h.Slots, h.Resources),
		})
	}
	return holders
}

// checkRelease compares the answer to a release with the reference model.
func (c *simulatedClient) checkRelease(r *users.Request, op *history.Operation, called time.Duration) {
	s, outcome := c.sim, r.OutcomeOf(op)
	if len(r.Operations) > 1 {
		s.eventCounts["locks released together: "+string(outcome)]++
	}
	k := grantKey{lockName{op.Namespace, op.Lock}, leaseIDOf(op.Lease), uint64(op.Token)}
	isGone := outcome == history.OutcomeLeaseGone || outcome == history.OutcomeNotHolder
	if s.reference.grantRecord(k).releasedAt > called && !r.IsRepeated && isGone {
		s.reportViolation("S6: the first release of %v by %s was answered with %s, although it had ended the grant",
			k.lock, k.lease, outcome)
	}
	// Other groups release the locks of an ended lease when its Drop arrives (R22), but
	// clients are told at once that the lease is gone.
	isDropping := outcome == history.OutcomeLeaseGone && s.reference.leaseLifetime(k.lease).endedAt != 0
	if (isGone || outcome == history.OutcomeReleased) && !isDropping && s.reference.isHeldUnderToken(k.lock, k.lease, k.token) {
		s.reportViolation("S6: a release of %v by %s was answered with %s, although the lease still holds the lock under token %d",
			k.lock, k.lease, outcome, k.token)
	}
}

// lockReading is the result of a read. comparableView is that of the reference model.
type lockReading struct {
	index, lastToken uint64
	comparableView   string
}

// changeWaitTime is how long some reads wait for a change of the lock.
const changeWaitTime = time.Second

// readAndCheckLock reads a lock, at times with a wait for its next change, and compares
// the result with earlier reads.
func (c *simulatedClient) readAndCheckLock(at int, op *history.Operation) requestOutcome {
	s, name, called := c.sim, lockName{op.Namespace, op.Lock}, c.sim.now
	last := s.reference.newestReadings[name]
	read := api.LockRead{Namespace: op.Namespace, Lock: op.Lock, Stale: op.IsStale, Token: uint64(op.Token)}
	if last.comparableView != "" && op.Kind == history.KindRead && !op.IsStale && s.randomChance(0.4) {
		read.AfterIndex, read.Wait = last.index, changeWaitTime
	}
	o := c.readLock(at, read)
	if o.kind != history.OutcomeDone || op.IsStale {
		return o
	}
	view := o.locks[0]
	if view.Index < last.index || view.LastToken < last.lastToken {
		s.reportViolation("a read goes back: client %d reads %v at index %d with last token %d, after it has read index %d and token %d", op.Client, name, view.Index, view.LastToken, last.index, last.lastToken)
	}
	if read.Wait > 0 {
		s.eventCounts["reads that waited"]++
		// Two clocks may differ by one percent.
		if waited := s.now - called; view.Index <= read.AfterIndex && waited < changeWaitTime*98/100 {
			s.reportViolation("client %d waited for a change of %v after index %d, and got index %d after %v", op.Client, name, read.AfterIndex, view.Index, waited)
		}
	}
	if op.Kind != history.KindRead {
		return o // its view has another field
	}
	now := lockReading{view.Index, view.LastToken, s.reference.comparableView(view)}
	switch newest := s.reference.newestReadings[name]; {
	case now.index > newest.index:
		s.reference.newestReadings[name] = now
	case now.index == newest.index && newest.comparableView != "" && now.comparableView != newest.comparableView:
		s.reportViolation("client %d reads %v at index %d as %s; an earlier read of the same index was %s", op.Client, name, now.index, now.comparableView, newest.comparableView)
	}
	return o
}
