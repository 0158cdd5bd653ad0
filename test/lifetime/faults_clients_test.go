package lifetime

import (
	"context"
	"crypto/rand"
	"errors"
	"net/http"
	"slices"
	"strings"
	"syscall"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/test/internal/adapter"
)

// temptation is how long a holder keeps a lock that a fault may have freed. Ordinary users ask for
// each lock several times a second.
const temptation = time.Second

// pauseNginx cuts a holder of each client off until others have their locks. There are more clients than locks, so they
// take turns.
func pauseNginx(w *world) {
	for clients := range slices.Chunk(adapter.Clients, len(w.locks[1:])) {
		w.cutOffAtNginx(clients, w.locks[1:1+len(clients)])
	}
}

func (w *world) cutOffAtNginx(clients []adapter.Client, locks []string) {
	for i, c := range clients {
		p := w.startProgram(c, route{"paused", w.nginx.addrs})
		defer p.stop()
		defer w.hold(p.user(), locks[i]).release()
	}
	w.signalNginx(syscall.SIGSTOP)
	defer w.signalNginx(syscall.SIGCONT)
	w.awaitGrants(locks...)
}

func (w *world) signalNginx(s syscall.Signal) {
	if err := w.nginxProcess.Signal(s); err != nil {
		w.t.Errorf("signal nginx: %v", err)
	}
}

// isolateConsulHolder cuts off the node of an api.Lock, which ignores failed renewals, until the holder
// is notified or another client has the lock.
func isolateConsulHolder(w *world) {
	n := w.cluster.leaderOf(consulLock)
	if w.rng.IntN(2) == 0 {
		n = pick(w.rng, w.cluster.OtherNodes(n))
	}
	h := w.hold(w.consulUser(route{"isolated", []string{w.cluster.addr(n.Name, consulPort)}}), consulLock)
	defer h.release()
	w.cluster.isolate(n)
	defer w.cluster.heal()
	since := now()
	w.await("the holder gives up, or has a successor", func() bool {
		return h.isDoubted() || w.history.hasGrant(consulLock, since)
	})
}

// reusePythonLock enters one Lock object from a second thread, and again after its release. Each
// attempt may fail, but one that succeeds is a grant like any other.
func reusePythonLock(w *world) {
	p, locks := w.startProgram(adapter.Python, route{"reused", w.nginx.addrs}), []string{pick(w.rng, w.locks)}
	defer p.stop()
	enterAgain := func() {
		if h, ok := w.tryHold(p.reusingUser(), locks); ok {
			time.Sleep(5 * checkInterval)
			h.release()
		}
	}
	first := w.hold(p.user(), locks...)
	timer := time.AfterFunc(temptation, first.release) // the second thread may wait for the first
	defer timer.Stop()
	enterAgain()
	first.release()
	enterAgain()
}

// hintAtStranger makes the address of the leader that of another cluster.
func hintAtStranger(w *world) {
	r := route{"hinted", w.relay.route.addrs}
	goProgram, runProgram := w.startProgram(adapter.Go, r), w.startProgram(adapter.Run, r)
	defer goProgram.stop()
	defer runProgram.stop()
	w.relay.setHint(strings.TrimPrefix(w.stranger.URL, "http://"))
	defer w.relay.setHint("")
	// Only a client that has received the hint follows it, and only for the same namespace.
	lock, u := pick(w.rng, w.locks), goProgram.user()
	w.hold(u, lock).release()
	w.hold(u, lock).release()
	// lockd run sends a second request only while it waits, and to release.
	h := w.hold(u, lock)
	defer h.release()
	if second, ok := w.tryHold(runProgram.user(), []string{lock}); ok {
		second.release()
	}
}

// sendLateCopies sends requests again that have succeeded before. Meanwhile, a lease that has sent
// some of the releases holds locks in groups where those found nothing to do.
func sendLateCopies(w *world) {
	since := now()
	leases := w.newLeaseHolder(route{"copied", w.relay.route.addrs}, w.locks[1])
	defer leases.close()
	w.hold(leases.user(), w.locks[1]).release() // names every lock
	w.hold(leases.user(), w.locks[2]).release() // names none
	h := w.hold(leases.user(), w.locks[2], w.locks[3])
	defer h.release()
	w.sendCopies(w.awaitCopies("release", since))
	time.Sleep(temptation)
	h.release()
	// The copy of an acquire can get a lock that nobody releases, so a few of them are enough.
	acquires := w.awaitCopies("acquire", since)
	w.sendCopies([]client.Request{pick(w.rng, acquires), pick(w.rng, acquires)})
}

func (w *world) awaitCopies(action string, since time.Duration) (copies []client.Request) {
	w.await("a request to copy: "+action, func() bool {
		copies = w.relay.copiesOf(action, since)
		return len(copies) > 0
	})
	return copies
}

func (w *world) sendCopies(copies []client.Request) {
	ctx, cancel := context.WithTimeout(w.ctx, copyLifetime) // later, a key may be forgotten
	defer cancel()
	for _, request := range copies {
		err := sendOnce(ctx, w.cluster.rest, pick(w.rng, w.cluster.addrs(restPort)), request, new(struct{}))
		w.logf("late copy of %s %s: error %v", request.Path, request.Body, err)
	}
}

// takeAfterShortenedTTL takes a lock away, with the TTL of its lease as the lock-delay. The holder has
// just shortened that TTL, and relies on the longer time that it was promised without renewing.
func takeAfterShortenedTTL(w *world) {
	const shortTTL = "1s"
	lock, r := pick(w.rng, w.locks[1:]), route{"shortened", w.nginx.addrs}
	var token uint64
	h := w.hold(user{leaseKind, r.name, func(ctx context.Context, locks []string) (grant, error) {
		l, err := createLease(ctx, w.cluster.rest, r, lockName(lock).Namespace, ttl)
		if err != nil {
			return grant{}, err
		}
		tokens, err := l.acquire(ctx, locks)
		if err != nil {
			return grant{}, err
		}
		token = tokens[0]
		if err := l.renew(ctx, api.ChangeTTLRequest{TTL: shortTTL}); err != nil {
			return grant{}, err
		}
		return grant{tokens, l.isValid, func() error { return nil }}, nil // the lease expires
	}}, lock)
	defer h.release()
	take := client.Request{Method: http.MethodPost, Path: lockName(lock).Path() + "/force-release"}
	take.Body = api.ForceReleaseRequest{Reason: "the holder hangs", Token: token, LockDelay: shortTTL}
	ctx, cancel := context.WithTimeout(w.ctx, hangLimit)
	defer cancel()
	// On a slow machine, the lease may have expired already.
	if err := w.cluster.rest.Do(ctx, take, nil); err != nil && !hasCode(err, api.NotHolder) {
		w.t.Fatalf("force-release %s: %v", lock, err)
	}
	w.awaitGrants(lock)
}

// withdrawAfterLoss takes a lock from a holder that is about to update its metadata. That update is a new grant, but
// the holder misses the response and withdraws it. Either that grant stands, or the holder's next keepalive must still
// report the loss (R24, R30).
func withdrawAfterLoss(w *world) {
	name := lockName(pick(w.rng, w.locks[1:]) + rand.Text())
	secret, acquire := w.createFloodLease(name.Namespace), name.Path()+"/acquire"
	mustSend[api.Grant](w, post(acquire, rand.Text(), api.AcquireOptions{Lease: secret}))
	take := api.ForceReleaseRequest{Reason: "it hangs", LockDelay: "0s"}
	mustSend[struct{}](w, post(name.Path()+"/force-release", rand.Text(), take))
	key, update := rand.Text(), api.AcquireOptions{Lease: secret, Metadata: map[string]string{"address": "new"}}
	mustSend[api.Grant](w, post(acquire, key, update))
	mustSend[struct{}](w, post(acquire+"?cancel=true", key, update))

	ctx, cancel := context.WithTimeout(w.ctx, hangLimit)
	defer cancel()
	var rival api.Grant
	err := w.cluster.rest.Do(ctx, post(acquire, rand.Text(), api.AcquireOptions{TTL: ttl.String()}), &rival)
	if errors.Is(err, client.ErrHeld) {
		return
	}
	if err != nil {
		w.t.Fatalf("%v: the rival's acquire: %v", name, err)
	}
	if len(mustSend[api.KeepaliveResult](w, post("/v1/leases/"+secret+"/keepalive", "", nil)).Lost) == 0 {
		w.t.Errorf("%v: %s: a keepalive reports no loss, although a rival has token %d", name, twoHolders, rival.Token)
	}
}
