package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"

	"lockd/api"
)

const (
	// sleepCheckInterval is how often the renewer looks at the clock. Timers stand
	// still while the machine sleeps, and leases do not.
	sleepCheckInterval = time.Second
	// renewTimeouts is how many nodes that hang fit into half a TTL.
	renewTimeouts = 6
	// renewPauses is how many of the longest pauses between two renewals that fail fit into a
	// TTL, whatever the nodes ask for.
	renewPauses = 10
)

// leaseRenewer keeps the locks of a client: it renews all of them together, and ends
// the context of each one that it cannot keep. Its goroutine runs while there are
// locks.
type leaseRenewer struct {
	client *Client
	wake   chan struct{} // has a value when run should look at the locks before stepAt

	mu         sync.Mutex
	held       map[*Lock]struct{}
	isRunning  bool
	stepAt     time.Duration // when run looks at the locks next
	isRenewing bool          // a request is open
	failures   int           // since the last success
	lastErr    error
	retryAt    time.Duration
}

func newLeaseRenewer(c *Client) *leaseRenewer {
	return &leaseRenewer{client: c, wake: make(chan struct{}, 1), held: make(map[*Lock]struct{})}
}

// add keeps a lock from now on.
func (r *leaseRenewer) add(l *Lock) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.held[l] = struct{}{}
	if !r.isRunning {
		r.isRunning = true
		go r.run()
	}
	if min(l.renewAt, l.validUntil) < r.stepAt {
		r.signal()
	}
}

// remove keeps a lock no longer, because it is released. From then on, its state does not change.
func (r *leaseRenewer) remove(l *Lock, now time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.loseIfExpired(l, now)
	delete(r.held, l)
	if len(r.held) == 0 {
		r.signal() // its goroutine ends
	}
}

func (r *leaseRenewer) heldLocks() []*Lock {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Collect(maps.Keys(r.held))
}

// signal has run look at the locks again.
func (r *leaseRenewer) signal() {
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

// lose ends a lock that is not held any more. r.mu is held.
func (r *leaseRenewer) lose(l *Lock, leaseEnded bool, reason string) {
	if _, held := r.held[l]; !held {
		return
	}
	delete(r.held, l)
	l.lostErr = fmt.Errorf("%w: %s: %s", ErrLost, describeNames(l.names), reason)
	l.leaseEnded = leaseEnded
	l.cancel(l.lostErr)
}

// loseIfExpired ends a lock that others may get soon. r.mu is held.
func (r *leaseRenewer) loseIfExpired(l *Lock, now time.Duration) {
	if now < l.validUntil {
		return
	}
	reason := "it was not renewed in time"
	if r.lastErr != nil {
		reason += ": " + r.lastErr.Error()
	}
	r.lose(l, true, reason)
}

// run renews locks and watches over their ends until none is left.
func (r *leaseRenewer) run() {
	for {
		pause, more := r.step(r.client.clock())
		if !more {
			return
		}
		select {
		case <-time.After(pause):
		case <-r.wake:
		}
	}
}

// step does all that is due, and returns how long there is nothing to do.
func (r *leaseRenewer) step(now time.Duration) (pause time.Duration, more bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stepAt = now + sleepCheckInterval
	renewAt := r.stepAt
	for l := range r.held {
		r.loseIfExpired(l, now)
		if l.lostErr == nil {
			r.stepAt, renewAt = min(r.stepAt, l.validUntil), min(renewAt, l.renewAt)
		}
	}
	if len(r.held) == 0 {
		r.isRunning = false
		return 0, false
	}
	renewAt = max(renewAt, r.retryAt)
	switch {
	case r.isRenewing: // the answer wakes run
	case renewAt > now:
		r.stepAt = min(r.stepAt, renewAt)
	default:
		r.isRenewing = true
		go r.renewAll(r.nextBatch(now))
	}
	return r.stepAt - now, true
}

// nextBatch returns all locks whose lease has the right TTL, or the most urgent ones if there are too many for one
// request. A lease with a long TTL is among them if it could not get a shorter one for so long that it would soon
// end, as during an upgrade of the cluster. long has the locks whose lease should get a shorter TTL instead of a
// keepalive. r.mu is held.
func (r *leaseRenewer) nextBatch(now time.Duration) (long, batch []*Lock, leases []string, timeout time.Duration) {
	timeout = callTimeout
	for l := range r.held {
		timeout = min(timeout, l.ttl/renewTimeouts)
		if l.hasLongTTL {
			long = append(long, l)
		}
		if !l.hasLongTTL || l.validUntil-now < l.ttl*2/3 {
			batch = append(batch, l)
		}
	}
	if len(batch) > api.MaxKeepaliveLeases {
		slices.SortFunc(batch, func(a, b *Lock) int { return cmp.Compare(a.renewAt, b.renewAt) })
		batch = batch[:api.MaxKeepaliveLeases]
	}
	for _, l := range batch {
		leases = append(leases, l.lease)
	}
	return long, batch, leases, timeout
}

// maxTTLChanges is how many changes of TTLs are sent at the same time.
const maxTTLChanges = 32

// renewAll renews the locks in batch with one request, and gives the leases in long their
// shorter TTL at the same time.
func (r *leaseRenewer) renewAll(long, batch []*Lock, leases []string, timeout time.Duration) {
	var changes sync.WaitGroup
	slots := make(chan struct{}, maxTTLChanges)
	for _, l := range long {
		changes.Go(func() {
			slots <- struct{}{}
			r.shortenTTL(l, timeout)
			<-slots
		})
	}
	if len(batch) > 0 {
		r.renew(batch, leases, timeout)
	}
	changes.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.isRenewing = false
	r.signal()
}

// shortenTTL gives a lease the TTL of the client, which also renews it. The cluster keeps
// earlier promises. If the request fails, the next renewal repeats it.
func (r *leaseRenewer) shortenTTL(l *Lock, timeout time.Duration) {
	change := &Request{Method: http.MethodPost, Path: "/v1/leases/" + url.PathEscape(l.Lease()) + "/keepalive", Body: &api.ChangeTTLRequest{TTL: l.ttl.String()}}
	var result api.KeepaliveResult
	sentAt, err := r.client.send(context.Background(), change, timeout, &result)
	if problem, ok := errors.AsType[*Error](err); ok && problem.Code == api.LeaseNotFound {
		result.Code, err = problem.Code, nil
	}
	now := r.client.clock()
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil {
		l.hasLongTTL = false
		err = r.applyResult(l, now, sentAt, &result)
	}
	if err != nil {
		r.noteFailure(now, err)
	}
}

// renew sends one keepalive for a batch of locks to one node.
func (r *leaseRenewer) renew(batch []*Lock, leases []string, timeout time.Duration) {
	var answer api.KeepaliveResults
	keepalive := &Request{Method: http.MethodPost, Path: "/v1/leases/keepalive", Body: &api.KeepaliveRequest{Leases: leases}}
	node := r.client.nodes.choose(r.client.clock(), "", nil)
	sentAt, err := r.client.sendTo(context.Background(), node, keepalive, timeout, &answer)
	if err == nil && len(answer.Results) != len(batch) {
		err = errors.New("the answer to the keepalive names other leases")
	}
	now := r.client.clock()
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil {
		for i, l := range batch {
			if failed := r.applyResult(l, now, sentAt, &answer.Results[i]); failed != nil {
				err = failed // one of them is enough to tell why
			}
		}
		if err != nil {
			r.client.nodes.noteFailure(now, node, false) // it may be cut off from the cluster
		}
	}
	if err != nil {
		r.noteFailure(now, err)
		return
	}
	r.failures, r.lastErr = 0, nil
}

// noteFailure sets the time of the next attempt. r.mu is held.
func (r *leaseRenewer) noteFailure(now time.Duration, err error) {
	r.failures++
	r.lastErr = err
	r.retryAt = now + min(r.client.pauseAfter(r.failures, err), r.client.ttl()/renewPauses)
}

// applyResult applies the answer about one lock. It returns an error if the keepalive
// should be repeated soon. r.mu is held.
func (r *leaseRenewer) applyResult(l *Lock, now, sentAt time.Duration, result *api.KeepaliveResult) error {
	// An answer that came too late does not bring the lock back.
	r.loseIfExpired(l, now)
	if _, held := r.held[l]; !held {
		return nil
	}
	switch {
	case result.Code == api.LeaseNotFound:
		r.lose(l, true, "it was taken away, or its lease has expired")
	case result.Code != "":
		return fmt.Errorf("the answer to the keepalive is %s", result.Code)
	case len(result.Lost) > 0:
		r.lose(l, false, "it was taken away: "+result.Lost[0].Reason)
	default:
		if result.Lease != "" {
			l.lease = result.Lease
		}
		l.setValidity(now, sentAt, result.Validity)
	}
	return nil
}
