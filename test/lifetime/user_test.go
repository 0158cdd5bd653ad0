package lifetime

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
)

const (
	ttl           = 4 * time.Second
	lockWait      = time.Second // of one attempt to take a lock
	checkInterval = 20 * time.Millisecond
)

// A kind is an adapter.Client, or one of the constants below.
type kind string

const (
	consulKind kind = "consul"
	leaseKind  kind = "lease"
)

// A user is a program that takes locks with one kind of client, by one route to the cluster.
type user struct {
	kind  kind
	route string
	// take makes one attempt to get all locks. It waits for about lockWait.
	take func(ctx context.Context, locks []string) (grant, error)
}

func (u user) name() string { return string(u.kind) + "/" + u.route }

// A grant is what a client's API gives its user.
type grant struct {
	tokens  []uint64    // one for each lock
	isHeld  func() bool // true if the client believed so at some moment during the call
	release func() error
}

// A holding is a grant whose belief is being recorded.
type holding struct {
	isDoubted func() bool // whether a check has failed
	release   func()      // ends the belief, and then releases the locks; a second call does nothing
}

// tryHold makes one attempt to take locks, and records the belief until it is released.
func (w *world) tryHold(u user, locks []string) (holding, bool) {
	asked := now()
	g, err := u.take(w.ctx, locks)
	if err != nil {
		w.logf("%s: take %v: %v", u.name(), locks, err)
		return holding{}, false
	}
	confirm := w.history.begin(u, locks, g.tokens, asked)
	ctx, stop := context.WithCancel(w.ctx)
	released := make(chan struct{})
	var isDoubted atomic.Bool
	checkGrant := func() {
		if before := now(); g.isHeld() {
			confirm(before)
		} else {
			isDoubted.Store(true)
		}
	}
	w.background.Go(func() {
		defer close(released)
		// Checks continue after a failure: a lease that is renewed late has its locks again.
		checkGrant()
		for sleep(ctx, checkInterval) {
			checkGrant()
		}
		checkGrant() // a fault may release as soon as another client has the lock
		if err := g.release(); err != nil {
			w.logf("%s: release %v: %v", u.name(), locks, err)
		}
	})
	return holding{isDoubted.Load, sync.OnceFunc(func() {
		stop()
		<-released
	})}, true
}

// hold takes locks for a fault that needs a holder.
func (w *world) hold(u user, locks ...string) holding {
	w.t.Helper()
	var h holding
	w.await(u.name()+" gets its locks", func() (ok bool) {
		h, ok = w.tryHold(u, locks)
		return ok
	})
	w.logf("%s holds %v", u.name(), locks)
	return h
}

// contend takes and releases random locks until the run ends.
func (w *world) contend(u user, rng *rand.Rand) {
	for sleep(w.ctx, between(rng, 100*time.Millisecond, time.Second)) {
		locks, work := w.chooseLocks(u, rng), between(rng, checkInterval, 150*time.Millisecond)
		if h, ok := w.tryHold(u, locks); ok {
			sleep(w.ctx, work)
			h.release()
		}
	}
}

// chooseLocks returns one lock, or sometimes two.
func (w *world) chooseLocks(u user, rng *rand.Rand) []string {
	if u.kind == consulKind {
		return []string{consulLock}
	}
	order := rng.Perm(len(w.locks))
	if rng.IntN(4) == 0 {
		return []string{w.locks[order[0]], w.locks[order[1]]}
	}
	return []string{w.locks[order[0]]}
}

func between(rng *rand.Rand, least, most time.Duration) time.Duration {
	return least + time.Duration(rng.Int64N(int64(most-least)))
}

func pick[T any](rng *rand.Rand, choices []T) T { return choices[rng.IntN(len(choices))] }
