package client

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/bits"
	"math/rand/v2"
	"net/http"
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
	// renewPauses is how many of the shortest pauses after a successful renewal fit into a TTL.
	renewPauses = 10
	// retryPauses is how many of the longest pauses after a failed renewal fit into a TTL, whatever the nodes ask for. In
	// a partition, a balancer may send most retries to nodes that cannot serve them.
	retryPauses = 30
	// connectInterval is shorter than the time after which an idle connection is closed.
	connectInterval = 20 * time.Second
	// maxShortenDelay bounds how long a lease keeps the hold as its TTL. A holder that dies in that time looks alive for
	// the whole hold. A job does not wait for it: see shortenNow.
	maxShortenDelay = 10 * time.Second
	// maxShortenWait bounds how long an outage delays a job that has its lock.
	maxShortenWait = 5 * time.Second
)

// leaseRenewer keeps the locks of a client: it renews them in batches, and ends
// the context of each one that it cannot keep. It runs on a timer, which stays set while there are
// locks, so that a lock which is held briefly costs neither a goroutine nor a timer.
type leaseRenewer struct {
	client *Client

	mu     sync.Mutex
	held   map[*Lock]struct{}
	timer  *time.Timer   // calls step; nil if no step is planned
	stepAt time.Duration // when step looks at the locks next
	// lanes has a set for each ttlClass, so that a lock with a short TTL neither waits for a slow request of the others,
	// nor has them renewed at its pace.
	lanes map[int]*laneSet
	// connectAt is when keepConnected may next start a keepalive.
	connectAt time.Duration
	unlocks   uint64 // see lending.endedAs
}

type laneSet [laneCount]renewalLane

// ttlClass is the same for TTLs that are within a factor of two.
func (l *Lock) ttlClass() int { return bits.Len64(uint64(l.ttl)) }

// renewalLane renews some of the locks, with its own requests, pauses and node. So the locks of a group without a
// leader do not delay the others.
type renewalLane struct {
	isRenewing bool // a request is open
	failures   int  // since the last success
	retryAt    time.Duration
	node       string // that gets the next keepalive; "" for the client's current one
	// renewedAt is when the newest keepalive was sent that has had a response.
	renewedAt time.Duration
}

const (
	healthyLane = iota
	failingLane // for the locks for which the last response had an error
	ttlLane     // gives the locks with hasLongTTL their shorter TTL, and extends the promises of jobs
	laneCount
)

// keepaliveLane returns the lane that sends the keepalives of a lock. leaseRenewer.mu is held.
func (l *Lock) keepaliveLane() int {
	if l.isFailing {
		return failingLane
	}
	return healthyLane
}

// dueIn returns when a lane has to renew a lock, or false if the lane does not renew it. A lease with a long TTL needs
// keepalives only if it could not get a shorter one for so long that it would soon end, as during an upgrade of the
// cluster. leaseRenewer.mu is held.
func (l *Lock) dueIn(lane int, now time.Duration) (at time.Duration, isInLane bool) {
	if lane == ttlLane && l.needsPromise(now) {
		return now, true
	}
	if lane == ttlLane {
		return l.renewAt, l.hasLongTTL
	}
	return l.renewAt, lane == l.keepaliveLane() && (!l.hasLongTTL || l.validUntil-now <= l.ttl*2/3)
}

func newLeaseRenewer(c *Client) *leaseRenewer {
	return &leaseRenewer{client: c, held: make(map[*Lock]struct{}), lanes: make(map[int]*laneSet)}
}

// add keeps a lock from now on.
func (r *leaseRenewer) add(l *Lock) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.held[l] = struct{}{}
	if dueAt := min(l.renewAt, l.validUntil); r.timer == nil || dueAt < r.stepAt {
		now := r.client.clock()
		if r.timer == nil {
			r.stepAt = now + sleepCheckInterval
		}
		r.stepAt = min(r.stepAt, dueAt)
		r.stepAfter(r.stepAt - now)
	}
}

// remove keeps a lock no longer, because it is released. From then on, its state does not change.
func (r *leaseRenewer) remove(l *Lock, now time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.loseIfExpired(l, now)
	delete(r.held, l)
	if len(r.held) == 0 {
		r.forgetNodes()
	}
}

func (r *leaseRenewer) holdsLocks() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.held) > 0
}

// keepConnected renews a lock early, unless it has done so lately. A crowd of waits calls it, so that the connection
// for renewals is open before they can use up the files of the process.
func (r *leaseRenewer) keepConnected() {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.client.clock()
	if now < r.connectAt {
		return
	}
	for l := range r.held {
		l.renewAt, r.stepAt, r.connectAt = now, now, now+connectInterval
		r.stepAfter(0)
		return
	}
}

func (r *leaseRenewer) heldLocks() []*Lock {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Collect(maps.Keys(r.held))
}

// stepAfter plans the next step. r.mu is held.
func (r *leaseRenewer) stepAfter(pause time.Duration) {
	if r.timer == nil {
		r.timer = time.AfterFunc(pause, r.step)
		return
	}
	r.timer.Reset(pause)
}

// forgetNodes has the next locks renewed at the client's current node. r.mu is held.
func (r *leaseRenewer) forgetNodes() {
	for _, lanes := range r.lanes {
		for i := range lanes {
			lanes[i].node = ""
		}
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
	l.loseBorrowers()
}

// loseIfExpired ends a lock that others may get soon. r.mu is held.
func (r *leaseRenewer) loseIfExpired(l *Lock, now time.Duration) {
	if now < l.validUntil {
		return
	}
	reason := "it was not renewed in time"
	if l.renewalErr != nil {
		reason += ": " + l.nodeErrs.explain(l.renewalErr).Error()
	}
	if _, held := r.held[l]; held && l.stopMargin > 0 {
		l.marginEndsAt = now + l.stopMargin
	}
	r.lose(l, l.stopMargin == 0, reason)
}

// step does all that is due, and plans the next step unless no lock is left.
func (r *leaseRenewer) step() {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.client.clock()
	r.stepAt = now + sleepCheckInterval
	byClass := make(map[int][]*Lock)
	for l := range r.held {
		r.loseIfExpired(l, now)
		if l.lostErr == nil {
			r.stepAt = min(r.stepAt, l.validUntil)
			byClass[l.ttlClass()] = append(byClass[l.ttlClass()], l)
		}
		if needsKeepaliveAt := l.validUntil - l.ttl*2/3; l.hasLongTTL && needsKeepaliveAt > now {
			r.stepAt = min(r.stepAt, needsKeepaliveAt)
		}
	}
	if len(r.held) == 0 {
		r.timer = nil
		r.forgetNodes()
		return
	}
	for class, locks := range byClass {
		if r.lanes[class] == nil {
			r.lanes[class] = new(laneSet)
		}
		for lane := range laneCount {
			r.stepLane(r.lanes[class], lane, locks, now)
		}
	}
	r.stepAfter(r.stepAt - now)
}

// stepLane starts the requests of a lane if they are due, and otherwise lowers stepAt to that time. r.mu is held.
func (r *leaseRenewer) stepLane(lanes *laneSet, index int, locks []*Lock, now time.Duration) {
	lane := &lanes[index]
	if lane.isRenewing {
		return // the response brings the next step
	}
	var batch []*Lock
	renewAt, timeout := r.stepAt, callTimeout
	for _, l := range locks {
		if at, isInLane := l.dueIn(index, now); isInLane {
			batch = append(batch, l)
			renewAt, timeout = min(renewAt, at), min(timeout, l.ttl/renewTimeouts)
		}
	}
	if renewAt = max(renewAt, lane.retryAt); renewAt > now {
		r.stepAt = min(r.stepAt, renewAt)
		return
	}
	lane.isRenewing = true
	go func() {
		if index == ttlLane {
			r.changeTTLs(lane, batch, timeout)
		} else {
			r.renew(lanes, lane, batch, timeout)
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		lane.isRenewing = false
		r.stepAt = r.client.clock()
		r.stepAfter(0)
	}()
}

// shortenNow gives a lease its real TTL immediately, and waits briefly for the response. After a failure the renewer
// keeps trying, so an outage at this moment does not cancel the run. A loss or a cancellation shows in l.Context.
func (r *leaseRenewer) shortenNow(l *Lock) {
	shortened := make(chan struct{})
	r.mu.Lock()
	if !l.hasLongTTL {
		r.mu.Unlock()
		return
	}
	now := r.client.clock()
	l.shortened, l.renewAt, r.stepAt = shortened, now, now
	r.stepAfter(0)
	r.mu.Unlock()
	select {
	case <-shortened:
	case <-l.Context().Done():
	case <-time.After(min(maxShortenWait, l.ttl/renewTimeouts)):
	}
}

// maxTTLChanges is how many changes of TTLs are sent at the same time.
const maxTTLChanges = 32

// changeTTLs gives all locks their own TTLs, after any extension that is due, and waits for the responses.
func (r *leaseRenewer) changeTTLs(lane *renewalLane, locks []*Lock, timeout time.Duration) {
	var changes sync.WaitGroup
	slots := make(chan struct{}, maxTTLChanges)
	for _, l := range locks {
		changes.Go(func() {
			slots <- struct{}{}
			r.raiseTTL(l, timeout)
			r.shortenTTL(lane, l, timeout)
			<-slots
		})
	}
	changes.Wait()
}

// shortenTTL gives a lease the TTL of its lock, which also renews it. The cluster keeps
// earlier promises. If the request fails, the next renewal repeats it.
func (r *leaseRenewer) shortenTTL(lane *renewalLane, l *Lock, timeout time.Duration) {
	r.mu.Lock()
	lease := l.lease
	r.mu.Unlock()
	result, sentAt, err := r.changeTTL(lease, l.ttl, timeout)
	now := r.client.clock()
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil {
		l.hasLongTTL = false
		err = r.applyResult(l, now, sentAt, &result)
		if l.shortened != nil {
			close(l.shortened)
			l.shortened = nil
		}
	}
	if l.renewalErr = err; err != nil {
		r.backOff(lane, now, l.ttl, err)
		return
	}
	lane.failures = 0
}

// changeTTL renews a lease with another TTL. It reports a loss as a keepalive does: in the result, and not as an error.
func (r *leaseRenewer) changeTTL(
	lease string, ttl, timeout time.Duration,
) (result api.KeepaliveResult, sentAt time.Duration, err error) {
	body := &api.MultilockKeepaliveRequest{Lease: lease, TTL: ttl.String()}
	change := &Request{Method: http.MethodPost, Path: "/v1/multilock/keepalive", Body: body, isForHolder: true}
	sentAt, err = r.client.send(context.Background(), change, timeout, &result)
	switch problem, _ := errors.AsType[*Error](err); codeOf(err) {
	case api.LeaseNotFound:
		result.Code, err = api.LeaseNotFound, nil
	case api.NotHolder:
		result.Lost, err = []api.GrantedLock{{Reason: problem.Detail}}, nil
	}
	return result, sentAt, err
}

// renew sends one keepalive to the node of a lane: for all locks of the batch, or for the most urgent ones if there
// are too many for one request.
func (r *leaseRenewer) renew(lanes *laneSet, lane *renewalLane, batch []*Lock, timeout time.Duration) {
	r.mu.Lock()
	if len(batch) > api.MaxKeepaliveLeases {
		slices.SortFunc(batch, func(a, b *Lock) int { return cmp.Compare(a.renewAt, b.renewAt) })
		batch = batch[:api.MaxKeepaliveLeases]
	}
	var leases []string
	for _, l := range batch {
		leases = append(leases, l.lease)
	}
	node := lane.node
	if !slices.Contains(r.client.nodes.all(), node) { // none yet, or its name has other addresses now
		node = r.client.nodes.choose(r.client.clock(), "", nil)
	}
	renewedAt := lane.renewedAt
	r.mu.Unlock()

	onLateResponse := func(node string, sentAt time.Duration, body json.RawMessage) {
		var late api.KeepaliveResults
		if json.Unmarshal(body, &late) == nil && len(late.Results) == len(batch) { // otherwise it stays a timeout
			r.applyLateResponse(lane, batch, keepaliveResponse{node: node, sentAt: sentAt, results: late.Results})
		}
	}
	response := r.sendKeepalive(node, leases, timeout, &renewal{ttl: batch[0].ttl, onLateResponse: onLateResponse})
	node, err := response.node, response.err
	now := r.client.clock()
	r.mu.Lock()
	defer r.mu.Unlock()
	if err != nil && lane.renewedAt != renewedAt {
		return // a late response has arrived meanwhile, and its node has a connection that works
	}
	if err != nil {
		for _, l := range batch {
			l.renewalErr = err
			l.nodeErrs.add(err)
		}
		lane.node = r.client.nodes.after(node)
		r.backOff(lane, now, batch[0].ttl, err)
		return
	}
	lane.renewedAt = max(lane.renewedAt, response.sentAt)
	var failed []*Lock
	for i, l := range batch {
		l.renewalErr, l.nodeErrs = r.applyResult(l, now, response.sentAt, &response.results[i]), nil
		if l.isFailing = l.renewalErr != nil; l.isFailing {
			failed = append(failed, l)
		}
	}
	r.planRetries(lanes, lane, node, now, failed, len(failed) == len(batch))
}

// applyLateResponse applies the response to a keepalive that has timed out, unless a newer one has had a response. It
// ignores the failures in it, because the lane has already retried.
func (r *leaseRenewer) applyLateResponse(lane *renewalLane, batch []*Lock, response keepaliveResponse) {
	now := r.client.clock()
	r.mu.Lock()
	defer r.mu.Unlock()
	if response.sentAt < lane.renewedAt {
		return
	}
	for i, l := range batch {
		if _, held := r.held[l]; held && r.applyResult(l, now, response.sentAt, &response.results[i]) == nil {
			l.renewalErr, l.nodeErrs = nil, nil
			lane.node, lane.failures, lane.renewedAt = response.node, 0, response.sentAt
		}
	}
}

// keepaliveResponse is the outcome of one keepalive.
type keepaliveResponse struct {
	node    string
	sentAt  time.Duration
	results []api.KeepaliveResult // one for each lease, unless err is set
	err     error
}

// sendKeepalive renews leases at a node, or at a second one if the first is slow.
func (r *leaseRenewer) sendKeepalive(
	node string, leases []string, timeout time.Duration, renewal *renewal,
) keepaliveResponse {
	keepalive := &Request{
		Method: http.MethodPost, Path: "/v1/leases/keepalive", Body: &api.KeepaliveRequest{Leases: leases},
		Header: http.Header{api.BackgroundHeader: {"true"}}, renewal: renewal,
	}
	send := func(ctx context.Context, to string) (keepaliveResponse, bool) {
		var answer api.KeepaliveResults
		sentAt, err := r.client.sendTo(ctx, to, keepalive, timeout, &answer)
		if err == nil && len(answer.Results) != len(leases) {
			err = errors.New("the answer to the keepalive names other leases")
		}
		// A second node that is cut off fails quickly, and must not cancel a first one that is only slow.
		hasFailure := slices.ContainsFunc(answer.Results, func(result api.KeepaliveResult) bool {
			return result.Code != "" && result.Code != api.LeaseNotFound
		})
		return keepaliveResponse{to, sentAt, answer.Results, err}, err == nil && (to == node || !hasFailure)
	}
	// A node takes half the timeout to report a group without a leader, which is no reason for a second request.
	response, _ := hedge(context.Background(), r.client, node, min(hedgeDelay, timeout*2/3), send)
	return response
}

// planRetries chooses the next node and time of the lanes, after a node has responded to a keepalive of one of them.
// r.mu is held.
func (r *leaseRenewer) planRetries(
	lanes *laneSet, lane *renewalLane, node string, now time.Duration, failed []*Lock, allFailed bool,
) {
	failing := &lanes[failingLane]
	if len(failed) == 0 {
		lane.node, lane.failures = node, 0
		return
	}
	if lane != failing {
		// These locks have failed for the first time. They move to the failing lane, whose backoff restarts.
		failing.failures = 0
		lane.node, lane.failures = node, 0
		if allFailed {
			// The node may be cut off from the cluster, so the healthy locks leave it too.
			r.client.nodes.noteFailure(now, node, false)
			lane.node = r.client.nodes.after(node)
		}
	}
	failing.node = r.client.nodes.after(node)
	r.backOff(failing, now, failed[0].ttl, failed[0].renewalErr)
}

// backOff sets the time of a lane's next attempt. r.mu is held.
func (r *leaseRenewer) backOff(lane *renewalLane, now, ttl time.Duration, err error) {
	lane.failures++
	// With a fixed limit, clients would retry in step, and a round robin could send one to the same node each time.
	lane.retryAt = now + min(r.client.pauseAfter(lane.failures, err), rand.N(ttl/retryPauses+1))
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
		// The deadline has not passed, so the lease can have expired only if the clock stood still (S3).
		r.lose(l, true, "it expired while this machine was paused, was taken away, or released by another process")
	case result.Code != "":
		return fmt.Errorf("the answer to the keepalive is %s", result.Code)
	case len(result.Lost) > 0:
		r.lose(l, false, "it was taken away: "+result.Lost[0].Reason)
	default:
		if result.Lease != "" {
			l.lease = result.Lease
		}
		l.setValidity(now, sentAt, result.Validity)
		l.noteRaisedTTL(now, result)
	}
	return nil
}
