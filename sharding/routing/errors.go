package routing

import (
	"errors"
	"fmt"
	"time"

	"lockd/api"
	"lockd/consensus"
	"lockd/consensus/transport"
	"lockd/lease"
	"lockd/sharding/shardpb"
)

// A request often fails at a replica on another node. The node that has sent it must still know whether the request may
// have taken effect (R20). So the errors of a replica cross the network as reasons, from which the same errors are
// restored. An error or a reason that a node does not know counts as an unknown outcome.

var (
	// ErrLeaderChanged is the answer to a queued acquire when its leader has lost the
	// leadership. The request may still be in the queue, or be granted by the next leader.
	ErrLeaderChanged = errors.New("the leader of the group changed while the request was queued")

	// ErrNamespaceMoving is the answer to a queued acquire when its namespace moves to
	// another group. The queue entry moves with it.
	ErrNamespaceMoving = errors.New("the namespace began to move while the request was queued")

	// ErrMalformed is the answer to a request that its receiver cannot decode. The request
	// had no effect.
	ErrMalformed = errors.New("malformed request")

	// errAnswerTooLarge replaces an answer that exceeds the maximum size of a message. All
	// answers are limited to far less, so this error is a bug.
	errAnswerTooLarge = errors.New("the answer is larger than a message may be")
)

// refusalErrors are the errors that other nodes receive unchanged.
var refusalErrors = []struct {
	why shardpb.RefusalReason
	err error
}{
	{shardpb.RefusalReason_REFUSAL_OUTCOME_UNKNOWN, consensus.ErrOutcomeUnknown},
	{shardpb.RefusalReason_REFUSAL_OVERLOADED, consensus.ErrOverloaded},
	{shardpb.RefusalReason_REFUSAL_OVERLOADED, transport.ErrOverloaded},
	{shardpb.RefusalReason_REFUSAL_NO_GROUP, consensus.ErrNoGroup},
	{shardpb.RefusalReason_REFUSAL_STOPPED, consensus.ErrStopped},
	{shardpb.RefusalReason_REFUSAL_LEADER_CHANGED, ErrLeaderChanged},
	{shardpb.RefusalReason_REFUSAL_NAMESPACE_MOVING, ErrNamespaceMoving},
	{shardpb.RefusalReason_REFUSAL_WRONG_GROUP, lease.ErrWrongGroup},
	{shardpb.RefusalReason_REFUSAL_LEASE_NOT_FOUND, lease.ErrLeaseNotFound},
	{shardpb.RefusalReason_REFUSAL_MALFORMED, ErrMalformed},
	{shardpb.RefusalReason_REFUSAL_TRANSACTION_OVER, ErrSettled},
	{shardpb.RefusalReason_REFUSAL_RESERVED_TOO_LONG, ErrReserved},
	{shardpb.RefusalReason_REFUSAL_MEMBER_CHANGE, errChangeRefused},
	{shardpb.RefusalReason_REFUSAL_UNINITIALIZED_GROUP, ErrUninitializedGroup},
	{shardpb.RefusalReason_REFUSAL_SNAPSHOT_INTERRUPTED, ErrSnapshotInterrupted},
	{shardpb.RefusalReason_REFUSAL_BACKUP_BUSY, ErrBackupBusy},
	{shardpb.RefusalReason_REFUSAL_ANSWER_TOO_LARGE, errAnswerTooLarge},
}

// encodeRefusal returns the form in which another node receives a replica's error.
func encodeRefusal(err error) *shardpb.Refusal {
	if notLeader, ok := errors.AsType[*consensus.NotLeaderError](err); ok {
		return &shardpb.Refusal{Reason: shardpb.RefusalReason_REFUSAL_NOT_LEADER, Leader: uint64(notLeader.Leader), Term: notLeader.Term}
	}
	for _, r := range refusalErrors {
		if errors.Is(err, r.err) {
			return &shardpb.Refusal{Reason: r.why}
		}
	}
	return &shardpb.Refusal{Reason: shardpb.RefusalReason_REFUSAL_OUTCOME_UNKNOWN}
}

func decodeRefusal(group consensus.GroupID, r *shardpb.Refusal) error {
	if r.Reason == shardpb.RefusalReason_REFUSAL_NOT_LEADER {
		return &consensus.NotLeaderError{Group: group, Leader: consensus.NodeID(r.Leader), Term: r.Term}
	}
	for _, known := range refusalErrors {
		if known.why == r.Reason {
			return known.err
		}
	}
	return fmt.Errorf("group %d refused with an unknown reason, probably of a newer version: %w", group, consensus.ErrOutcomeUnknown)
}

// ErrOverloaded is returned to a client whose request was refused as overload. It had no effect.
var ErrOverloaded = &api.UnavailableError{RetryAfter: 100 * time.Millisecond, Reason: "overloaded", Overloaded: true}

// IsOverloaded tells whether a replica or a connection has refused a request as overload.
func IsOverloaded(err error) bool {
	return errors.Is(err, consensus.ErrOverloaded) || errors.Is(err, transport.ErrOverloaded)
}

// maybeDone tells whether a failed request may have taken effect. It returns true for every
// unknown error.
func maybeDone(err error) bool {
	var unavailable *api.UnavailableError
	return !errors.As(err, &unavailable) && !CertainlyNotDone(err) && !IsOverloaded(err) && !errors.Is(err, consensus.ErrUnreachable) && !errors.Is(err, consensus.ErrNoGroup) &&
		!errors.Is(err, lease.ErrWrongGroup) && !errors.Is(err, ErrMalformed) && !errors.Is(err, transport.ErrTooLarge)
}

// ErrNotStarted is returned when this node has no replica of the group yet.
var ErrNotStarted = &api.UnavailableError{RetryAfter: time.Second, Reason: "the group is not started on this node"}

// CertainlyNotDone tells whether an error proves that the command was not applied (R20).
func CertainlyNotDone(err error) bool {
	var notLeader *consensus.NotLeaderError
	return errors.As(err, &notLeader) || errors.Is(err, consensus.ErrOverloaded) || errors.Is(err, consensus.ErrStopped) ||
		errors.Is(err, ErrTooLarge)
}

// ErrTooLarge is returned for a command that no replica could decode.
var ErrTooLarge = errors.New("the command is larger than a log entry may be")

// ErrSettled is the answer to a request that was blocked by a transaction. The transaction
// has ended, so the request should be sent again at once.
var ErrSettled = &api.UnavailableError{RetryAfter: RetryPause, Reason: "a transaction was in the way"}

// ErrReserved is the answer to a request that a transaction has blocked for too long.
var ErrReserved = &api.UnavailableError{RetryAfter: 100 * time.Millisecond, Reason: "others have reserved the lock for too long"}

func isSettled(err error) bool { return err == ErrSettled }

// ErrStopping is returned when this node is stopping.
var ErrStopping = &api.UnavailableError{RetryAfter: time.Second, Reason: "this node is stopping"}

// ErrNoResponse is returned when a request has had no answer within its time limit.
var ErrNoResponse = &api.UnavailableError{RetryAfter: time.Second, Reason: "no answer in time"}

// ErrNoCluster is returned by a node that does not know its cluster yet.
var ErrNoCluster = &api.UnavailableError{RetryAfter: time.Second, Reason: "this node has not heard from a majority of its cluster yet"}

// ErrExpiring is returned for a lease with an open Expire (R6), and while the log may have a
// checkpoint of it (R25). The outcome will be known soon.
var ErrExpiring = &api.UnavailableError{RetryAfter: RetryPause, Reason: "the log does not say yet whether the lease goes on"}

// ErrUnexpectedResponse is returned for an answer that does not belong to the query.
var ErrUnexpectedResponse = errors.New("the answer has an unexpected type or length")

func unknownOrError(unknown bool, err error) error {
	if unknown {
		return api.ErrOutcomeUnknown
	}
	return err
}

// errOldLeader is returned for a query that the leader does not know.
var errOldLeader = &api.UnavailableError{RetryAfter: time.Minute, Reason: "a node of an earlier version leads the group, and does not know this request: upgrade all nodes"}

// errChangeRefused is returned for a change of a group's members that was not carried out, or
// perhaps was. The caller must look at the members before it asks again.
var errChangeRefused = &api.UnavailableError{RetryAfter: 200 * time.Millisecond, Reason: "the group does not change its members now"}

// ErrUninitializedGroup is the answer of a new group that has not yet applied its initial ranges.
var ErrUninitializedGroup = &api.UnavailableError{RetryAfter: RetryPause, Reason: "the group is being made"}

var (
	// ErrSnapshotInterrupted is returned when a group has resumed its commits too early
	// or has a new leader, or when the system group has changed.
	ErrSnapshotInterrupted = &api.UnavailableError{
		RetryAfter: time.Second,
		Reason:     "the cluster is being changed, or a group has changed its leader meanwhile, or answered too slowly",
	}
	// ErrBackupBusy is the answer of a group that takes part in another backup.
	ErrBackupBusy = &api.UnavailableError{RetryAfter: 10 * time.Second, Reason: "another backup is being taken"}
)

// UndecodableEntry returns the value with which Apply panics for an entry that it cannot
// decode. It is a *consensus.OutdatedError if a newer version can.
func UndecodableEntry(index uint64, err error) any {
	err = fmt.Errorf("entry %d: %w", index, err)
	if _, isNewer := errors.AsType[*lease.FormatError](err); isNewer {
		return &consensus.OutdatedError{Err: err}
	}
	return err.Error()
}
