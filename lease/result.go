package lease

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"lockd/lease/leasepb"
)

// MaxReleased is how many released locks a result lists at most. Result.ReleasedCount is
// the number of all.
const MaxReleased = maxLockEntriesPerLease

// refuseWith returns a refusal. detail tells the client how to continue.
func refuseWith(code leasepb.Code, detail string) *leasepb.Result {
	return &leasepb.Result{Code: code, Detail: detail}
}

func refuseLeaseNotFound() *leasepb.Result {
	return refuseWith(leasepb.Code_LEASE_NOT_FOUND, "the lease never existed or has ended; make a new one")
}

func refuseNotHolder() *leasepb.Result {
	return refuseWith(leasepb.Code_NOT_HOLDER, "the lease does not hold the lock under this token; there is nothing to release")
}

func refuseMismatch() *leasepb.Result {
	return refuseWith(leasepb.Code_IDEMPOTENCY_MISMATCH, "use a new one")
}

func refuseTooMany() *leasepb.Result {
	return limitOfLocks.refuse(", the most one can; release some")
}

func refuseHeld(blocked []lockName) *leasepb.Result {
	r := refuseWith(leasepb.Code_LOCK_HELD, "others hold the lock or came first; try again later, or ask with a longer wait")
	r.BlockedBy = lockRefMessages(blocked)
	return r
}

// resultForLease returns a success with the attributes of a lease.
func resultForLease(l *lease) *leasepb.Result {
	return &leasepb.Result{
		Lease:     l.id[:],
		Namespace: l.homeNamespace,
		Owner:     l.owner,
		TtlMs:     l.ttlMillis,
		OneShot:   l.isOneShot,
	}
}

func resultGranted(l *lease, entries []*lockEntry) *leasepb.Result {
	r := resultForLease(l)
	r.Grants = grantMessages(entries)
	return r
}

func resultReleased(entries []*lockEntry) *leasepb.Result {
	return &leasepb.Result{Released: releaseMessages(entries)}
}

func releaseMessages(entries []*lockEntry) []*leasepb.Grant {
	return grantMessages(withoutSlots(entries))
}

func grantMessages(entries []*lockEntry) []*leasepb.Grant {
	return convertAll(entries, (*lockEntry).grantMessage)
}

func lockRefMessages(names []lockName) []*leasepb.LockRef {
	return convertAll(names, lockName.lockRefMessage)
}

// convertAll converts the items of a list. It returns nil for an empty one.
func convertAll[A, B any](list []A, convert func(A) B) []B {
	if len(list) == 0 {
		return nil
	}
	all := make([]B, len(list))
	for i, item := range list {
		all[i] = convert(item)
	}
	return all
}

// AttemptResult is the result of an attempt that waited, and that another entry than its
// own has ended. The results of one request follow each other. They are valid until the
// next Apply.
type AttemptResult struct {
	Attempt   AttemptID
	SendCount uint64 // of the latest send, for a grant
	Lease     ID

	refusalCode       leasepb.Code
	detail            string
	isFirstGrant      bool // the lease had no grant before
	isVote            bool
	isRepeated        bool       // the grant is new to another attempt, or to none
	isNewGrant        bool       // the grant is new to the request, though perhaps to none of its current attempts
	queuedAtMillis    int64      // of a grant from a queue
	cancelReason      string     // as in the event, if the wait was cancelled
	isForced          bool       // an operator has ended the lease
	successor         *successor // if the wait was superseded
	newKey            *leasepb.RememberedKeyRef
	lease             *lease // for a grant
	grantedEntries    []*lockEntry
	blockingLocks     []lockName
	hasIdempotencyKey bool
	isLeaseRemote     bool
}

func (s *State) addAttemptResult(a AttemptResult) {
	a.isLeaseRemote = !s.followsOldRule(oldNoRegistration) && !s.OwnsHash(a.Lease.HomeHash())
	s.outcome.AttemptResults = append(s.outcome.AttemptResults, a)
}

// ReleasedDetail is the detail of a Decide that aborts a transaction because its lease has released one of
// the locks in another group.
const ReleasedDetail = "one of the locks was released"

// cancelledWaitDetails explain, by the reason of the event, why a wait has ended early.
var cancelledWaitDetails = map[string]string{
	reasonReleased:   "the wait was cancelled, because its lease released a lock of the request",
	reasonClientGone: "the wait was cancelled, because its client had disconnected",
	reasonNodeGone:   "the wait was cancelled, because its node had lost the connection to the leader",
}

// Result builds the result of the attempt's acquire. Only the node that serves the
// attempt needs it.
func (a *AttemptResult) Result() *leasepb.Result {
	r := a.grantOrRefusal()
	r.IsLeaseRemote = a.isLeaseRemote
	return r
}

func (a *AttemptResult) grantOrRefusal() *leasepb.Result {
	switch a.refusalCode {
	case leasepb.Code_OK:
		r := resultGranted(a.lease, a.grantedEntries)
		r.HasIdempotencyKey, r.Repeated, r.NewKey = a.hasIdempotencyKey, a.isRepeated, a.newKey
		return r
	case leasepb.Code_LOCK_HELD:
		r := refuseHeld(a.blockingLocks)
		if detail, isCancelled := cancelledWaitDetails[a.cancelReason]; isCancelled {
			r.Detail, r.WaitCancelled = detail, true
		}
		return r
	case leasepb.Code_LEASE_NOT_FOUND:
		if a.isForced {
			return refuseForced(a.cancelReason)
		}
		return refuseLeaseNotFound()
	case leasepb.Code_SUPERSEDED:
		return refuseSuperseded(a.successor)
	}
	return refuseWith(a.refusalCode, a.detail)
}

// IsVote reports whether the result is the vote of a Prepare, whose locks are only reserved.
func (a *AttemptResult) IsVote() bool { return a.isVote }

// NewGrantWait reports whether the result is a new grant, and returns for how long its request was in the queue by
// the clocks of the proposers. That is 0 for a transaction.
func (a *AttemptResult) NewGrantWait() (queued time.Duration, isNew bool) {
	if a.queuedAtMillis == 0 {
		return 0, a.isNewGrant
	}
	grantedAt := a.queuedAtMillis
	for _, entry := range a.grantedEntries {
		grantedAt = max(grantedAt, entry.grantedAtMillis)
	}
	return milliseconds(grantedAt - a.queuedAtMillis), a.isNewGrant
}

// IsFirstGrant reports whether the result is the first grant of its lease.
func (a *AttemptResult) IsFirstGrant() bool { return a.isFirstGrant }

// IsNewGrant reports whether r, which may be nil, is the one result of a successful acquire by which its grant is
// counted. Retries and overlapping requests get the same grant.
func IsNewGrant(r *leasepb.Result) bool { return r != nil && (!r.Repeated || r.QueuedMs != nil) }

// Refusals. The request was certainly not carried out.
var (
	// ErrLeaseNotFound reports that the lease never existed or has ended. It holds no
	// locks, and the client must create a new one.
	ErrLeaseNotFound = errors.New("lease not found")

	// ErrNotHolder reports that the lease does not hold the lock, or not under the given
	// token. A retry with the same Idempotency-Key gets it if the grant was released since.
	ErrNotHolder = errors.New("not the holder")

	// ErrModeConflict reports that the lease has the lock in another mode, or with other
	// permits, or that the lock has another permit limit.
	ErrModeConflict = errors.New("mode conflict")

	// ErrQuotaExceeded reports that a limit of this package is reached. The request can
	// succeed when other locks or leases are released.
	ErrQuotaExceeded = errors.New("quota exceeded")

	// ErrGroupFull is the ErrQuotaExceeded of a group that has reached its greatest size.
	ErrGroupFull = fmt.Errorf("%w: the group of the namespace is full", ErrQuotaExceeded)

	// ErrFullOfKeys also matches an ErrQuotaExceeded or ErrGroupFull that is due to remembered idempotency keys. Unlike
	// locks, keys expire by themselves, after KeyRetention.
	ErrFullOfKeys = errors.New("full of idempotency keys")

	// ErrTooManyLeases is the ErrQuotaExceeded of a caller with too many leases.
	ErrTooManyLeases = fmt.Errorf("%w: too many leases", ErrQuotaExceeded)

	// ErrLeaseLimit is the ErrQuotaExceeded of a lease that has reached a fixed limit of its own, such as the number
	// of its locks. Other leases are not affected.
	ErrLeaseLimit = fmt.Errorf("%w", ErrQuotaExceeded)

	// ErrIdempotencyMismatch reports that the idempotency key was used with another body.
	ErrIdempotencyMismatch = errors.New("idempotency key used with another body")

	// ErrWrongGroup reports that the group does not own the namespace. The router must
	// ask the group that does.
	ErrWrongGroup = errors.New("the group does not own the namespace")

	// ErrReserved reports that an unfinished transaction has reserved the lock. The
	// caller repeats the request when the transaction is finished.
	ErrReserved = errors.New("reserved by a transaction")

	// ErrUnavailable reports that other transactions reserved the lock for too long. The
	// request may be repeated.
	ErrUnavailable = errors.New("others have reserved the lock for too long")

	// ErrRefused reports any other refusal, which no caller has to tell from the others: the detail
	// has the reason.
	ErrRefused = errors.New("refused")
)

// LockHeldError reports that a lock was not granted at once, or not within the requested
// wait.
type LockHeldError struct {
	// BlockingLocks are the locks that could not be granted, as they were at the time of
	// the decision. The list is empty if the leader has not filled it in.
	BlockingLocks []*leasepb.LockView
	// Cancelled is set if the wait was cancelled before it was over. The lock may be free by now.
	Cancelled bool
	// JobRefusal is set if the history of the lock is the reason. The lock may then be free.
	JobRefusal leasepb.JobRefusal
	detail     string
}

func (e *LockHeldError) Error() string {
	if e.Cancelled {
		return e.detail
	}
	subject := "lock"
	if len(e.BlockingLocks) > 0 {
		subject += " " + e.BlockingLocks[0].Namespace + "/" + e.BlockingLocks[0].Lock
	}
	switch e.JobRefusal {
	case leasepb.JobRefusal_JOB_REFUSAL_DONE:
		return subject + ": the job is skipped, because " + e.detail
	case leasepb.JobRefusal_JOB_REFUSAL_NOT_REPEATED:
		return subject + ": the job is not repeated, because " + e.detail
	}
	return subject + " held: " + e.detail
}

var errorsByCode = map[leasepb.Code]error{
	leasepb.Code_LEASE_NOT_FOUND:      ErrLeaseNotFound,
	leasepb.Code_NOT_HOLDER:           ErrNotHolder,
	leasepb.Code_MODE_CONFLICT:        ErrModeConflict,
	leasepb.Code_QUOTA_EXCEEDED:       ErrQuotaExceeded,
	leasepb.Code_GROUP_FULL:           ErrGroupFull,
	leasepb.Code_TOO_MANY_LEASES:      ErrTooManyLeases,
	leasepb.Code_IDEMPOTENCY_MISMATCH: ErrIdempotencyMismatch,
	leasepb.Code_WITHDRAWN:            ErrWithdrawn,
	leasepb.Code_NOT_BATCHABLE:        ErrNotBatchable,
	leasepb.Code_STALE_SEQUENCE:       ErrStaleSequence,
	leasepb.Code_WRONG_GROUP:          ErrWrongGroup,
	leasepb.Code_RESERVED:             ErrReserved,
	leasepb.Code_UNAVAILABLE:          ErrUnavailable,
}

// ResultError returns the error of a refused result. It returns nil for a success, and for QUEUED and RELEASE_PENDING,
// which are not final. The text contains the detail of the result, except for SUPERSEDED, WRONG_GROUP and RESERVED.
func ResultError(r *leasepb.Result) error {
	err := cmp.Or(errorsByCode[r.GetCode()], ErrRefused)
	switch r.GetCode() {
	case leasepb.Code_OK, leasepb.Code_QUEUED, leasepb.Code_RELEASE_PENDING:
		return nil
	case leasepb.Code_LOCK_HELD:
		return &LockHeldError{
			BlockingLocks: r.BlockingLocks, Cancelled: r.WaitCancelled, JobRefusal: r.JobRefusal, detail: r.Detail,
		}
	case leasepb.Code_SUPERSEDED:
		return supersededError(r.SupersededBy)
	case leasepb.Code_WRONG_GROUP, leasepb.Code_RESERVED:
		return err // its text has the detail
	}
	if r.Forced {
		err = ErrForcedEnd
	}
	if exceedsLeaseLimit(r) {
		err = ErrLeaseLimit
	}
	if isRefusedForKeys(r) {
		err = fullOfKeysError{err}
	}
	if r.Detail == "" {
		return err
	}
	return fmt.Errorf("%w: %s", err, r.Detail)
}

// fullOfKeysError makes an error match ErrFullOfKeys, without a change to its text.
type fullOfKeysError struct{ error }

func (e fullOfKeysError) Unwrap() []error { return []error{e.error, ErrFullOfKeys} }

// Event is a change of a lock that is reported to clients.
type Event struct {
	// Index is a number of the group's counter (R16). For EVENT_ACQUIRED it is the token,
	// or greater if a transaction took the token earlier.
	Index           uint64
	Type            leasepb.EventType
	Namespace, Lock string
	Lease           ID
	Owner           string
	Mode            leasepb.Mode
	Token           uint64 // 0 for a queue entry
	Reason          string
	AtUnixMs        int64
	// GrantedAtUnixMs is the time of the holder's grant, and 0 for a queue entry. Message
	// leaves it out.
	GrantedAtUnixMs int64
	// ExitStatus counts only with HasExitStatus. A holder can report it with its release.
	HasExitStatus bool
	ExitStatus    uint8

	slots *heldSlots // a pointer keeps events small and comparable
}

// Values of Event.Reason.
const (
	reasonWaitOver   = "wait_over"
	reasonClientGone = "client_gone"
	reasonNodeGone   = "node_gone"
	reasonReleased   = "released"
	reasonRevoked    = "revoked"
	reasonExpired    = "expired"
	reasonSuperseded = "superseded"
	reasonOtherLock  = "other_lock" // the request was granted another of its alternatives
	reasonMoved      = "moved"      // a move separated the lock from the lease's home
	reasonResized    = "resized"    // the request asks for more permits than the lock has now
	reasonUndone     = "undone"     // the transaction's round has ended
)

// Message returns the event as a protobuf message.
func (e *Event) Message() *leasepb.Event {
	m := &leasepb.Event{
		Index:     e.Index,
		Type:      e.Type,
		Namespace: e.Namespace,
		Lock:      e.Lock,
		Lease:     e.Lease[:],
		Owner:     e.Owner,
		Mode:      e.Mode,
		Token:     e.Token,
		Reason:    e.Reason,
		AtUnixMs:  e.AtUnixMs,
		Slots:     e.Slots(),
		Resources: e.Resources(),
	}
	if e.HasExitStatus {
		m.ExitStatus = new(uint32(e.ExitStatus))
	}
	return m
}

// recordEvent adds an event about a lock entry, under the next number.
func (s *State) recordEvent(kind leasepb.EventType, entry *lockEntry, reason string) {
	s.outcome.Events = append(s.outcome.Events, Event{
		Index:     s.nextNumber(),
		Type:      kind,
		Namespace: entry.lock.namespace,
		Lock:      entry.lock.lock,
		Lease:     entry.lease,
		Owner:     entry.owner,
		Mode:      entry.mode,
		Token:     entry.token,
		Reason:    reason,
		AtUnixMs:  s.scratch.command.GetAtUnixMs(),

		GrantedAtUnixMs: entry.grantedAtMillis,
		slots:           entry.slots,
	})
}
