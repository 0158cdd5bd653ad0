package history

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"time"
)

// NeverReturned is the ReturnedAt of an operation without an answer, and means "never"
// for other times.
const NeverReturned = math.MaxInt64

// OperationKind is the kind of an operation.
type OperationKind string

// The kinds of operations. Each comment names the fields that the kind uses besides
// Client, CalledAt, ReturnedAt and Outcome.
const (
	// KindAcquire: Namespace, Lock, Lease, Owner, Requested, MayWait, IsOneShot, TTL,
	// IdempotencyKey, WantsSlots, Pool, Supersedes, Rank; Token and Slots if granted; Holders if refused; Successor if
	// superseded. A multi-lock is recorded as one acquire with MayWait for each of its locks.
	KindAcquire OperationKind = "acquire"
	// KindWithdraw withdraws the acquire with the same Client and IdempotencyKey, and has its other fields too. The
	// client ignores all grants of that acquire.
	KindWithdraw OperationKind = "withdraw"
	// KindRelease: Namespace, Lock, Lease, IdempotencyKey, Token. Token is that of the
	// answer if the outcome is OutcomeReleased, otherwise that of the request (0: any).
	KindRelease OperationKind = "release"
	// KindForceRelease: Namespace, Lock, IdempotencyKey, Token of the request (0: all);
	// EndedHolds if done.
	KindForceRelease OperationKind = "force-release"
	// KindClearRank makes a lock forget its rank: Namespace, Lock.
	KindClearRank OperationKind = "clear-rank"
	// KindRead reads one lock: Namespace, Lock, IsStale; Holders and LastToken if done.
	KindRead OperationKind = "read"
	// KindVerify: Namespace, Lock, Token; IsValid and Slots if done.
	KindVerify OperationKind = "verify"
	// KindList lists all held locks of Namespace: ListedLocks.
	KindList OperationKind = "list"
	// KindCreate creates a lease: Namespace (its home), TTL; Lease if done.
	KindCreate OperationKind = "create"
	// KindKeepalive: Lease, TTL.
	KindKeepalive OperationKind = "keepalive"
	// KindRevoke: Lease; EndedHolds if done.
	KindRevoke OperationKind = "revoke"
	// KindEvent is a line of an event stream: EventType, Namespace, Lock, Lease, Owner,
	// Token, Slots, the mode in Requested. ReturnedAt is the time at which the client read the line; CalledAt is
	// ignored.
	KindEvent OperationKind = "event"
)

// Outcome is the known effect of an operation.
type Outcome string

// The outcomes.
const (
	OutcomeGranted   Outcome = "granted"    // an acquire
	OutcomeRefused   Outcome = "refused"    // lock_held, because of the holders alone: certainly not granted
	OutcomeBlocked   Outcome = "blocked"    // lock_held while others wait, a multi-lock has reserved it, or a lock-delay runs
	OutcomeReleased  Outcome = "released"   // a release that ended a hold
	OutcomeNotHolder Outcome = "not-holder" // 409 not_holder: not a holder at the time of the answer
	OutcomeLeaseGone Outcome = "lease-gone" // 404 lease_not_found: ended at the time of the answer
	OutcomeRejected  Outcome = "rejected"   // another refusal: certainly no change
	OutcomeWithdrawn Outcome = "withdrawn"  // 409 withdrawn; recorded as unknown, since a grant may have come first
	OutcomeNotDone   Outcome = "not-done"   // 503 unavailable: certainly not done
	OutcomeUnknown   Outcome = "unknown"    // 504 outcome_unknown, or no answer
	OutcomeDone      Outcome = "done"       // another operation succeeded

	// OutcomeSuperseded is 409 superseded: a newer request has ended the wait of an acquire.
	OutcomeSuperseded Outcome = "superseded"
)

// LockMode is the mode in which a lock is held.
type LockMode string

// The modes of a lock.
const (
	ModeExclusive LockMode = "exclusive"
	ModeShared    LockMode = "shared"
	ModePermit    LockMode = "permit"
)

// EventType is the type of an event.
type EventType string

// The events that the checks use; they ignore others.
const (
	EventAcquired EventType = "acquired"
	EventReleased EventType = "released"
	EventExpired  EventType = "expired"
	EventForced   EventType = "forced"
)

// Operation is one operation of a client. Its Kind determines the fields that it uses.
// Lease ids and owners are the public ones, never secrets.
type Operation struct {
	Client int `json:"client"`
	// CalledAt is the time at which the request was sent, and ReturnedAt the time at
	// which the answer arrived, in nanoseconds on one clock. The ReturnedAt of an
	// OutcomeUnknown is ignored.
	CalledAt   int64 `json:"call"`
	ReturnedAt int64 `json:"return"`

	Kind      OperationKind `json:"kind"`
	Outcome   Outcome       `json:"outcome,omitempty"`
	Namespace string        `json:"namespace,omitempty"`
	Lock      string        `json:"lock,omitempty"`
	Lease     string        `json:"lease,omitempty"` // "" if the client never learned it
	// Owner should be different for each acquire. If the answer to a grant is lost, other
	// operations show the grant with this owner.
	Owner     string        `json:"owner,omitempty"`
	Requested RequestedMode `json:"requested,omitzero"`
	Token     int64         `json:"token,omitempty"`

	WantsSlots bool     `json:"wants_slots,omitempty"` // also set with a Pool
	Pool       []string `json:"pool,omitempty"`
	// Supersedes marks an acquire that cancels the waiting ones with the same mark. All sends with its Owner must be
	// one request, so a client may retry it only with an IdempotencyKey.
	Supersedes bool `json:"supersedes,omitempty"`
	// Rank orders an acquire with Supersedes; 0 for none.
	Rank int64 `json:"rank,omitempty"`
	// IsAlternative marks one lock of an acquire for any lock. If the response names another, its outcome is unknown,
	// since an earlier send may have been granted this one and taken back.
	IsAlternative bool `json:"alternative,omitempty"`

	// TTL is the time after CalledAt in which the lease certainly exists
	// (ReliableDuration). For an acquire without an answer, it is the requested TTL.
	TTL            time.Duration `json:"ttl,omitempty"`
	IsOneShot      bool          `json:"one_shot,omitempty"` // the acquire creates its lease
	MayWait        bool          `json:"waits,omitempty"`    // the request may wait in the queue, or reserve the lock
	IdempotencyKey string        `json:"key,omitempty"`      // unique for one client
	// LongTTL is the TTL of a long lease that the operation starts or renews. The lease keeps others out for that long,
	// although the response permits work only for the time in TTL.
	LongTTL time.Duration `json:"long_ttl,omitempty"`
	// ForgetsKey marks a revocation that stands for the reset of the lease's home group (R26). The key of the request
	// that created the lease is lost too, so its retry counts as a new request.
	ForgetsKey bool `json:"forgets_key,omitempty"`
	// IsBatched marks an acquire or a release in a batch. It stands for all sends of the batch: it is called with the
	// first one, and returns with its final result. It takes effect at most once, and nobody takes its grant back
	// (R31). An acquire with OutcomeNotHolder was granted, and the grant has ended. Its Owner and its lock identify it.
	IsBatched bool `json:"batched,omitempty"`

	IsStale   bool      `json:"stale,omitempty"` // the read may show an earlier state
	EventType EventType `json:"event,omitempty"`
	Answer    Answer    `json:"answer,omitzero"`
}

// RequestedMode is how an acquire wants to hold a lock.
type RequestedMode struct {
	Mode        LockMode `json:"mode,omitempty"`
	Permits     int      `json:"permits,omitempty"`
	PermitLimit int      `json:"limit,omitempty"`
}

// Answer is the part of an answer that shows locks.
type Answer struct {
	Holders    []Holder  `json:"holders,omitempty"`
	LastToken  int64     `json:"last_token,omitempty"`
	IsValid    bool      `json:"valid,omitempty"`
	EndedHolds []HoldRef `json:"ended,omitempty"`
	// IsInParts is set for a forced release that needed several entries: its holds end one by one. With
	// OutcomeLeaseGone, it says that the end of the lease needed several entries, and had not reached this lock yet.
	IsInParts   bool         `json:"in_parts,omitempty"`
	ListedLocks []ListedLock `json:"listed,omitempty"`
	Slots       Slots        `json:"slots,omitzero"`
	Successor   Successor    `json:"successor,omitzero"`
}

// Slots are the slots of one grant, as a response or an event shows them.
type Slots struct {
	Numbers   []int    `json:"numbers,omitempty"`
	Resources []string `json:"resources,omitempty"`
}

// Successor is the request that has superseded an acquire.
type Successor struct {
	Lease string `json:"lease"`
	Owner string `json:"owner"`
	Rank  int64  `json:"rank,omitempty"`
}

// Holder is a holder of a lock in an answer.
type Holder struct {
	Lease   string   `json:"lease"`
	Owner   string   `json:"owner,omitempty"`
	Mode    LockMode `json:"mode"`
	Permits int      `json:"permits,omitempty"`
	Token   int64    `json:"token"`
	Slots   Slots    `json:"slots,omitzero"`
}

// HoldRef identifies a hold that an operation ended.
type HoldRef struct {
	Namespace string `json:"namespace"`
	Lock      string `json:"lock"`
	Token     int64  `json:"token"`
}

// ListedLock is a lock in a list.
type ListedLock struct {
	Lock    string   `json:"lock"`
	Holders []Holder `json:"holders"`
}

// String returns the operation on one line.
func (o Operation) String() string {
	fields, _ := json.Marshal(o) // all types of its fields have a JSON form
	return fmt.Sprintf("[%s, %s] %s", time.Duration(o.CalledAt), time.Duration(o.ReturnedAt), fields)
}

// OutcomeOfProblem returns the outcome of an answer that is no success, by the code of its
// problem. Without a code or with an unexpected one, the outcome is unknown.
func OutcomeOfProblem(code string) Outcome {
	return cmp.Or(map[string]Outcome{
		"lock_held": OutcomeRefused, "lease_not_found": OutcomeLeaseGone, "not_holder": OutcomeNotHolder,
		"mode_conflict": OutcomeRejected, "unavailable": OutcomeNotDone, "withdrawn": OutcomeWithdrawn,
		"superseded": OutcomeSuperseded,
	}[code], OutcomeUnknown)
}
