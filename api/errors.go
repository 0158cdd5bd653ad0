package api

import (
	"errors"
	"fmt"
	"time"
)

// ErrOutcomeUnknown is returned when a change may or may not have been carried
// out. A retry is safe with the same lease or the same Idempotency-Key only.
var ErrOutcomeUnknown = errors.New("outcome unknown: it may or may not have been done; a retry with the same lease or the same Idempotency-Key is safe")

// UnavailableError is returned when a request was certainly not carried out and
// a retry may succeed, for example while a group has no leader.
type UnavailableError struct {
	RetryAfter time.Duration // until a retry makes sense
	Reason     string        // a phrase for people
	Overloaded bool          // the cluster has too much work, and refuses new work first
}

func (e *UnavailableError) Error() string {
	return fmt.Sprintf("unavailable: %s; try again in %v", e.Reason, e.RetryAfter)
}

// InvalidError is returned for a request that breaks the contract. The same
// request will never succeed.
type InvalidError struct {
	Field  string // member of the body, query parameter, header or part of the path
	Reason string // follows the field in a sentence
}

func (e *InvalidError) Error() string { return e.Field + " " + e.Reason }

// NotFoundError is returned when a node, a group or a change does not exist.
type NotFoundError struct{ Reason string }

func (e *NotFoundError) Error() string { return e.Reason }

// RefusedError is returned when the present state of the cluster does not allow an
// operation. A retry fails until that state changes.
type RefusedError struct {
	Code RefusalCode
	// Detail explains the refusal with its numbers: "group 2 has 2 of 3 replicas
	// up; removing n3 leaves 1 of 3, and 2 are needed".
	Detail string
}

func (e *RefusedError) Error() string { return e.Detail }

// RefusalCode is the `code` of a refused operation on the cluster.
type RefusalCode string

// The refusals of operations on the cluster.
const (
	// WouldLoseQuorum: a group would keep no majority of replicas that are up.
	WouldLoseQuorum RefusalCode = "would_lose_quorum"
	// WouldLoseLocks: a namespace would move that is so large that its holders can lose their locks meanwhile.
	WouldLoseLocks RefusalCode = "would_lose_locks"
	// TooFewNodes: replicas would have no node to go to.
	TooFewNodes RefusalCode = "too_few_nodes"
	// LastGroup: namespaces need at least one data group.
	LastGroup RefusalCode = "last_group"
	// ChangeConflict: a queued or running change is the same or does the opposite.
	ChangeConflict RefusalCode = "change_conflict"
	// NotCancellable: the change has ended, or can no longer be undone safely.
	NotCancellable RefusalCode = "not_cancellable"
	// CannotLead: the node has no voting replica of the group that is up and has
	// caught up, or the node is being drained.
	CannotLead RefusalCode = "cannot_lead"
	// StillUp: a group to be reset has a majority that is up, or one of its lost nodes runs.
	StillUp RefusalCode = "still_up"
)

// Problem is the body of every answer other than success.
type Problem struct {
	Status int         `json:"status"`
	Code   ProblemCode `json:"code"`   // for programs; "" if no node of lockd has answered
	Detail string      `json:"detail"` // for people
	Field  string      `json:"field"`  // the wrong part of a request that is not valid
	// RetryAfterMillis is when a retry makes sense, 0 if the answer does not say.
	RetryAfterMillis int64 `json:"retry_after_ms"`
	Quota            Quota `json:"quota"` // what a request with QuotaExceeded exceeds
	// Needs is the access rule that the caller lacks, such as "lock:jobs/nightly".
	Needs string `json:"needs,omitzero"`
	// NeedsCertificate is set with status 401 if only a client certificate would help, and no token.
	NeedsCertificate bool `json:"needs_certificate,omitzero"`

	// These fields belong to LockHeld. Those of several locks are about the first
	// one that others hold, and BlockedBy has them all.
	Holders         []Holder       `json:"holders"`               // the first 100
	HoldersCount    int            `json:"holders_count"`         // all
	HoldersNext     uint64         `json:"holders_next,omitzero"` // as in LockState
	QueueLength     int            `json:"queue_length"`
	ClosedForMillis int64          `json:"closed_for_ms"` // how long a lock-delay still runs
	Reserved        bool           `json:"reserved"`      // a multi-lock is being decided
	BlockedBy       []BlockingLock `json:"blocked_by"`
	// Cancelled is set if the wait ended early, because its lease released one of the locks.
	Cancelled bool `json:"cancelled,omitzero"`
	// Job is nil unless the request had JobHeader, and the node knows it.
	Job *JobVerdict `json:"job,omitzero"`

	// Forced belongs to LeaseNotFound. It is set if an operator has ended the lease while the acquire waited. Do not
	// queue again.
	Forced bool `json:"forced,omitzero"`

	// SupersededBy belongs to Superseded.
	SupersededBy *Successor `json:"superseded_by,omitzero"`
}

// Successor is the lease whose request has superseded a waiting one.
type Successor struct {
	LeaseID string `json:"lease_id"`
	Owner   string `json:"owner"`
	Rank    uint64 `json:"rank,omitzero"`
}

// BlockingLock is one of several locks that could not be granted.
type BlockingLock struct {
	LockName
	Holders     []Holder `json:"holders"`
	HoldersNext uint64   `json:"holders_next,omitzero"` // as in LockState
	QueueLength int      `json:"queue_length"`
}

// ProblemCode names the kind of an error for programs.
type ProblemCode string

// The codes of problems with locks and leases that clients act on.
const (
	LockHeld            ProblemCode = "lock_held"
	LeaseNotFound       ProblemCode = "lease_not_found"
	NotHolder           ProblemCode = "not_holder"
	ModeConflict        ProblemCode = "mode_conflict"
	Withdrawn           ProblemCode = "withdrawn"
	Superseded          ProblemCode = "superseded" // a newer request has taken its place; never retry
	IdempotencyMismatch ProblemCode = "idempotency_mismatch"
	QuotaExceeded       ProblemCode = "quota_exceeded"
	WrongCluster        ProblemCode = "wrong_cluster"   // Lockd-Cluster names another cluster; not done
	Unavailable         ProblemCode = "unavailable"     // certainly not done
	OutcomeUnknown      ProblemCode = "outcome_unknown" // done or not done
	Internal            ProblemCode = "internal"        // done or not done
)

// Quota is a quota that an operator can set. It is "" for the fixed ones, such as the number of
// locks of a lease.
type Quota string

// The quotas of groups and callers.
const (
	GroupBytes   Quota = "group_bytes"   // memory of a group's records
	CallerLeases Quota = "caller_leases" // leases of a caller in a group
	CallerWaits  Quota = "caller_waits"  // requests of a caller that wait at a node
	CallerRate   Quota = "caller_rate"   // requests of a caller per second at a node
)

// IsPerNode reports whether the node that was asked has refused the request without a look at
// its group. An earlier request with the same idempotency key may have succeeded.
func (q Quota) IsPerNode() bool { return q == CallerWaits || q == CallerRate }
