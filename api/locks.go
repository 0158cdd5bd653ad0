package api

import (
	"fmt"
	"time"
)

// Mode is how a lock is shared.
type Mode string

// The modes of a lock.
const (
	Exclusive Mode = "exclusive" // one holder
	Shared    Mode = "shared"    // any number of holders
	Permit    Mode = "permit"    // holders whose permits add up to at most the limit
)

// RequestedMode is how a lock is asked for.
type RequestedMode struct {
	Mode    Mode `json:"mode,omitzero"`
	Permits int  `json:"permits,omitzero"` // with mode Permit only, as are all that follow
	Limit   int  `json:"limit,omitzero"`
	Resize  bool `json:"resize,omitzero"` // Limit replaces the limit that the lock has
	Slots   bool `json:"slots,omitzero"`  // the grant has the lowest free slot number for each permit
	// Pool names the resource of each slot. It implies mode Permit, Slots, and a Limit of its length.
	Pool List[string] `json:"pool,omitzero"`
}

// RequestedLock is one lock in a MultilockRequest.
type RequestedLock struct {
	LockName
	RequestedMode
}

// AcquireOptions is the part that all requests for locks have in common.
// Durations are texts such as "30s".
type AcquireOptions struct {
	Lease    string            `json:"lease,omitzero"` // "": a new one-shot lease
	TTL      string            `json:"ttl,omitzero"`   // of the new lease
	Owner    string            `json:"owner,omitzero"`
	Wait     string            `json:"wait,omitzero"`
	Metadata map[string]string `json:"metadata,omitempty"`
	// Hold is the minimum hold: for how long after the grant the locks stay closed to others, even if they are released
	// sooner. It is at most 24 hours, and excludes Lease.
	Hold string `json:"hold,omitzero"`
}

// AcquireRequest is the body of POST /v1/namespaces/{ns}/locks/{lock}/acquire.
type AcquireRequest struct {
	AcquireOptions
	RequestedMode
	// Supersede cancels the waiting requests for the lock that also have it, and takes the place of the first.
	Supersede bool `json:"supersede,omitzero"`
	// Rank implies Supersede. The request is superseded if the lock remembers a greater one.
	Rank uint64 `json:"rank,omitzero"`
	// Again grants the lock only if its last run has exited with a failure, and then even within that run's hold.
	Again bool `json:"again,omitzero"`
}

// MaxRank is the greatest rank of an acquire. The smallest is 1.
const MaxRank = 1<<53 - 1

// ClearRankRequest is the body of POST /v1/namespaces/{ns}/locks/{lock}/clear-rank.
type ClearRankRequest struct {
	Reason string `json:"reason"`
	Rank   uint64 `json:"rank,omitzero"` // only if the lock has this one
}

// ClearedRank is the response to a ClearRankRequest.
type ClearedRank struct {
	Cleared bool `json:"cleared"` // false if the lock had no rank, or another one
}

// MultilockRequest is the body of POST /v1/multilock/acquire.
type MultilockRequest struct {
	AcquireOptions
	Locks []RequestedLock `json:"locks"`
	// Any asks for only one of Locks, the first that is free. They must be exclusive locks of one namespace, and Lease
	// must be empty.
	Any bool `json:"any,omitzero"`
}

// Grant is the answer to an AcquireRequest. The answer to a MultilockRequest has
// Grants in place of Token, Slots and Resources. It also tells how long the client may
// rely on it, see Validity.
type Grant struct {
	Lease   string        `json:"lease"` // the holder's secret
	LeaseID string        `json:"lease_id"`
	Token   uint64        `json:"token"`
	Grants  []GrantedLock `json:"grants"`
	// Slots has one number for each permit, in ascending order, if the request has asked for slots.
	Slots []int `json:"slots,omitempty"`
	// Resources has the name of each of Slots, if the lock has a pool.
	Resources []string `json:"resources,omitempty"`
	Validity
}

// GrantedLock is one of the locks that a lease holds or has lost. A lost one without a name stands for all that the
// caller may not read: treat every lock of the lease as lost.
type GrantedLock struct {
	LockName
	Mode      Mode         `json:"mode,omitzero"`
	Token     uint64       `json:"token"`
	Reason    string       `json:"reason,omitzero"` // why the lease has lost the lock
	Slots     List[int]    `json:"slots,omitzero"`  // as in Grant
	Resources List[string] `json:"resources,omitzero"`
}

// Validity tells how long a client may rely on a grant or a renewal: for the sum
// of both after it sent the request, less 2 % and 100 ms. An absent field is 0.
type Validity struct {
	WaitedMillis    int64 `json:"waited_ms"`
	ExpiresInMillis int64 `json:"expires_in_ms"`
}

// BackgroundHeader with the value "true" says that no work waits for the response to a KeepaliveRequest. The renewal
// may then take a heartbeat interval longer, and costs the cluster far less. Its ExpiresInMillis is rounded down by at
// most a fortieth of the TTL, so that the next renewals of many clients fall due together.
const BackgroundHeader = "Lockd-Background"

// KeepaliveRequest is the body of POST /v1/leases/keepalive.
type KeepaliveRequest struct {
	Leases []string `json:"leases"` // secrets, at most MaxKeepaliveLeases
}

// MaxKeepaliveLeases is how many leases one KeepaliveRequest renews at most.
const MaxKeepaliveLeases = 1000

// KeepaliveResults is the answer to a KeepaliveRequest, in the order of Leases.
type KeepaliveResults struct {
	Results []KeepaliveResult `json:"results"`
}

// KeepaliveResult tells of one lease that it was renewed, or why not.
type KeepaliveResult struct {
	LeaseID string        `json:"lease_id"`
	Code    ProblemCode   `json:"code"`  // "" if the lease was renewed
	Lease   string        `json:"lease"` // the new secret, if it has changed
	TTL     string        `json:"ttl"`   // such as "30s"
	Lost    []GrantedLock `json:"lost"`  // locks that were taken from the living lease
	Validity
}

// ReleaseRequest is the body of POST /v1/namespaces/{ns}/locks/{lock}/release, and
// of POST /v1/multilock/release, which has no Token.
type ReleaseRequest struct {
	Lease string `json:"lease"`
	Token uint64 `json:"token,omitzero"`
	// LockDelay is how long the lock stays closed to others, such as "10m". It replaces a minimum hold, even as "0s".
	LockDelay string `json:"lock_delay,omitzero"`
	// ExitStatus, from 0 to 255, and Reason say how the work ended. They go into the lock's history.
	ExitStatus *int   `json:"exit_status,omitzero"`
	Reason     string `json:"reason,omitzero"`
}

// ForceReleaseRequest is the body of POST /v1/namespaces/{ns}/locks/{lock}/force-release.
type ForceReleaseRequest struct {
	Reason string `json:"reason"`
	Token  uint64 `json:"token,omitzero"` // only this holder
	// LockDelay is by default as long as the holder may still work. "0s" does not wait for it, and opens a closed lock.
	LockDelay string `json:"lock_delay,omitzero"`
}

// LockKeepaliveRequest is the body of POST /v1/namespaces/{ns}/locks/{lock}/keepalive, which renews a lease and
// succeeds only if it holds the lock. The response is a KeepaliveResult.
type LockKeepaliveRequest struct {
	Lease string `json:"lease"`
	Token uint64 `json:"token,omitzero"` // only this grant
	TTL   string `json:"ttl,omitzero"`   // the lease's TTL from now on
}

// MultilockKeepaliveRequest is the body of POST /v1/multilock/keepalive, which renews a lease and succeeds only if it
// holds all Locks or, without any, if none was taken from it. The response is a KeepaliveResult.
type MultilockKeepaliveRequest struct {
	Lease string      `json:"lease"`
	Locks []LockToken `json:"locks,omitempty"`
	TTL   string      `json:"ttl,omitzero"` // as in LockKeepaliveRequest
}

// LockToken names a lock and, unless Token is 0, one grant of it.
type LockToken struct {
	LockName
	Token uint64 `json:"token,omitzero"`
}

// RevokeRequest is the body of POST /v1/leases/revoke, which ends a lease and releases its locks.
type RevokeRequest struct {
	Lease string `json:"lease"`
}

// ChangeTTLRequest is the body of POST /v1/leases/{lease}/keepalive that gives the lease
// another TTL.
type ChangeTTLRequest struct {
	TTL string `json:"ttl"`
}

// LockState is one lock with its holders and its queue, as everybody may see it.
type LockState struct {
	LockName
	Held         bool     `json:"held"`
	Reserved     bool     `json:"reserved"` // a multi-lock is being decided
	Mode         Mode     `json:"mode"`
	Limit        int      `json:"limit"`
	Pool         []string `json:"pool,omitempty"`        // the resource of each slot
	Holders      []Holder `json:"holders"`               // one page: up to 100, in order of token
	HoldersCount int      `json:"holders_count"`         // all
	HoldersNext  uint64   `json:"holders_next,omitzero"` // the parameter holders_after of the next page, 0 on the last one
	Queue        []Waiter `json:"queue"`                 // the first 100
	QueueLength  int      `json:"queue_length"`          // all
	// ClosedForMillis is how long a lock-delay still keeps the lock closed.
	ClosedForMillis int64  `json:"closed_for_ms"`
	LastToken       uint64 `json:"last_token"`
	Index           uint64 `json:"index"`         // grows with each change of the lock
	Rank            uint64 `json:"rank,omitzero"` // the greatest one that the lock remembers
	// Job is nil unless the request had JobHeader, and the node knows it.
	Job *JobVerdict `json:"job,omitzero"`
}

// ListPage is the answer of GET /v1/namespaces, or of GET /v1/namespaces/{ns}/locks.
type ListPage struct {
	Namespaces []string    `json:"namespaces"`
	Locks      []LockState `json:"locks"`
	Next       string      `json:"next"` // the parameter after of the next page, "" on the last one
}

// Holder is a lease that holds a lock.
type Holder struct {
	LeaseID         string            `json:"lease_id"`
	Owner           string            `json:"owner"`
	Mode            Mode              `json:"mode"`
	Permits         int               `json:"permits"`
	Token           uint64            `json:"token"`
	AcquiredAt      Time              `json:"acquired_at"`
	Metadata        map[string]string `json:"metadata"`
	ExpiresInMillis int64             `json:"expires_in_ms"`   // 0 if not known
	Slots           []int             `json:"slots,omitempty"` // as in Grant
	Resources       []string          `json:"resources,omitempty"`
	// HeardMillis is the time since the last sign of life of the lease's client, nil if it is not known.
	HeardMillis *int64 `json:"heard_ms,omitzero"`
	TTLMillis   int64  `json:"ttl_ms,omitzero"` // of the lease; 0 if not known
	// HoldMillis is the whole AcquireOptions.Hold, which began at AcquiredAt. It is 0 if the acquire had none.
	HoldMillis int64 `json:"hold_ms,omitzero"`
	// Freeze is set if the holder keeps the lock for a person, without a process that renews it.
	Freeze bool `json:"freeze,omitzero"`
}

// IsSilent reports whether the holder is known to have sent nothing for longer than its own TTL. Only a minimum hold,
// or an earlier and longer TTL, then keeps its lock. Such a holder is dead or cut off, and may still be working.
func (h Holder) IsSilent() bool {
	return h.HeardMillis != nil && h.TTLMillis > 0 && !h.HasLongLease() && *h.HeardMillis > h.TTLMillis
}

// Waiter is a lease in the queue of a lock.
type Waiter struct {
	LeaseID      string            `json:"lease_id"`
	Owner        string            `json:"owner"`
	Mode         Mode              `json:"mode"`
	Permits      int               `json:"permits"`
	Position     int               `json:"position"` // the first has 1
	QueuedAt     Time              `json:"queued_at"`
	WaitedMillis int64             `json:"waited_ms"`
	Metadata     map[string]string `json:"metadata"`
	Supersede    bool              `json:"supersede,omitzero"` // a later request with Supersede cancels this one
	Any          bool              `json:"any,omitzero"`       // the request leaves the queue if it gets another lock
	Rank         uint64            `json:"rank,omitzero"`
}

// Event is the data of an event in GET /v1/namespaces/{ns}/events.
type Event struct {
	Index uint64 `json:"index"`
	Type  string `json:"type"` // such as "acquired"
	LockName
	LeaseID   string       `json:"lease_id"`
	Owner     string       `json:"owner"`
	Token     uint64       `json:"token"`
	Reason    string       `json:"reason"`
	At        Time         `json:"at"`
	Slots     List[int]    `json:"slots,omitzero"` // as in Grant
	Resources List[string] `json:"resources,omitzero"`
	// ExitStatus is nil unless the holder has reported one with its release.
	ExitStatus *int `json:"exit_status,omitzero"`
}

// LeaseState is a lease as everybody may see it, without its locks.
type LeaseState struct {
	LeaseID         string `json:"lease_id"`
	Owner           string `json:"owner"`
	By              string `json:"by"` // the caller that made it, "" in an open cluster
	TTL             string `json:"ttl"`
	ExpiresInMillis int64  `json:"expires_in_ms"` // 0 if not known
	// HeardMillis is the time since the last sign of life of the client, nil if it is not known.
	HeardMillis *int64 `json:"heard_ms"`
	Freeze      bool   `json:"freeze,omitzero"` // as in Holder
}

// SafeLockDelay returns how long a lock must stay closed if it is taken from this lease now: as long
// as the client may rely on the lease, which the client may have renewed a moment ago.
func (l *LeaseState) SafeLockDelay() (time.Duration, error) {
	ttl, err := time.ParseDuration(l.TTL)
	if err != nil {
		return 0, fmt.Errorf("the TTL of the lease: %w", err)
	}
	if IsLongTTL(ttl) {
		return LongLeaseValidity, nil
	}
	return max(ttl, time.Duration(l.ExpiresInMillis)*time.Millisecond), nil
}

// LockRead asks for the state of one lock.
type LockRead struct {
	Namespace, Lock string
	Stale           bool          // read the local replica without asking the leader
	AfterIndex      uint64        // with Wait: answer once the lock has changed after this index
	Wait            time.Duration // 0: answer at once
	Token           uint64        // have the answer tell whether this token holds the lock; 0: not asked
	HoldersAfter    uint64        // list only holders with greater tokens
	// Lease, unless it is zero, has the view's Found tell whether this lease holds the lock. If it does, the view may
	// lack another lease's grant by a transaction that has just been committed.
	Lease [20]byte
	// IsUrgent is set if a holder depends on the read to keep its lock, or to learn of its loss in time. On a busy node,
	// it then passes the requests that queue for the CPU.
	IsUrgent bool
}

// LocksPage asks for one page of the locks of a namespace, in order of name.
type LocksPage struct {
	Namespace, Prefix, After string
	HeldOnly                 bool
	Limit                    int
	// Contains lets the page omit locks whose names lack this text. It can still have some, and with Contains
	// its last lock need not be held.
	Contains string
	// IgnoreCase makes Contains a part of "namespace/lock" in any case.
	IgnoreCase bool
}

// LastIndex as EventsRead.After starts a stream with the next event.
const LastIndex = ^uint64(0)

// EventsRead asks for the events of one namespace after an index.
type EventsRead struct {
	Namespace, Prefix string
	After             uint64
	Until             uint64        // the stream ends after this index, or when it would wait for an event; 0: it has no end
	IdleInterval      time.Duration // between two signs of life of a stream without events
	BeganAfter        *uint64       // if set, receives the index that an After of LastIndex stands for
}

// Waits is the answer to GET /v1/waits.
type Waits struct {
	Waits []Wait `json:"waits"` // the longest first
	// WaitsCount is the number of all waits. It is nil for a caller who may not read all locks.
	WaitsCount *int64 `json:"waits_count,omitzero"`
	// Deadlocks are circles of leases: each waits for the next one, and the last for the first.
	Deadlocks [][]DeadlockedLease `json:"deadlocks"`
	// MissingGroups are the ids of groups that have not answered. Waits lacks theirs, and
	// Deadlocks is empty if the system group, 0, is missing.
	MissingGroups []uint64 `json:"missing_groups,omitempty"`
}

// Wait is a request that waits for a lock.
type Wait struct {
	LockName
	LeaseID      string `json:"lease_id"`
	Owner        string `json:"owner"`
	QueuedAt     Time   `json:"queued_at"`
	WaitedMillis int64  `json:"waited_ms"`
	Any          bool   `json:"any,omitzero"` // it waits for this lock or others that are not listed
	// Mode is the mode in which the lock is held, or "" if it has no holder. Limit is that of the mode Permit.
	Mode  Mode `json:"mode,omitzero"`
	Limit int  `json:"limit,omitzero"`
	// Behind are the first holders of the lock, and BehindCount counts all. There are none while
	// a lock-delay or a multi-lock closes the lock.
	Behind          []WaitHolder `json:"behind"`
	BehindCount     int64        `json:"behind_count"`
	Reserved        bool         `json:"reserved,omitzero"`      // a multi-lock has it
	ClosedForMillis int64        `json:"closed_for_ms,omitzero"` // the rest of a lock-delay
	// Multilock has reserved the lock, or heads its queue while it waits for another lock. It blocks the
	// request even if the lock is free. It is nil if there is none.
	Multilock *WaitingMultilock `json:"multilock,omitzero"`
}

// WaitingMultilock is a multi-lock that blocks a lock without holding it. The waits with its LeaseID show what it
// waits for.
type WaitingMultilock struct {
	LeaseID string `json:"lease_id"`
	Owner   string `json:"owner"`
}

// WaitHolder is a lease that holds a lock for which others wait.
type WaitHolder struct {
	LeaseID    string `json:"lease_id"`
	Owner      string `json:"owner"`
	HeldMillis int64  `json:"held_ms"`
	// HeardMillis is the time since the last sign of life of the lease's client. It is nil if no
	// leader knows it.
	HeardMillis     *int64 `json:"heard_ms,omitzero"`
	ExpiresInMillis int64  `json:"expires_in_ms,omitzero"` // 0 if not known
	TTLMillis       int64  `json:"ttl_ms,omitzero"`        // 0 if not known
	Freeze          bool   `json:"freeze,omitzero"`        // as in Holder
}

// DeadlockedLease is a lease in a deadlock, with the lock for which it waits.
type DeadlockedLease struct {
	LeaseID  string   `json:"lease_id"`
	Owner    string   `json:"owner"`
	WaitsFor LockName `json:"waits_for"`
	// BehindMultilock is set if the next lease does not hold the lock, but blocks it with a waiting multi-lock.
	BehindMultilock bool `json:"behind_multilock,omitzero"`
	// WaitingLeaseID is set if the caller that holds the lease waits under another one.
	WaitingLeaseID string `json:"waiting_lease_id,omitzero"`
}
