package client

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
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

// errTooLate is a grant that may have expired before its response arrived, or that has no time left for a keepalive. A
// retry shows whether it still stands, and has a later deadline.
var errTooLate = errors.New("the answer was too late to be relied on")

// errNoAnswer ends an acquisition whose wait is over without an answer.
var errNoAnswer = errors.New("no node has given an answer in time")

// errCutShort ends a wait whose time is over while its request is probably in the queue, so that no refusal names the
// holders.
var errCutShort = errors.New("the wait is over")

// acquisition is the work of one call of Lock or TryLock: several requests under one
// Idempotency-Key, which stand for one place in the queue. All but send belongs to the
// goroutine of the call.
type acquisition struct {
	client     *Client
	callerCtx  context.Context // of the call; the Lock's context is derived from it
	generation *generation
	work       *lockWork // see Lock
	options    Options   // with the client's defaults
	wants      []Want
	names      []api.LockName
	anyOrder   []int // for AnyOf: the indexes of names, in the order of all its requests
	plan       waitPlan
	doubt      func() *undo // is set if a batch may have granted the lock; starts the undo, once

	wasHeldInBatch bool // a batch has refused the call with lock_held

	requestCtx     context.Context // of the requests: it outlives the caller's
	cancelRequests context.CancelFunc
	answers        chan acquireAnswer
	returned       chan struct{} // closed when nobody reads answers any more

	key         string
	nextRequest *time.Timer
	wantsSpare  *time.Timer    // fires when a second request is due for which the call has no spare yet
	cut         *time.Timer    // see errCutShort
	superseded  <-chan error   // by a newer call of the same client
	hasSpare    bool           // the call may have two requests open
	turnDone    func()         // ends the turn of a try; nil outside one
	overshoots  bool           // a request lasts longer than the wait
	open        []*openRequest // under the key, the oldest first
	withdrawal  *undo          // of the key; nil if there is none
	wasReached  bool           // a node may have got a request
	refusal     error          // the last one, which names the holders
	failures    int            // in a row
	servedAt    time.Duration  // when a node last seemed to have the call in its queue, or the call began
	lastErr     error          // the last failure
	lastErrAt   time.Duration
	failingNode string        // of the last failure; "" if that request had waited in the queue
	lastSentAt  time.Duration // of the newest request
	nodeErrs    nodeFailures

	hasHintFailed bool // then the call uses only configured nodes

	// keyKnownUntil is until when the cluster certainly remembers a grant whose response was lost; 0 if none can be.
	keyKnownUntil time.Duration

	mayBeQueued   bool // a request may have had an effect
	closedAnswers int  // in a row: see isClosedThroughout

	confirmedAt time.Duration // until then, the key was certainly not superseded
	rank        uint64        // 0 for none
}

// openRequest is a request that has no response yet.
type openRequest struct {
	node   string
	sentAt time.Duration
	cancel context.CancelFunc
	// isDoubtful is set if the node has let another request time out, so that this one may not be in the queue.
	isDoubtful bool
}

// acquireAnswer is the answer to one request.
type acquireAnswer struct {
	grant   *api.Grant
	request *openRequest
	sentAt  time.Duration // on the client's clock, for the validity of the grant
	err     error
}

// acquire takes locks for Lock and TryLock. The options have the client's defaults.
func (c *Client) acquire(
	ctx context.Context, g *generation, o Options, wants []Want, work *lockWork,
) (*Lock, error) {
	a := acquisition{client: c, callerCtx: ctx, generation: g, work: work, options: o, wants: wants}
	if err := a.expandAnyOf(); err != nil {
		return nil, err
	}
	if len(a.wants) == 0 {
		return nil, errors.New("lockd: no lock is named")
	}
	if o.Again && (len(a.wants) > 1 || a.wantsAny() || o.MaxWait != noWait) {
		return nil, errors.New("lockd: Options.Again needs TryLockWith and one lock")
	}
	for _, w := range a.wants {
		name, err := ParseName(w.Name)
		if err != nil {
			return nil, err
		}
		a.names = append(a.names, name)
	}
	if err := cmp.Or(checkWants(wants), o.check(c)); err != nil {
		return nil, a.describe(err)
	}
	if rank := wants[0].Rank; rank != nil {
		a.rank = *rank // all sends must have the same one
	}
	c.awaitFirstNode(ctx)
	g.waits.RLock()
	defer g.waits.RUnlock()
	if err := g.err(ctx); err != nil {
		return nil, a.describe(err)
	}
	now := c.clock()
	a.plan = planWait(ctx, now, o.MaxWait, a.longestRequestWait())
	if c.Hold > 0 && !o.ForJob {
		c.batcher.callsWithHold.Add(1)
		defer c.batcher.callsWithHold.Add(-1)
	}
	var l *Lock
	var err error
	if scopeOf(ctx) == nil {
		l, err = a.acquireAtCluster(now)
	} else {
		l, err = a.acquireNested()
	}
	if err != nil {
		return nil, a.describe(err)
	}
	if o.ForJob {
		c.renewer.shortenNow(l)
	}
	return l, nil
}

// acquireAtCluster gets a grant of the call's own, by the route that fits.
func (a *acquisition) acquireAtCluster(now time.Duration) (*Lock, error) {
	l, err := a.tryInBatch(now)
	switch {
	case l != nil || err != nil:
	case a.doubt != nil:
		l, err = a.acquireInDoubt()
	case a.rank != 0:
		ranked := *a // only this copy escapes to the heap
		l, err = ranked.acquireByRank()
	case a.supersedes():
		ordered := *a // only this copy escapes to the heap
		l, err = ordered.acquireInOrder()
	case a.reportsWait():
		l, err = a.tryThenWait()
	default:
		l, err = a.attemptInTurn(a.plan)
	}
	return l, err
}

// checkWants refuses what no request can express.
func checkWants(wants []Want) error {
	for _, w := range wants {
		if w.Supersede && len(wants) > 1 {
			return errors.New("a Want with Supersede cannot be combined with other locks")
		}
		if err := w.checkRank(len(wants)); err != nil {
			return err
		}
		if err := w.Pool.check(); err != nil {
			return err
		}
	}
	return nil
}

// takeOrdinaryRoute acquires the locks with requests of their own.
func (a *acquisition) takeOrdinaryRoute() (*Lock, error) {
	a.answers, a.returned = make(chan acquireAnswer), make(chan struct{})
	a.requestCtx, a.cancelRequests = context.WithCancel(context.WithoutCancel(a.callerCtx))
	l, err := a.run()
	close(a.returned)
	a.endTurn()
	if a.hasSpare {
		<-a.client.crowd.spares
	}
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
	return fmt.Errorf("lockd: lock %s: %w", a.subject(), err)
}

// planWait plans a wait that ends with maxWait, and before the deadline of ctx.
func planWait(ctx context.Context, now, maxWait, longest time.Duration) waitPlan {
	if maxWait == noWait {
		return waitPlan{end: now}
	}
	deadline, bounded := ctx.Deadline()
	total := cmp.Or(maxWait, endlessWait)
	if !bounded {
		return newWaitPlan(now, total, longest)
	}
	if left := time.Until(deadline); maxWait == 0 || left < maxWait {
		total = max(left-min(left/5, deadlineMargin), 0)
	}
	return newWaitPlan(now, total, longest)
}

// longestRequestWait returns for how long one request of the call may wait.
func (a *acquisition) longestRequestWait() time.Duration {
	if a.supersedes() {
		return min(longestRequestWait(a.options.TTL), shortRequestWait)
	}
	return longestRequestWait(a.options.TTL)
}

// giveUpAt returns when the call fails if no node has served it.
func (a *acquisition) giveUpAt() time.Duration {
	outage := min(a.options.MaxOutage, endlessWait)
	if a.options.Hold > 0 && a.options.MaxWait == noWait && !slices.ContainsFunc(a.wants, Want.allowsOtherHolders) {
		outage = min(outage, a.options.Hold/2) // see scheduled.MaxOutage
	}
	return a.plan.end + max(outage, noAnswerTimeout)
}

// run sends requests until one brings the locks or a certain refusal.
func (a *acquisition) run() (*Lock, error) {
	now := a.client.clock()
	end, timeout := time.NewTimer(a.plan.end-now), time.After(a.giveUpAt()-now)
	defer end.Stop()
	a.servedAt, a.nextRequest, a.wantsSpare = now, time.NewTimer(0), time.NewTimer(endlessWait)
	defer a.nextRequest.Stop()
	defer a.wantsSpare.Stop()
	a.cut = time.NewTimer(endlessWait)
	defer a.cut.Stop()
	var spares chan<- struct{} // nil unless the call waits for one
	for {
		select {
		case <-a.nextRequest.C:
			if err := a.awaitTurnToTry(); err != nil {
				return nil, a.giveUp(a.explain(err))
			}
			if err := a.sendIfRemembered(); err != nil {
				return nil, a.giveUp(err)
			}
		case <-a.wantsSpare.C:
			if !a.hasSpare {
				spares = a.client.crowd.spares
			}
		case spares <- struct{}{}:
			spares, a.hasSpare = nil, true
			if len(a.open) == 1 {
				a.nextRequest.Reset(0)
			}
		case answer := <-a.answers:
			a.wasReached = a.wasReached || !errors.As(answer.err, new(unsentError))
			a.countClosedAnswers(answer.err)
			i := slices.Index(a.open, answer.request)
			if i < 0 {
				continue // its key or its node was given up
			}
			a.open = slices.Delete(a.open, i, i+1)
			if errors.Is(answer.err, errSilentNode) && !errors.As(answer.err, new(unsentError)) {
				a.leaveNode(answer.request.node)
			}
			if len(a.open) == 0 {
				a.endTurn()
			}
			if l, err := a.handleAnswer(answer); l != nil || err != nil {
				return l, err
			}
		case <-end.C:
			if a.refusal != nil && a.overshoots {
				return nil, a.giveUp(a.refusal)
			}
		case <-a.cut.C:
			if len(a.open) > 0 {
				return nil, a.giveUp(cmp.Or(a.refusal, errCutShort))
			}
		case err := <-a.superseded:
			return nil, a.giveUp(err)
		case <-timeout:
			return nil, a.giveUp(a.explain(errNoAnswer))
		case <-a.generation.ctx.Done():
			return nil, a.giveUp(a.generation.err(a.callerCtx))
		case <-a.callerCtx.Done():
			if a.plan.end <= a.client.clock() && a.refusal == nil && a.lastErr == nil {
				// The refusal was due before the deadline: the nodes hang.
				for _, request := range a.open {
					a.client.nodes.noteFailure(a.client.clock(), request.node, true)
				}
			}
			return nil, a.giveUp(a.explain(a.callerCtx.Err()))
		}
	}
}

// handleAnswer returns the Lock or the error that ends the acquisition, or neither.
func (a *acquisition) handleAnswer(answer acquireAnswer) (*Lock, error) {
	now := a.client.clock()
	err := answer.err
	if err == nil {
		if len(a.superseded) > 0 {
			return nil, a.giveUp(<-a.superseded)
		}
		if err := a.checkGrant(answer.grant); err != nil {
			return nil, a.giveUp(err)
		}
		isBatched := a.noteOrdinaryGrant(answer.grant)
		if l := a.newLock(answer.grant, answer.sentAt, now, isBatched); l != nil {
			a.avoidOvertakenNodes(answer, now)
			return l, nil
		}
		err = errTooLate
	}
	isHeld := errors.Is(err, ErrHeld)
	switch {
	case isHeld && a.mayBeForgottenGrant(err, now):
		return nil, a.refuse(a.unknownOutcome(err))
	case isHeld:
		a.refusal, a.servedAt = err, now
		a.nodeErrs.forget(answer.request.node)
		a.noteStillWaiting(answer.sentAt, now)
	case isForcedEnd(err):
		return nil, a.refuse(err)
	case errors.Is(err, ErrLost) && a.supersedes():
		// Under a new key, the request would supersede those that have come since.
		return nil, a.refuse(fmt.Errorf("the grant has ended before its response arrived: %w", err))
	case errors.Is(err, ErrLost):
		// The locks were granted, and expired before the answer arrived. The key stands
		// for that grant.
		a.key, a.open = rand.Text(), nil
		a.endTurn()
	case !isRetryable(err):
		return nil, a.refuse(err)
	default:
		if mayBeGranted := !errors.As(err, new(unsentError)) && codeOf(err) != api.Unavailable; mayBeGranted {
			a.keyKnownUntil = cmp.Or(a.keyKnownUntil, answer.sentAt+maxUnconfirmed)
		}
		a.lastErr, a.lastErrAt, a.failingNode = err, now, answer.request.node
		a.nodeErrs.add(err)
		a.hasHintFailed = a.hasHintFailed || errors.As(err, new(hintError))
		a.warnOfOutage(answer.sentAt, err, now)
	}
	if a.refusal == nil && len(a.open) == 0 && a.nodeErrs.all(a.client.nodes.all(), isClientCertificateRefused) {
		return nil, a.giveUp(a.nodeErrs.explain(err)) // as final as a 401; an unlimited wait would hang silently
	}
	if len(a.open) == 0 && a.client.areAllForeign(a.nodeErrs) {
		return nil, a.giveUp(newWrongClusterError(a.nodeErrs.explain(err)))
	}
	if a.refusal != nil && a.plan.isOver(answer.request.sentAt, now) {
		if isHeld {
			return nil, a.refuse(err)
		}
		return nil, a.giveUp(a.refusal)
	}
	if a.closedAnswers > 0 && len(a.open) == 0 {
		// One node may be behind the others, so each gets its turn, without the pause that it asks for.
		if a.closedAnswers >= len(a.client.nodes.all()) {
			return nil, err
		}
		err = nil
	}
	if errors.Is(err, errTooLate) && now-answer.sentAt >= minRetryPause {
		// A pause would use up the rest of the lease. The request was slow enough to stand for one.
		a.nextRequest.Reset(0)
		return nil, nil
	}
	wasSent := !errors.As(err, new(unsentError)) // a slow handshake is no wait in the queue
	hasWaited := wasSent && now-answer.sentAt > callTimeout
	if hasWaited && !isHeld {
		a.failingNode = ""
	}
	a.planRetry(err, hasWaited)
	return nil, nil
}

// mayBeForgottenGrant reports whether a try was refused because of a holder that may be the call itself. If the response
// to a grant is lost, and the host is then cut off for minutes, the cluster forgets the key. A job that took the refusal
// at its word would run on no host, and say nothing.
func (a *acquisition) mayBeForgottenGrant(refusal error, now time.Duration) bool {
	if a.options.MaxWait != noWait || a.keyKnownUntil == 0 || now < a.keyKnownUntil {
		return false
	}
	e, isProblem := errors.AsType[*Error](refusal)
	return isProblem && slices.ContainsFunc(e.Holders, func(h api.Holder) bool { return h.Owner == a.options.Owner })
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
	left := a.giveUpAt() - a.client.clock()
	if deadline, ok := a.callerCtx.Deadline(); ok && time.Until(deadline) <= left {
		return false
	}
	e, ok := errors.AsType[*Error](err)
	return ok && e.RetryAfterMillis > max(left, 0).Milliseconds()
}

// refuse returns the refusal that ends the acquisition. Only an open request could still
// be granted, or the copy that orders a superseding call.
func (a *acquisition) refuse(err error) error {
	mayHaveCopy := a.supersedes() && a.plan.requestWait > 0 && errors.Is(err, ErrHeld)
	if len(a.open) == 0 && !mayHaveCopy {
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

// newLock returns the granted Lock, or nil if the answer came too late to rely on it.
func (a *acquisition) newLock(grant *api.Grant, sentAt, now time.Duration, isBatched bool) *Lock {
	l := &Lock{
		client: a.client, names: a.grantedNames(grant), lease: grant.Lease, ttl: api.MaxValidity(a.options.TTL),
		leaseTTL: a.options.TTL, work: a.work, isBatched: isBatched,
		owner: a.options.Owner, firstMode: a.wants[0].mode(), stopMargin: a.options.stopMargin,
	}
	l.setValidity(now, sentAt, grant.Validity)
	left := l.validUntil - now
	// If the node itself reported a lease near its end, a retry would only use up the rest.
	mayGainTime := time.Duration(grant.ExpiresInMillis)*time.Millisecond > l.ttl/2
	if left <= 0 || left < l.ttl/renewTimeouts && mayGainTime {
		return nil
	}
	if left < l.ttl*2/3 {
		l.renewAt = now // the first keepalive is overdue
	}
	l.isExclusive = !slices.ContainsFunc(a.wants, Want.allowsOtherHolders)
	l.holdUntil, l.hasLongTTL = now+a.options.Hold, a.options.Hold > l.ttl
	l.promise = a.options.jobPromise()
	if l.hasLongTTL {
		l.renewAt = min(l.renewAt, now+maxShortenDelay)
	}
	l.tokens = tokensOf(grant, len(l.names))
	l.setSlots(grant)
	if a.wantsAny() {
		l.resources = []string{l.names[0].Lock}
	}
	for _, w := range a.wants[1:] {
		l.otherModes = append(l.otherModes, w.mode())
	}
	l.scope.leaseID, _, _ = strings.Cut(grant.Lease, ".")
	l.setContext(a.callerCtx)
	a.client.renewer.add(l)
	return l
}
