package client

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"lockd/api"
)

const (
	// noWait as the wait of an acquisition asks once.
	noWait = -1
	// endlessWait is the wait of an acquisition that has no bound.
	endlessWait = 100 * 365 * 24 * time.Hour
	// deadlineMargin is how long before the deadline of the caller's context the wait
	// ends, so that the refusal with its holders arrives in time.
	deadlineMargin = 200 * time.Millisecond
	// noAnswerTimeout is for how long a bounded acquisition goes on after its wait if
	// no node has answered.
	noAnswerTimeout = 10 * time.Second
	// overlapGrace is how long after a grant the other requests may take to be
	// answered. Those that are not are at nodes that hang.
	overlapGrace = 2 * time.Second
)

// errTooLate is a grant that may have expired before its answer arrived. A repeated
// request tells whether it still stands.
var errTooLate = errors.New("the answer was too late to be relied on")

// errNoAnswer ends an acquisition whose wait is over without an answer.
var errNoAnswer = errors.New("no node has given an answer in time")

// acquisition is the work of one call of Lock or TryLock: several requests under one
// Idempotency-Key, which stand for one place in the queue. All but send belongs to the
// goroutine of the call.
type acquisition struct {
	client     *Client
	callerCtx  context.Context // of the call; the Lock's context is derived from it
	generation *generation
	workDone   <-chan struct{} // see Lock
	wants      []Want
	names      []api.LockName
	plan       waitPlan
	doubt      func() *undo // is set if a batch may have granted the lock; starts the undo, once

	requestCtx     context.Context // of the requests: it outlives the caller's
	cancelRequests context.CancelFunc
	answers        chan acquireAnswer
	returned       chan struct{} // closed when nobody reads answers any more

	key         string
	nextRequest *time.Timer
	openNodes   []string // of the requests under the key that have no answer yet
	wasReached  bool     // a node may have got a request
	refusal     error    // the last one, which names the holders
	failures    int      // in a row
	lastErr     error    // the last failure
	lastErrAt   time.Duration
	nodeErrs    nodeFailures

	hasHintFailed bool // then the call uses only configured nodes

	mayBeQueued   bool // a request may have had an effect
	closedAnswers int  // in a row: see isClosedThroughout

	confirmedAt time.Duration // until then, the key was certainly not superseded
}

// acquireAnswer is the answer to one request.
type acquireAnswer struct {
	grant  *api.Grant
	key    string
	node   string // that was asked
	sentAt time.Duration
	err    error
}

// acquire takes locks for Lock and TryLock. maxWait 0 waits as long as ctx.
func (c *Client) acquire(
	ctx context.Context, g *generation, wants []Want, maxWait time.Duration, workDone <-chan struct{},
) (*Lock, error) {
	if len(wants) == 0 {
		return nil, errors.New("lockd: no lock is named")
	}
	a := acquisition{client: c, callerCtx: ctx, generation: g, workDone: workDone, wants: wants}
	for _, w := range wants {
		name, err := ParseName(w.Name)
		if err != nil {
			return nil, err
		}
		a.names = append(a.names, name)
	}
	if err := checkWants(wants); err != nil {
		return nil, a.describe(err)
	}
	c.awaitFirstNode(ctx)
	g.waits.RLock()
	defer g.waits.RUnlock()
	if err := g.err(ctx); err != nil {
		return nil, a.describe(err)
	}
	now := c.clock()
	a.plan = planWait(ctx, now, maxWait)
	if a.supersedes() {
		a.plan = a.plan.withShortRequests()
	}
	if c.Hold > 0 {
		c.batcher.callsWithHold.Add(1)
		defer c.batcher.callsWithHold.Add(-1)
	}
	l, err := a.tryInBatch(now)
	switch {
	case l != nil || err != nil:
	case a.doubt != nil:
		l, err = a.acquireInDoubt()
	default:
		l, err = a.attempt(a.plan)
	}
	if err != nil {
		return nil, a.describe(err)
	}
	return l, nil
}

// checkWants refuses what no request can express.
func checkWants(wants []Want) error {
	for _, w := range wants {
		if w.Supersede && len(wants) > 1 {
			return errors.New("a Want with Supersede cannot be combined with other locks")
		}
		if err := w.Pool.check(); err != nil {
			return err
		}
	}
	return nil
}

// takeOrdinaryRoute acquires the locks with requests of their own.
func (a *acquisition) takeOrdinaryRoute() (*Lock, error) {
	a.key, a.answers, a.returned = rand.Text(), make(chan acquireAnswer), make(chan struct{})
	a.requestCtx, a.cancelRequests = context.WithCancel(context.WithoutCancel(a.callerCtx))
	l, err := a.run()
	close(a.returned)
	if err != nil {
		a.cancelRequests()
		return nil, err
	}
	// The grant answers the other requests too. To cancel them at once would cost their
	// connections.
	time.AfterFunc(overlapGrace, a.cancelRequests)
	return l, nil
}

func (a *acquisition) describe(err error) error {
	return fmt.Errorf("lockd: lock %s: %w", describeNames(a.names), err)
}

// planWait plans a wait that ends with maxWait, and before the deadline of ctx.
func planWait(ctx context.Context, now, maxWait time.Duration) waitPlan {
	if maxWait == noWait {
		return newWaitPlan(now, 0)
	}
	deadline, bounded := ctx.Deadline()
	total := cmp.Or(maxWait, endlessWait)
	if !bounded {
		return newWaitPlan(now, total)
	}
	if left := time.Until(deadline); maxWait == 0 || left < maxWait {
		total = max(left-min(left/5, deadlineMargin), 0)
	}
	return newWaitPlan(now, total)
}

// run sends requests until one brings the locks or a certain refusal.
func (a *acquisition) run() (*Lock, error) {
	timeout := time.After(a.plan.end - a.client.clock() + noAnswerTimeout)
	a.nextRequest = time.NewTimer(0)
	defer a.nextRequest.Stop()
	for {
		select {
		case <-a.nextRequest.C:
			if err := a.sendIfRemembered(); err != nil {
				return nil, a.giveUp(err)
			}
		case answer := <-a.answers:
			a.wasReached = a.wasReached || !errors.As(answer.err, new(unsentError))
			a.countClosedAnswers(answer.err)
			if answer.key != a.key {
				continue // of a key that was given up
			}
			i := slices.Index(a.openNodes, answer.node)
			a.openNodes = slices.Delete(a.openNodes, i, i+1)
			if l, err := a.handleAnswer(answer); l != nil || err != nil {
				return l, err
			}
		case <-timeout:
			return nil, a.giveUp(a.explain(errNoAnswer))
		case <-a.generation.ctx.Done():
			return nil, a.giveUp(a.generation.err(a.callerCtx))
		case <-a.callerCtx.Done():
			if a.plan.end <= a.client.clock() && a.refusal == nil && a.lastErr == nil {
				// The refusal was due before the deadline: the nodes hang.
				for _, node := range a.openNodes {
					a.client.nodes.noteFailure(a.client.clock(), node, true)
				}
			}
			return nil, a.giveUp(a.explain(a.callerCtx.Err()))
		}
	}
}

// handleAnswer returns the Lock or the error that ends the acquisition, or neither.
func (a *acquisition) handleAnswer(answer acquireAnswer) (*Lock, error) {
	now := a.client.clock()
	a.noteContention(answer, now)
	err := answer.err
	if err == nil {
		if l := a.newLock(answer.grant, answer.sentAt, now, false); l != nil {
			return l, nil
		}
		err = errTooLate
	}
	isHeld := errors.Is(err, ErrHeld)
	switch {
	case isHeld:
		a.refusal = err
		a.nodeErrs.forget(answer.node)
		a.noteStillWaiting(answer.sentAt, now)
	case errors.Is(err, ErrLost) && a.supersedes():
		// Under a new key, the request would supersede those that have come since.
		return nil, a.refuse(fmt.Errorf("the grant has ended before its response arrived: %w", err))
	case errors.Is(err, ErrLost):
		// The locks were granted, and expired before the answer arrived. The key stands
		// for that grant.
		a.key, a.openNodes = rand.Text(), nil
	case !isRetryable(err):
		return nil, a.refuse(err)
	default:
		a.lastErr, a.lastErrAt = err, now
		a.nodeErrs.add(err)
		a.hasHintFailed = a.hasHintFailed || errors.As(err, new(hintError))
	}
	if a.refusal == nil && len(a.openNodes) == 0 && a.nodeErrs.all(a.client.nodes.all(), isClientCertificateRefused) {
		return nil, a.giveUp(a.nodeErrs.explain(err)) // as final as a 401; an unlimited wait would hang silently
	}
	if len(a.openNodes) == 0 && a.client.areAllForeign(a.nodeErrs) {
		return nil, a.giveUp(newWrongClusterError(a.nodeErrs.explain(err)))
	}
	if a.refusal != nil && a.plan.isOver(now) {
		if isHeld {
			return nil, a.refuse(err)
		}
		return nil, a.giveUp(a.refusal)
	}
	if a.closedAnswers > 0 && len(a.openNodes) == 0 {
		// One node may be behind the others, so each gets its turn, without the pause that it asks for.
		if a.closedAnswers >= len(a.client.nodes.all()) {
			return nil, err
		}
		err = nil
	}
	hasWaited := now-answer.sentAt > callTimeout
	switch open := len(a.openNodes); {
	case isHeld && open > 0, hasWaited && open > 1:
		return nil, nil // the others keep the place in the queue
	case hasWaited:
		// It is no failure if a proxy ends each request after a while. The next one must
		// follow at once to keep the place.
		a.failures = 0
	}
	a.failures++
	a.nextRequest.Reset(a.client.pauseAfter(a.failures, err))
	return nil, nil
}

// countClosedAnswers updates closedAnswers. It stays 0 once a request may have had an effect, because the call must
// then end through giveUp, which looks for a late grant.
func (a *acquisition) countClosedAnswers(err error) {
	if errors.As(err, new(unsentError)) {
		return
	}
	a.mayBeQueued = a.mayBeQueued || codeOf(err) != api.Unavailable
	if !a.mayBeQueued && a.isClosedThroughout(err) {
		a.closedAnswers++
	} else {
		a.closedAnswers = 0
	}
}

// isClosedThroughout reports whether a node asks for a retry only after the call would have given up, as it does after
// a restore. It is false if the caller's deadline comes first, because the caller then expects the context's error.
func (a *acquisition) isClosedThroughout(err error) bool {
	left := a.plan.end + noAnswerTimeout - a.client.clock()
	if deadline, ok := a.callerCtx.Deadline(); ok && time.Until(deadline) <= left {
		return false
	}
	e, ok := errors.AsType[*Error](err)
	return ok && e.RetryAfterMillis > max(left, 0).Milliseconds()
}

// refuse returns the refusal that ends the acquisition. Only an open request could still
// be granted.
func (a *acquisition) refuse(err error) error {
	if len(a.openNodes) == 0 {
		return err
	}
	return a.giveUp(err)
}

// explain adds who holds the lock, or why no node answers, to the reason for giving up.
func (a *acquisition) explain(reason error) error {
	switch {
	case a.refusal != nil:
		return fmt.Errorf("%w: %w", reason, a.refusal)
	case a.lastErr != nil && a.client.clock()-a.lastErrAt <= 2*callTimeout:
		return fmt.Errorf("%w: %w", reason, a.nodeErrs.explain(a.lastErr))
	}
	return reason // the last requests have waited in the queue
}

// acquireRequest returns the request of the present key.
func (a *acquisition) acquireRequest(wait time.Duration) *Request {
	c := a.client
	options := api.AcquireOptions{TTL: c.initialTTL().String(), Owner: c.Owner, Wait: wait.String(), Metadata: c.Metadata}
	modes := make([]api.RequestedMode, len(a.wants))
	for i, w := range a.wants {
		modes[i] = api.RequestedMode{
			Mode: w.Mode, Permits: w.Permits, Limit: w.Limit, Resize: w.Resize, Slots: w.Slots,
			Pool: api.ListOf(w.Pool.Names()...),
		}
	}
	needsOwnRoute := a.wants[0].Resize || a.supersedes() // a multi-lock can do neither
	if len(a.names) == 1 && (survivesProxies(a.names[0]) || needsOwnRoute) {
		body := &api.AcquireRequest{AcquireOptions: options, RequestedMode: modes[0], Supersede: a.supersedes()}
		return newLockRequest(a.names[0], "acquire", a.key, body)
	}
	body := &api.MultilockRequest{AcquireOptions: options}
	for i, name := range a.names {
		body.Locks = append(body.Locks, api.RequestedLock{LockName: name, RequestedMode: modes[i]})
	}
	r := &Request{Method: http.MethodPost, Path: "/v1/multilock/acquire", IdempotencyKey: a.key, Body: body}
	if len(a.names) == 1 {
		r.namespace = a.names[0].Namespace
	}
	return r
}

// sendRequest sends the request once more, and plans the next time. It asks a node that
// has none of the open requests: the others may hang or fail.
func (a *acquisition) sendRequest() {
	r := a.acquireRequest(a.plan.requestWait)
	now, nodes := a.client.clock(), a.client.nodes
	namespace := r.namespace
	if a.hasHintFailed {
		namespace = ""
	}
	node := nodes.choose(now, namespace, a.openNodes)
	at, more := a.plan.nextRequest(now, len(a.openNodes) == 0)
	a.openNodes = append(a.openNodes, node)
	if !slices.ContainsFunc(a.openNodes, nodes.isNamed) {
		// A silent hint looks like a wait in the queue. So the request stays open and keeps its place,
		// and a configured node gets it too.
		at, more = now+hintTimeout, true
	}
	if more {
		a.nextRequest.Reset(at - now)
	}
	go a.send(node, r)
}

// send sends one request to a node and delivers its answer.
func (a *acquisition) send(node string, r *Request) {
	answer := acquireAnswer{grant: &api.Grant{}, key: r.IdempotencyKey, node: node}
	answer.sentAt, answer.err = a.client.sendTo(a.requestCtx, node, r, a.plan.requestWait+callTimeout, answer.grant)
	select {
	case a.answers <- answer:
	case <-a.returned: // another request was answered with the same grant
	}
}

// newLock returns the granted Lock, or nil if the answer came too late to rely on it.
func (a *acquisition) newLock(grant *api.Grant, sentAt, now time.Duration, isBatched bool) *Lock {
	l := &Lock{
		client: a.client, names: a.names, lease: grant.Lease, ttl: a.client.ttl(), workDone: a.workDone,
		isBatched: isBatched,
	}
	l.setValidity(now, sentAt, grant.Validity)
	if l.validUntil <= now {
		return nil
	}
	l.isExclusive = !slices.ContainsFunc(a.wants, Want.allowsOtherHolders)
	l.holdUntil, l.hasLongTTL = now+a.client.Hold, a.client.Hold > l.ttl
	l.tokens = []uint64{grant.Token}
	if len(a.names) > 1 || len(grant.Grants) > 0 {
		l.tokens = make([]uint64, len(a.names))
		for i, granted := range grant.Grants[:min(len(grant.Grants), len(a.names))] {
			l.tokens[i] = granted.Token
		}
	}
	l.setSlots(grant)
	l.ctx, l.cancel = context.WithCancelCause(a.callerCtx)
	a.client.renewer.add(l)
	return l
}

const (
	// maxRequestWait is how long one request waits at most. Many proxies end a request
	// after a minute.
	maxRequestWait = 50 * time.Second
	// repeatInterval is how long after the last request the next one is sent. So two
	// requests are open at any time, at different nodes, and one of them keeps the place
	// in the queue if the other one's node fails. With two nodes, each is asked again
	// before its last request has ended.
	repeatInterval = maxRequestWait/2 - time.Second
	// aloneInterval takes its place while only one request is open, whose node may hang.
	aloneInterval = 3 * time.Second
	// repeatSlack merges the last two requests if the last one would follow soon.
	repeatSlack = 5 * time.Second
)

// waitPlan divides a wait into requests that overlap. All of them have the same wait,
// because a repeated request must be the same, and the last one ends with the whole
// wait: so its refusal is certain, and no grant can follow it.
type waitPlan struct {
	requestWait time.Duration
	end         time.Duration // on the client's clock

	hasShortRequests bool // see shortRequestWait
}

// newWaitPlan plans a wait that begins now.
func newWaitPlan(now, total time.Duration) waitPlan {
	p := waitPlan{requestWait: total, end: now + total}
	if total > 2*aloneInterval {
		p.requestWait = min(total*2/3, maxRequestWait)
	}
	p.requestWait = p.requestWait.Truncate(time.Millisecond)
	return p
}

// rest plans what is left of the wait.
func (p waitPlan) rest(now time.Duration) waitPlan {
	start := min(now, p.end)
	return newWaitPlan(start, p.end-start)
}

// nextRequest returns when to send the next request after one that is sent now, and
// whether there is a next one. isAlone tells that no other request is open.
func (p waitPlan) nextRequest(now time.Duration, isAlone bool) (at time.Duration, more bool) {
	interval := repeatInterval
	if p.hasShortRequests {
		interval = shortRepeatInterval
	}
	if isAlone {
		interval = aloneInterval
	}
	last := p.end - p.requestWait
	if last <= now {
		return 0, false
	}
	if last <= now+interval+repeatSlack {
		return last, true
	}
	return now + interval, true
}

// isOver reports whether a request that was refused now was the last one. One that does not wait always is.
func (p waitPlan) isOver(now time.Duration) bool {
	const clockError = 50 // a node's clock may run 2 % faster
	return p.requestWait == 0 || now+p.requestWait/clockError >= p.end
}
