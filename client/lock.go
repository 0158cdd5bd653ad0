package client

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"lockd/api"
)

// Lock is one lock that is held, or several that were acquired together. Its methods may
// be called from many goroutines.
//
// A nested call may return a Lock that has borrowed an enclosing Lock's grant (see the package's comment). It has the
// token, the lease and the deadline of that grant, and is lost with it.
type Lock struct {
	client *Client
	names  []api.LockName
	tokens []uint64
	owner  string

	// The modes of the names of a holder. The first is apart, so that a single lock needs no allocation.
	firstMode  Mode
	otherModes []Mode

	// isBorrower is set if the Lock has no lease, but only loans of the grants of others.
	isBorrower bool
	rest       *Lock // holds the names of a borrower that no enclosing lock has lent; nil if there are none

	slots     []int
	resources []string

	// isExclusive tells that none of the locks can have other holders.
	isExclusive bool
	// isBatched is set if the lock is to be released in a batch.
	isBatched bool

	ttl      time.Duration // for how long one response can permit work
	leaseTTL time.Duration // more than ttl only for a long lease
	promise  time.Duration // see Options.jobPromise

	stopMargin time.Duration // see Options

	scope  lockScope // the parent of ctx
	ctx    context.Context
	cancel context.CancelCauseFunc
	work   *lockWork // nil unless the lock belongs to Lead or RunJob

	// isLeaseShared is set once Lease was called. Other code may then have acquired locks with the lease.
	isLeaseShared atomic.Bool

	unlockOnce sync.Once
	unlockErr  error

	// The fields below are guarded by leaseRenewer.mu once the Lock is in use.

	lease      string        // the secret of the holder
	validUntil time.Duration // stopMargin before others may get the lock, on the client's clock
	renewAt    time.Duration
	holdUntil  time.Duration // others cannot get the lock before, see Client.Hold
	extendAt   time.Duration // the next extension of the promise does not begin before
	hasLongTTL bool          // the lease may have Client.Hold or the promise as its TTL, and must get a shorter one
	shortened  chan struct{} // closed when hasLongTTL is cleared; nil unless a call waits for that
	isFailing  bool          // the last response to a keepalive had an error for this lease
	renewalErr error         // of the last attempt to renew it
	nodeErrs   nodeFailures  // since the last response to a keepalive
	lostErr    error         // set when the lock is lost
	leaseEnded bool          // there is nothing left to release
	lending    lending

	marginEndsAt time.Duration // 0 unless a leader has lost the lock by its early deadline; see releaseAfterMargin
}

// Context returns a context for the work under the lock. It is derived from the
// context that Lock was called with, and ends when the lock is released. If the lock
// is lost, the context is done before others can get the lock, with ErrLost as its
// cause: errors.Is(context.Cause(l.Context()), ErrLost).
//
// An operator who takes a lock away without a lock-delay does not wait for that. The
// context is done within a third of the TTL then.
//
// Pass it to calls that acquire further locks, so that the cluster can report a deadlock. A helper
// that needs this same lock should get the Lock as an argument, and not acquire it again.
func (l *Lock) Context() context.Context { return l.ctx }

// setContext derives the Lock's context from that of its call.
func (l *Lock) setContext(callerCtx context.Context) {
	l.scope.Context, l.scope.lock = callerCtx, l
	l.ctx, l.cancel = context.WithCancelCause(&l.scope)
}

// holderOf returns the Lock whose lease has one of the names. The loans of a borrower never change.
func (l *Lock) holderOf(i int) *Lock {
	if l.isBorrower {
		return l.lending.loans[i].holder
	}
	return l
}

// Token returns the fencing token of the lock, which is greater than those of all
// earlier holders. The resource behind the lock should refuse a write whose token is
// smaller than the greatest one that it has seen. Of several locks, it is the token
// of the first one.
func (l *Lock) Token() uint64 { return l.tokens[0] }

// Tokens returns the fencing token of each lock, in the order in which they were
// named.
func (l *Lock) Tokens() []uint64 { return append([]uint64(nil), l.tokens...) }

// Remaining returns for how long others certainly cannot get the lock, even if it is not
// renewed again. It is 0 or less when the lock is lost or released.
func (l *Lock) Remaining() time.Duration {
	l.client.renewer.mu.Lock()
	defer l.client.renewer.mu.Unlock()
	if l.hasEnded() || l.lostErr != nil {
		return 0
	}
	return l.validity() - l.client.clock()
}

// validity returns when others may get one of the locks, on the client's clock. leaseRenewer.mu is held.
func (l *Lock) validity() time.Duration {
	until := l.holderOf(0).validUntil
	for i := range l.names {
		until = min(until, l.holderOf(i).validUntil)
	}
	return until
}

// ClosedFor asks the cluster for how long others cannot get a lock that was taken away: an operator
// can leave the holder this time to stop. It returns 0 if others may have the lock, if no answer
// comes, and for locks with several holders.
func (l *Lock) ClosedFor(ctx context.Context) time.Duration {
	l.client.renewer.mu.Lock()
	closedUntil := l.validity() // later, there is no lock to ask for
	l.client.renewer.mu.Unlock()
	for i, name := range l.names {
		if !l.holderOf(i).isExclusive || closedUntil <= l.client.clock() {
			return 0
		}
		var state State
		sentAt, err := l.client.send(ctx, &Request{Lock: name, namespace: name.Namespace}, callTimeout, &state)
		if err != nil || state.LastToken != l.tokens[i] {
			return 0
		}
		left := state.ClosedForMillis
		if state.Held { // by this lease, which has lost another lock
			left = state.Holders[0].ExpiresInMillis
		}
		closedUntil = min(closedUntil, sentAt+reliableFor(time.Duration(left)*time.Millisecond))
	}
	return max(closedUntil-l.client.clock(), 0)
}

// Lease returns the secret with which another process can renew or release the lock. That does not hand the lock over:
// this client keeps renewing it, and releases it at Unlock or Close. If some of several locks are borrowed, it is the
// lease of the first one.
func (l *Lock) Lease() string {
	l.client.renewer.mu.Lock()
	defer l.client.renewer.mu.Unlock()
	holder := l.holderOf(0)
	holder.isLeaseShared.Store(true)
	return holder.lease
}

// LeaseID returns the id under which a State lists the lease among its Holders. Unlike Lease, it is no secret.
func (l *Lock) LeaseID() string { return l.holderOf(0).scope.leaseID }

// setValidity applies the answer to a request that was sent at sentAt. A promise that
// was made earlier holds in any case.
func (l *Lock) setValidity(now, sentAt time.Duration, v api.Validity) {
	promised := time.Duration(v.WaitedMillis+v.ExpiresInMillis) * time.Millisecond
	l.validUntil = max(l.validUntil, sentAt+reliableFor(promised)-l.stopMargin)
	// A third of the TTL after the lease was renewed. If the answer tells too little
	// or came late, soon.
	l.renewAt = max(sentAt+min(promised, l.ttl)-l.ttl*2/3, now+l.ttl/renewPauses)
}

func describeNames(names []api.LockName) string {
	var texts []string
	for _, name := range names {
		texts = append(texts, name.Namespace+"/"+name.Lock)
	}
	return strings.Join(texts, ", ")
}

// Want is a lock that a client wants, and how. Exclusive, Shared, Permit, AnyOf and Pool make
// the usual ones.
type Want struct {
	Name    string // "namespace/lock"; "lock" alone is in the namespace "default"
	Mode    Mode   // "" is ModeExclusive
	Permits int    // how many of the permits to take, with ModePermit; 0 is 1
	Limit   int    // how many permits there are, with ModePermit
	// Resize changes the limit of a lock whose permits others hold: to Limit. It
	// cannot be combined with other locks.
	Resize bool
	// Slots asks for the lowest free number from 0 to Limit-1 for each permit, with ModePermit. See Lock.Slots.
	Slots bool
	// Pool names the resource of each slot. It implies ModePermit, Slots, and a Limit of its length.
	Pool ResourceList
	// anyOf has the names that AnyOf was called with.
	anyOf ResourceList
	// Supersede cancels the waiting call that also has it, which returns ErrSuperseded, and takes its place in the
	// queue. A TryLock that is refused cancels nothing. It cannot be combined with other locks.
	Supersede bool
	// Rank implies Supersede, and orders the calls by a number from 1 to api.MaxRank, such as that of a CI run. The
	// call returns ErrSuperseded if the lock has accepted a greater one in the last 24 hours. It is a pointer so that a
	// number which failed to parse is an error, and not a call without a rank.
	Rank *uint64
}

// mode returns the mode in which the cluster grants the Want.
func (w Want) mode() Mode {
	if w.Pool.isSet {
		return ModePermit
	}
	return cmp.Or(w.Mode, ModeExclusive)
}

func (w Want) allowsOtherHolders() bool { return w.mode() != ModeExclusive }

// Mode is how a lock is shared.
type Mode = api.Mode

// The modes of a lock.
const (
	ModeExclusive = api.Exclusive // one holder
	ModeShared    = api.Shared    // any number of holders in this mode
	ModePermit    = api.Permit    // holders whose permits add up to at most the limit
)

// Exclusive wants a lock for one holder.
func Exclusive(name string) Want { return Want{Name: name, Mode: ModeExclusive} }

// Shared wants a lock that others may hold in the same mode.
func Shared(name string) Want { return Want{Name: name, Mode: ModeShared} }

// Permit wants one of limit permits. All clients name the same limit.
func Permit(name string, limit int) Want {
	return Want{Name: name, Mode: ModePermit, Permits: 1, Limit: limit}
}

// defaultNamespace is the namespace of names without one.
const defaultNamespace = "default"

// ParseName splits a name such as "jobs/nightly" at its first slash: the name of a lock
// may have more. Without a slash, the namespace is "default".
func ParseName(name string) (api.LockName, error) {
	namespace, lock, found := strings.Cut(name, "/")
	if !found {
		namespace, lock = defaultNamespace, name
	}
	if namespace == "" || lock == "" || lock == "." || lock == ".." {
		return api.LockName{}, fmt.Errorf("lockd: %q does not name a lock: write \"namespace/lock\"", name)
	}
	return api.LockName{Namespace: namespace, Lock: lock}, nil
}

// newLockRequest returns a request to change one lock, which its leader should get.
func newLockRequest(name api.LockName, action, key string, body any) *Request {
	return &Request{
		Method: http.MethodPost, Lock: name, Path: "/" + action, IdempotencyKey: key, Body: body,
		namespace: name.Namespace,
	}
}
