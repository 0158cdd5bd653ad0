package users

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"lockd/test/internal/history"
)

// World has the namespaces, the history and the stores that all users of a run share. Its methods may be called from any goroutine.
type World struct {
	Namespaces []string
	Pause      time.Duration         // the longest time between two steps of a user
	History    *history.OperationLog // nil: the requests are not recorded

	acquireCount atomic.Int64
	lastRun      atomic.Int64 // from which ranks are drawn
	fencedStores sync.Map     // from history.HoldRef to *history.FencedStore
}

// FencedStore returns the store that a lock protects.
func (w *World) FencedStore(namespace, lock string) *history.FencedStore {
	store, _ := w.fencedStores.LoadOrStore(history.HoldRef{Namespace: namespace, Lock: lock}, &history.FencedStore{})
	return store.(*history.FencedStore)
}

// storesOf returns the stores that the holder of a grant may update: that of an exclusive lock, or one for each of its
// resources or slots (R32).
func (w *World) storesOf(grant history.Operation) (stores []*history.FencedStore) {
	if grant.Requested.Mode == history.ModeExclusive {
		return append(stores, w.FencedStore(grant.Namespace, grant.Lock))
	}
	for i, n := range grant.Answer.Slots.Numbers {
		name := fmt.Sprint(grant.Lock, " slot ", n)
		if resources := grant.Answer.Slots.Resources; i < len(resources) {
			name = fmt.Sprint(grant.Lock, " resource ", resources[i])
		}
		stores = append(stores, w.FencedStore(grant.Namespace, name))
	}
	return stores
}

// WriteCounts adds up the counts of all stores. LostUpdates must be 0 (S1, S2).
func (w *World) WriteCounts() (total history.FencedWriteCounts) {
	for _, s := range w.fencedStores.Range {
		total = total.Plus(s.(*history.FencedStore).WriteCounts())
	}
	return total
}

// TryLock is a lock in every namespace for which no user waits. The others mostly have a queue,
// which may be the reason of a refusal, so only refusals of TryLock can always be checked.
const TryLock = "try"

// commonLocks are the other locks in every namespace, with the modes in which users want them.
// There are few, so that users compete for them.
var commonLocks = []struct {
	name  string
	modes []history.LockMode
}{
	{"one", []history.LockMode{history.ModeExclusive}},
	{"two", []history.LockMode{history.ModeExclusive, history.ModeExclusive, history.ModeExclusive, history.ModeShared}},
	{"three", []history.LockMode{history.ModeExclusive, history.ModeShared}},
	{"pool", []history.LockMode{history.ModePermit}},
	{devicesLock, []history.LockMode{history.ModePermit}},
}

const poolLimit = 3

// devicesLock is the lock whose slots have names. Most users name the same list, and a few another order.
const devicesLock = "devices"

var (
	devices      = []string{"pixel", "iphone", "galaxy"}
	otherDevices = []string{"iphone", "pixel", "galaxy"}
)

// LockNames returns the names of the locks that users take in every namespace.
func LockNames() []string {
	names := []string{TryLock}
	for _, l := range commonLocks {
		names = append(names, l.name)
	}
	return names
}

// DrawLock returns an operation with a random lock of a namespace, and a mode for it.
func (u *User) DrawLock(namespace string) history.Operation {
	l := commonLocks[u.IntN(len(commonLocks))]
	op := history.Operation{Namespace: namespace, Lock: l.name, Requested: history.RequestedMode{Mode: l.modes[u.IntN(len(l.modes))]}}
	if op.Requested.Mode == history.ModePermit {
		op.Requested.Permits, op.Requested.PermitLimit = 1+u.IntN(2), poolLimit
		op.WantsSlots = op.Lock == devicesLock || u.Chance(0.6)
	}
	if op.Lock == devicesLock {
		op.Pool = devices
		if u.Chance(0.15) {
			op.Pool = otherDevices
		}
	}
	return op
}

// drawLocks returns one lock of a namespace, or several, some of them in other namespaces.
func (u *User) drawLocks(namespace string) []history.Operation {
	if u.Chance(0.15) {
		return []history.Operation{ExclusiveLock(namespace, TryLock)}
	}
	locks := []history.Operation{u.DrawLock(namespace)}
	switch {
	case u.Chance(0.2):
		for _, other := range u.Namespaces {
			if other != namespace && u.Chance(0.7) {
				locks = append(locks, u.DrawLock(other))
			}
		}
	case u.Chance(0.15):
		for _, l := range commonLocks[:3] {
			if l.name != locks[0].Lock && u.Chance(0.5) {
				locks = append(locks, ExclusiveLock(namespace, l.name))
			}
		}
	}
	u.Shuffle(len(locks), func(i, j int) { locks[i], locks[j] = locks[j], locks[i] })
	return locks
}

// ExclusiveLock returns an operation for User.Acquire.
func ExclusiveLock(namespace, lock string) history.Operation {
	return history.Operation{Namespace: namespace, Lock: lock, Requested: history.RequestedMode{Mode: history.ModeExclusive}}
}
