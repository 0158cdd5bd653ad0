package datagroup

import (
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/internal/overload"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/shardpb"
)

// When commands arrive faster than a group applies them, keepalives would wait behind them, and holders would lose
// their locks. So the replica bounds the entries in progress, serves renewals first, and refuses, or sheds, new work
// that has waited too long (R35). This file tells it which requests are which. New work is an acquire or a new lease of
// which the group has no trace. A retry that it recognizes is spared, because the first copy may have taken effect.

const (
	// windowBytes has room for about 20 full batches or 2,000 single commands, which take tens of milliseconds to apply.
	windowBytes = 256 << 10
	// maxQueueAge is half of the shortest grace period, so that a retry reaches its place in a lock's queue (R13).
	maxQueueAge = 500 * time.Millisecond
	// homeHashBytes is the size of the hash with which a lease.ID begins.
	homeHashBytes = 8
)

var _ overload.Machine = (*Shard)(nil)

// OverloadPolicy tells the replica which requests go first, and which it may refuse (R35).
func (s *Shard) OverloadPolicy() *overload.Policy { return s.policy }

func (s *Shard) newOverloadPolicy() *overload.Policy {
	return &overload.Policy{
		WindowBytes: windowBytes, MaxAge: maxQueueAge, Examine: s.examine, IsUrgent: isRenewal, Precedence: precedence,
		MayDefer: s.mayDefer, Patience: s.patience, HasBacklog: s.hasBacklog,
	}
}

func (s *Shard) hasBacklog() bool { return s.config.Host != nil && s.config.Host.HasBacklog() }

func isRenewal(query any) bool {
	switch query.(type) {
	case *shardpb.KeepaliveQuery, *shardpb.HeldLocksQuery, *shardpb.ChangeTTL:
		return true
	}
	return false
}

func (s *Shard) examine(data []byte) overload.Request {
	cmd, err := lease.DecodeCommand(data)
	if err != nil { // Apply reports it
		return overload.Request{Shed: func() ([]byte, func(any) any) { return data, nil }}
	}
	return overload.Request{Keys: retryKeys(cmd), Shed: func() ([]byte, func(any) any) { return s.shed(cmd, data) }}
}

// retryKeys returns what a command has in common with its retries, and with further requests of its wait. A collision
// only spares a request.
func retryKeys(cmd *leasepb.Command) (keys []string) {
	for _, id := range [][]byte{cmd.Key.GetHash(), cmd.Key.GetCanonicalHash(), cmd.GetBatch().GetLane()} {
		if len(id) > 0 {
			keys = append(keys, string(id))
		}
	}
	if a := cmd.GetAcquire(); a.GetOneShot() == nil {
		for _, l := range a.GetLocks() {
			keys = append(keys, string(a.Lease)+l.GetNamespace()+"/"+l.GetLock())
		}
	}
	return keys
}

// shed implements overload.Request.Shed for a command and its encoding.
func (s *Shard) shed(cmd *leasepb.Command, data []byte) (rest []byte, complete func(any) any) {
	isNew := s.State.NewWork(cmd)
	switch {
	case !slices.Contains(isNew, true), s.leader != nil && s.leader.transactionWindow.hasCopyOf(cmd):
		return data, nil
	case cmd.GetCreateLease() != nil:
		s.noteShed(overload.Lease, 1)
		return nil, nil
	case !slices.Contains(isNew, false):
		s.noteShed(overload.Acquire, len(isNew))
		return nil, nil
	}
	// An entry may have any part of a batch. The lane records nothing for the other positions (R31).
	batch := cmd.GetBatch()
	var kept []*leasepb.BatchOperation
	for i, op := range batch.Operations {
		if !isNew[i] {
			kept = append(kept, op)
		}
	}
	batch.Operations = kept
	s.noteShed(overload.Acquire, len(isNew)-len(kept))
	return shardpb.MustMarshal(cmd), func(result any) any {
		if r, ok := result.(*leasepb.Result); ok && r.GetCode() == leasepb.Code_OK {
			return &leasepb.Result{Outcomes: withShedOutcomes(r.Outcomes, isNew)}
		}
		return result
	}
}

// checkNewWork answers a node that has room only for further requests of queued waits, or that limits the withdrawals
// of unknown keys.
func (s *Shard) checkNewWork(q *shardpb.NewWorkQuery) queryReply {
	if !s.State.OwnsHash(q.Hash) {
		return queryReply{err: lease.ErrWrongGroup}
	}
	cmd := q.Command
	if cmd.GetAcquire().GetWithdrawal() != nil {
		cmd = acquireOfUnknownLease(cmd)
	}
	if cmd.GetAcquire() == nil || s.State.NewWork(cmd)[0] {
		return queryReply{message: &leasepb.Result{Code: leasepb.Code_UNAVAILABLE}}
	}
	return queryReply{message: &leasepb.Result{Code: leasepb.Code_OK}}
}

// acquireOfUnknownLease returns an acquire that is new work exactly if a withdrawal would store a new key (R30). The
// withdrawn acquire itself would also count as known if its lease holds one of the locks, so a holder could store any
// number of keys. The key depends only on the lease's home, so the rest of the id is cleared.
func acquireOfUnknownLease(withdrawal *leasepb.Command) *leasepb.Command {
	cmd := proto.CloneOf(withdrawal)
	a := cmd.GetAcquire()
	var unknown lease.ID
	copy(unknown[:homeHashBytes], a.Lease)
	a.Withdrawal, a.Lease = nil, unknown[:]
	return cmd
}

// withShedOutcomes returns the outcomes of a whole batch, given those of its applied operations.
func withShedOutcomes(applied []*leasepb.BatchOutcome, isShed []bool) []*leasepb.BatchOutcome {
	refusal := &leasepb.BatchOutcome{Code: leasepb.Code_UNAVAILABLE, Detail: overload.ShedDetail}
	all := make([]*leasepb.BatchOutcome, len(isShed))
	for i := range all {
		if isShed[i] {
			all[i] = refusal
		} else {
			all[i], applied = applied[0], applied[1:]
		}
	}
	return all
}

func (s *Shard) noteShed(kind overload.Kind, count int) {
	if s.config.Host != nil {
		s.config.Host.NoteShed(uint64(s.id), kind, count)
	}
}
