// Package users has the users of lockd in tests: programs that take, renew, use and give back
// locks, and make the mistakes that programs make. They do not know whether the cluster with which
// they work is simulated, or real with a REST API (RESTCluster).
//
// A User is sequential code that draws its next request at random. Its Cluster carries out its requests
// and passes the time. The user records each request with its outcome for package history.
//
// The package is for tests only. A User and its random numbers belong to one goroutine or
// coroutine; all users of a run share a World.
package users

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"lockd/test/internal/history"
)

// Cluster is the connection of a user to the nodes. A Cluster belongs to one thread of the user.
type Cluster interface {
	// Now returns the time on the clock of the history.
	Now() time.Duration
	Sleep(d time.Duration)
	// Send sends a request to the node with the request's number, and waits for the answer. It
	// sets the Outcome of the request, its Lease if the answer creates one, and the tokens and
	// holders in its operations.
	Send(r *Request)
	// Fork runs f as another thread. wait returns when f has ended.
	Fork(f func(Cluster)) (wait func())
}

// Request is one request of a user.
type Request struct {
	// Operations are the request in the history: one operation, or one for each lock of an
	// acquire or a release.
	Operations []history.Operation
	Lease      Lease // that the request uses or creates
	AcquireOptions
	NodeNumber uint64 // any number; a Cluster takes it modulo the number of its nodes
	// IsRepeated tells that the same request was sent before, and perhaps carried out.
	IsRepeated bool
	// IsForced marks the revocation of a lease by an operator, who has only its ID. Its locks stay closed for a TTL.
	IsForced bool
	Outcome  history.Outcome
	// NotHeld are the locks that a release of several has not released, although its outcome is OutcomeReleased.
	NotHeld []history.HoldRef
}

// OutcomeOf returns the outcome of one of the request's operations.
func (r *Request) OutcomeOf(op *history.Operation) history.Outcome {
	switch {
	case op.IsAlternative && r.Outcome == history.OutcomeGranted && op.Token == 0:
		return history.OutcomeUnknown
	case !slices.Contains(r.NotHeld, history.HoldRef{Namespace: op.Namespace, Lock: op.Lock}):
		return r.Outcome
	case op.Answer.IsInParts:
		return history.OutcomeLeaseGone // the exception of S6: a later entry releases the lock of the ended lease
	}
	return history.OutcomeNotHolder
}

// Lease is a lease as its user knows it. Histories have only its ID.
type Lease struct {
	ID, Secret     string // "" before the lease is created
	Home           string // its namespace
	TTL, LockDelay time.Duration
}

// AcquireOptions are the options of an acquire, besides its locks.
type AcquireOptions struct {
	Owner, IdempotencyKey string
	Wait                  time.Duration
	// LeavesAfter is when the user closes the connection; 0: it waits for the answer.
	LeavesAfter time.Duration
	// WithdrawsAfter is when another thread of the user withdraws the acquire; 0: never. It needs an IdempotencyKey.
	WithdrawsAfter time.Duration
	// HasTwin tells that another request with the same owner runs at the same time.
	HasTwin bool
	// Supersedes cancels the waiting requests that have it too. It is for a single lock, and a lease of its own.
	Supersedes bool
	// Rank orders a request with Supersedes; 0 for none.
	Rank int64
}

// User is one program that uses locks.
type User struct {
	Cluster
	*rand.Rand
	*World
	ID int // in the history
	// hasLeft is set when the user has closed the connection of an acquire that may still wait. Its
	// lease can then be refused the same lock, because it came first.
	hasLeft bool
}

const (
	// MaxTTL is the longest TTL that users choose.
	MaxTTL       = 4 * time.Second
	maxLockDelay = 2 * time.Second
	// abandonedWait is so long that a wait would be noticed if it outlived its request.
	abandonedWait = 30 * time.Second
	// MaxAbandonedTime is how long a lock can stay taken after its user has vanished.
	MaxAbandonedTime = MaxTTL + maxLockDelay
)

// Step does one random piece of work.
func (u *User) Step() {
	namespace := u.randomNamespace()
	switch n := u.IntN(100); {
	case n < 3:
		u.DeployRuns(namespace)
	case n < 7:
		u.DeployCommits(namespace)
	case n < 11:
		u.UseAnyLock(namespace)
	case n < 50:
		u.useOneShotLease(namespace)
	case n < 80:
		u.useOwnLease(namespace)
	case n < 97:
		u.Look(namespace)
	default:
		op := u.DrawLock(namespace)
		u.sendOne(history.Operation{Kind: history.KindForceRelease, Namespace: namespace, Lock: op.Lock}, Lease{})
	}
	u.pause()
}

func (u *User) randomNamespace() string { return u.Namespaces[u.IntN(len(u.Namespaces))] }

// Chance returns true with probability p.
func (u *User) Chance(p float64) bool { return u.Float64() < p }

// Between returns a duration from a up to b, in whole milliseconds.
func (u *User) Between(a, b time.Duration) time.Duration {
	return (a + time.Duration(u.Int64N(int64(b-a)+1))).Truncate(time.Millisecond)
}

// pause lets some time pass between two steps.
func (u *User) pause() { u.Sleep(time.Duration(u.Int64N(int64(u.Pause)))) }

// NewOwner returns a name that no other acquire of the run has.
func (u *User) NewOwner() string {
	return fmt.Sprintf("c%d-%d", u.ID, u.acquireCount.Add(1))
}

// sharedOwnerSuffix marks the owner of two concurrent requests.
const sharedOwnerSuffix = "-twice"

// IdentifyingOwner returns the owner of a grant for a history, "" if it does not identify the request.
func IdentifyingOwner(owner string) string {
	if strings.HasSuffix(owner, sharedOwnerSuffix) {
		return ""
	}
	return owner
}

// fork runs f as another thread of the user.
func (u *User) fork(f func(*User)) (wait func()) {
	twin := &User{Rand: rand.New(rand.NewPCG(u.Uint64(), 0)), World: u.World, ID: twinID + u.ID}
	return u.Fork(func(c Cluster) {
		twin.Cluster = c
		f(twin)
	})
}

// twinID is added to the ID of a user for its other threads.
const twinID = 1000

// send sends a request and records its operations.
func (u *User) send(r *Request) {
	r.NodeNumber, r.NotHeld = u.Uint64(), nil
	for i := range r.Operations {
		r.Operations[i].Client, r.Operations[i].CalledAt = u.ID, int64(u.Now())
		r.Operations[i].LongTTL = longTTLOf(&r.Operations[i], r.Lease)
	}
	u.Send(r)
	for i := range r.Operations {
		op := &r.Operations[i]
		op.ReturnedAt, op.Outcome = int64(u.Now()), r.OutcomeOf(op)
		op.Owner = IdentifyingOwner(op.Owner)
		isMultilock := len(r.Operations) > 1 && op.Kind != history.KindRelease
		mayBeUndone := r.HasTwin || isMultilock || r.Outcome == history.OutcomeWithdrawn
		if mayBeUndone && isCertain(r.Outcome) && r.Outcome != history.OutcomeGranted {
			// The request, its twin, or a part of its locks may have been granted and taken back before the
			// answer.
			op.Outcome = history.OutcomeUnknown
		}
		if u.History != nil {
			u.History.RecordOperation(*op)
		}
	}
}

// longTTLOf returns the TTL of a long lease if op starts or renews it, and otherwise 0.
func longTTLOf(op *history.Operation, l Lease) time.Duration {
	createsLease := op.Kind == history.KindCreate || op.Kind == history.KindAcquire && op.IsOneShot
	if l.TTL > history.MaxOrdinaryTTL && (createsLease || op.Kind == history.KindKeepalive) {
		return l.TTL
	}
	return 0
}

func (u *User) sendOne(op history.Operation, l Lease) *Request {
	r := &Request{Operations: []history.Operation{op}, Lease: l}
	u.send(r)
	return r
}

// sendUntilCertain repeats a request until the user knows its effect, but not for ever.
func (u *User) sendUntilCertain(r *Request, ops ...history.Operation) {
	for range 5 {
		r.Operations = slices.Clone(ops)
		if u.send(r); isCertain(r.Outcome) {
			return
		}
		r.IsRepeated = r.IsRepeated || r.Outcome == history.OutcomeUnknown
		u.pause()
	}
}

// isCertain tells whether the user knows that its request was carried out or refused for good.
func isCertain(o history.Outcome) bool {
	return o != history.OutcomeUnknown && o != history.OutcomeNotDone
}

// useOneShotLease acquires locks with a lease for them alone.
func (u *User) useOneShotLease(namespace string) {
	l := Lease{Home: namespace, TTL: u.Between(time.Second, MaxTTL)}
	held := u.Acquire(&l, u.drawLocks(namespace), u.drawOptions())
	if held == nil {
		return
	}
	stop := func() {}
	if u.Chance(0.4) {
		stop = u.KeepAlive(l)
	}
	u.Work(held)
	stop()
	switch {
	case u.Chance(0.1): // the user forgets the release
		return
	case u.Chance(0.1): // the user was paused for longer than the TTL
		u.Sleep(l.TTL + u.Between(0, time.Second))
		u.Work(held)
	}
	u.Release(l, held)
}

// useOwnLease creates a lease, keeps it alive, and acquires locks with it several times.
func (u *User) useOwnLease(home string) {
	l := Lease{Home: home, TTL: u.Between(time.Second, MaxTTL)}
	if u.Chance(0.3) {
		l.LockDelay = u.Between(200*time.Millisecond, maxLockDelay)
	}
	if !u.Create(&l) {
		return
	}
	stop := u.KeepAlive(l)
	if u.Chance(0.1) {
		awaitOperator := u.endByForceLater(l)
		defer awaitOperator()
	}
	other := u.randomNamespace()
	for range 1 + u.IntN(5) {
		namespace := home
		if u.Chance(0.6) { // a lease can have locks in all namespaces
			namespace = other
		}
		held := u.acquireMaybeTwice(l, u.drawLocks(namespace))
		if held == nil {
			continue
		}
		u.Work(held)
		if u.Chance(0.5) {
			u.Release(l, held)
		}
	}
	stop()
	switch {
	case u.Chance(0.3): // the user vanishes
		return
	case u.Chance(0.2):
		u.Sleep(l.TTL + u.Between(0, 2*time.Second))
	}
	u.Revoke(l)
}

// Create creates a lease, and tells whether that succeeded.
func (u *User) Create(l *Lease) bool {
	r := u.sendOne(history.Operation{Kind: history.KindCreate, Namespace: l.Home, TTL: l.TTL}, *l)
	*l = r.Lease
	return r.Outcome == history.OutcomeDone
}

// Revoke ends a lease.
func (u *User) Revoke(l Lease) {
	u.sendUntilCertain(&Request{Lease: l}, history.Operation{Kind: history.KindRevoke, Lease: l.ID})
}

// endByForceLater lets an operator end a lease while its user may still hold locks or wait for them.
func (u *User) endByForceLater(l Lease) (wait func()) {
	return u.fork(func(operator *User) {
		operator.Sleep(operator.Between(0, l.TTL))
		operator.EndByForce(l)
	})
}

// EndByForce ends a lease as an operator does.
func (u *User) EndByForce(l Lease) {
	u.sendUntilCertain(&Request{Lease: l, IsForced: true}, history.Operation{Kind: history.KindRevoke, Lease: l.ID})
}

// Renew sends one keepalive.
func (u *User) Renew(l Lease) history.Outcome {
	return u.sendOne(history.Operation{Kind: history.KindKeepalive, Lease: l.ID}, l).Outcome
}

// KeepAlive renews a lease until stop is called or the lease is gone. It does not wait for an
// answer before it sends the next request.
func (u *User) KeepAlive(l Lease) (stop func()) {
	var isOver atomic.Bool
	u.fork(func(keeper *User) {
		for !isOver.Load() {
			keeper.fork(func(t *User) {
				if t.Renew(l) == history.OutcomeLeaseGone {
					isOver.Store(true)
				}
			})
			keeper.Sleep(keeper.Between(l.TTL/4, l.TTL/3))
		}
	})
	return func() { isOver.Store(true) }
}

func (u *User) drawOptions() AcquireOptions {
	o := AcquireOptions{Owner: u.NewOwner()}
	if u.Chance(0.6) {
		o.Wait = u.Between(100*time.Millisecond, 4*time.Second)
	}
	if u.Chance(0.1) {
		o.LeavesAfter = u.Between(time.Millisecond, o.Wait+time.Second)
	}
	if u.Chance(0.3) {
		o.IdempotencyKey = o.Owner
	}
	if o.IdempotencyKey != "" && u.Chance(0.3) {
		latest := []time.Duration{3 * time.Millisecond, o.Wait + 100*time.Millisecond}[u.IntN(2)]
		o.WithdrawsAfter = u.Between(time.Millisecond, latest)
	}
	if o.LeavesAfter > 0 && u.Chance(0.5) {
		o.Wait = abandonedWait
	}
	return o
}

// Acquire requests locks with a lease, or with a new one if l has no ID. After a lost answer it
// repeats the request if that is safe. It returns the operations of the granted request, nil if
// none was granted or if the user has withdrawn it.
func (u *User) Acquire(l *Lease, locks []history.Operation, o AcquireOptions) []history.Operation {
	isOneShot := l.ID == ""
	if locks[0].Lock == TryLock {
		o.Wait = 0
	}
	locks = slices.Clone(locks)
	for i := range locks {
		op := &locks[i]
		op.Kind, op.Lease, op.IsOneShot = history.KindAcquire, l.ID, isOneShot
		op.Owner, op.IdempotencyKey, op.Supersedes = o.Owner, o.IdempotencyKey, o.Supersedes
		op.Rank = o.Rank
		op.MayWait = o.Wait > 0 || len(locks) > 1 || u.hasLeft && !isOneShot
		if isOneShot {
			op.TTL = l.TTL
		}
	}
	r := &Request{Lease: *l, AcquireOptions: o}
	if o.WithdrawsAfter > 0 {
		awaitWithdrawal := u.withdrawLater(*r, locks)
		defer awaitWithdrawal()
	}
	for range 4 {
		r.Operations = slices.Clone(locks)
		u.send(r)
		u.hasLeft = u.hasLeft || o.LeavesAfter > 0
		// Without a key, the retry of a superseding request is a newer one, even after OutcomeNotDone.
		cannotRetry := (r.Outcome == history.OutcomeUnknown && isOneShot || o.Supersedes) && o.IdempotencyKey == ""
		switch {
		case r.Outcome == history.OutcomeGranted && o.WithdrawsAfter == 0:
			*l = r.Lease
			return r.Operations
		case u.continuesWait(r):
		case isCertain(r.Outcome), o.LeavesAfter > 0, cannotRetry:
			return nil
		}
		r.IsRepeated = r.IsRepeated || r.Outcome == history.OutcomeUnknown
		u.pause()
	}
	return nil
}

// withdrawLater withdraws an acquire in another thread, whether the acquire has arrived, waits or was granted by then.
func (u *User) withdrawLater(r Request, locks []history.Operation) (wait func()) {
	r.LeavesAfter = 0
	return u.fork(func(t *User) {
		t.ID = u.ID // keys are unique for one client
		t.Sleep(r.WithdrawsAfter)
		for range 5 {
			r.Operations = slices.Clone(locks)
			for i := range r.Operations {
				r.Operations[i].Kind, r.Operations[i].TTL = history.KindWithdraw, 0
			}
			if t.send(&r); isCertain(r.Outcome) {
				return
			}
			t.pause()
		}
	})
}

// acquireMaybeTwice requests locks with a lease, at times in two concurrent requests with
// different waits.
func (u *User) acquireMaybeTwice(l Lease, locks []history.Operation) []history.Operation {
	o := u.drawOptions()
	if u.Chance(0.6) {
		return u.Acquire(&l, locks, o)
	}
	o.HasTwin = true
	o.Owner += sharedOwnerSuffix
	var other []history.Operation
	hasTwinLeft := false
	twinLease := l // Acquire changes l
	wait := u.fork(func(t *User) {
		own := t.drawOptions()
		own.Owner, own.HasTwin = o.Owner, true
		t.pause()
		other = t.Acquire(&twinLease, locks, own)
		hasTwinLeft = t.hasLeft
	})
	held := u.Acquire(&l, locks, o)
	wait()
	u.hasLeft = u.hasLeft || hasTwinLeft
	if held == nil || other != nil && other[0].Token > held[0].Token {
		return other // a forced release came between the two grants
	}
	return held
}

// Release releases locks together or one by one.
func (u *User) Release(l Lease, held []history.Operation) {
	var releases []history.Operation
	for _, h := range held {
		releases = append(releases, history.Operation{
			Kind: history.KindRelease, Namespace: h.Namespace, Lock: h.Lock, Lease: l.ID, Token: h.Token,
		})
	}
	if len(releases) > 1 && u.Chance(0.6) {
		r := &Request{Lease: l}
		if u.Chance(0.7) {
			r.IdempotencyKey = u.NewOwner()
		}
		for i := range releases {
			releases[i].IdempotencyKey = r.IdempotencyKey
		}
		u.sendUntilCertain(r, releases...)
		return
	}
	for _, release := range releases {
		u.sendUntilCertain(&Request{Lease: l}, release)
	}
}

// Work updates the stores that the exclusive locks and the slots protect.
func (u *User) Work(held []history.Operation) {
	for _, h := range held {
		for _, store := range u.storesOf(h) {
			if version, ok := store.Read(h.Token); ok {
				u.pause()
				store.Write(h.Token, version)
			}
		}
	}
	u.pause()
}

// Look reads a lock or lists a namespace.
func (u *User) Look(namespace string) {
	op := history.Operation{Kind: history.KindRead, Namespace: namespace, Lock: u.DrawLock(namespace).Lock}
	switch u.IntN(6) {
	case 0:
		op.IsStale = true
	case 1:
		op.Kind, op.Token = history.KindVerify, max(1, u.FencedStore(namespace, op.Lock).HighestToken())
	case 2:
		op.Kind, op.Lock = history.KindList, ""
	}
	u.sendOne(op, Lease{})
}

// Read reads a lock.
func (u *User) Read(namespace, lock string) {
	u.sendOne(history.Operation{Kind: history.KindRead, Namespace: namespace, Lock: lock}, Lease{})
}
