package client

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"slices"
	"time"

	"lockd/api"
	"lockd/internal/longlease"
	"lockd/internal/scheduled"
)

// acquireRequest returns the request of the present key.
func (a *acquisition) acquireRequest(wait time.Duration) *Request {
	o := &a.options
	options := api.AcquireOptions{
		TTL: longlease.FormatTTL(o.initialTTL()), Owner: o.Owner, Wait: wait.String(), Metadata: o.Metadata,
	}
	modes := make([]api.RequestedMode, len(a.wants))
	for i, w := range a.wants {
		modes[i] = api.RequestedMode{
			Mode: w.Mode, Permits: w.Permits, Limit: w.Limit, Resize: w.Resize, Slots: w.Slots,
			Pool: api.ListOf(w.Pool.Names()...),
		}
	}
	needsOwnRoute := a.wants[0].Resize || a.supersedes() || o.Again // a multi-lock can do none of these
	if len(a.names) == 1 && !a.wantsAny() && (survivesProxies(a.names[0]) || needsOwnRoute) {
		body := &api.AcquireRequest{AcquireOptions: options, RequestedMode: modes[0], Supersede: a.supersedes()}
		body.Rank, body.Again = a.rank, o.Again
		return newLockRequest(a.names[0], "acquire", a.key, body)
	}
	body := &api.MultilockRequest{AcquireOptions: options}
	for i, name := range a.names {
		body.Locks = append(body.Locks, api.RequestedLock{LockName: name, RequestedMode: modes[i]})
	}
	if a.wantsAny() {
		body.Any, body.Locks = true, a.inAnyOrder(body.Locks)
	}
	return &Request{
		Method: http.MethodPost, Path: "/v1/multilock/acquire", IdempotencyKey: a.key, Body: body,
		namespace: a.names[0].Namespace, // the home of the lease
	}
}

// sendRequest sends the request once more, and plans the next time. A second request goes to a node that has none of
// the open ones, because the others may hang or fail.
func (a *acquisition) sendRequest() {
	r := a.acquireRequest(a.plan.requestWait)
	if a.plan.requestWait > 0 {
		r.Header = heldLeasesHeader(a.callerCtx)
	}
	if a.options.ForJob && !a.wantsAny() {
		header := scheduled.Header(a.options.Hold)
		maps.Copy(header, r.Header)
		r.Header = header
	}
	now, trusted := a.client.clock(), a.trustedRequests()
	mayHaveTwo := a.hasSpare || a.plan.requestWait == 0
	namespace := r.namespace
	if a.hasHintFailed {
		namespace = ""
	}
	var busy []string
	if mayHaveTwo {
		for _, request := range a.open {
			busy = append(busy, request.node)
		}
		if a.plan.isLong && len(trusted) > 0 { // the older ones are about to end
			busy = []string{trusted[len(trusted)-1].node}
		}
	}
	ctx, cancel := context.WithCancel(a.requestCtx)
	request := &openRequest{node: a.client.nodes.choose(now, namespace, busy), sentAt: now, cancel: cancel}
	isAlone, staysAtNode := len(trusted) == 0, false
	if !isAlone {
		newest := trusted[len(trusted)-1]
		dueAt, isWanted := a.plan.successorAt(newest.sentAt, false)
		hasFailedElsewhere := a.lastErrAt > newest.sentAt && a.failingNode != "" && a.failingNode != newest.node
		staysAtNode = isWanted && now >= dueAt && hasFailedElsewhere
		if staysAtNode { // the other nodes have failed, and the place in the queue is about to be lost
			request.node = newest.node
		}
	}
	a.open, a.lastSentAt = append(a.open, request), now
	a.overshoots = a.overshoots || a.plan.overshoots(now)
	if a.plan.overshoots(now) && a.plan.requestWait > 0 && !a.supersedes() {
		a.cut.Reset(max(a.plan.end-now, callTimeout))
	}
	if at, isWanted := a.plan.successorAt(now, a.hasSpare); isWanted {
		if a.plan.isLong && !isAlone {
			at = min(at, max(a.plan.lastChanceAt(trusted[len(trusted)-1].sentAt), now+minRequestInterval))
		}
		a.nextRequest.Reset(at - now)
	}
	if at, isWanted := a.plan.secondAt(now); isWanted && (isAlone || staysAtNode) {
		if a.plan.requestWait == 0 {
			at += a.client.paced(hedgeDelay) - hedgeDelay
		}
		if mayHaveTwo {
			a.nextRequest.Reset(at - now)
		} else {
			a.wantsSpare.Reset(at - now)
		}
	}
	go a.send(ctx, request, r)
}

// trustedRequests returns the open requests that are taken to keep the place in the queue, the oldest first.
func (a *acquisition) trustedRequests() []*openRequest {
	return slices.DeleteFunc(slices.Clone(a.open), func(request *openRequest) bool { return request.isDoubtful })
}

// send sends one request and delivers its answer.
func (a *acquisition) send(ctx context.Context, request *openRequest, r *Request) {
	defer request.cancel()
	answer := acquireAnswer{grant: &api.Grant{}, request: request}
	if wait := a.plan.requestWait; wait > 0 {
		answer.sentAt, answer.err = a.client.sendTo(ctx, request.node, r, wait+a.client.paced(callTimeout), answer.grant)
	} else {
		answer.sentAt, answer.err = a.client.sendPaced(ctx, request.node, r, answer.grant)
	}
	select {
	case a.answers <- answer:
	case <-a.returned: // another request was answered with the same grant
	}
}

// leaveNode stops relying on the other requests at a node that has let one time out. They would pass for a place in the
// queue, and draw their successors to that node for ever. The only address is an exception: it may be a balancer,
// behind which they can be at a healthy node.
//
// A long wait leaves them open. An interruption may have swallowed just that one request, and the others then keep the
// place.
func (a *acquisition) leaveNode(node string) {
	if slices.Equal(a.client.nodes.all(), []string{node}) {
		return
	}
	for _, request := range a.open {
		request.isDoubtful = request.isDoubtful || request.node == node
	}
	if a.plan.isLong {
		return
	}
	for _, request := range a.open {
		if request.isDoubtful {
			request.cancel()
		}
	}
	a.open = a.trustedRequests()
}

// planRetry replaces a request that has ended, unless the open ones are enough.
func (a *acquisition) planRetry(err error, hasWaited bool) {
	if hasWaited {
		// It is no failure if a proxy ends each request after a while. The next one must
		// follow at once to keep the place.
		a.failures = 0
	}
	isHeld, trusted, now := errors.Is(err, ErrHeld), a.trustedRequests(), a.client.clock()
	if a.areEnough(trusted) && (isHeld || hasWaited) || isHeld && len(trusted) > 0 && a.plan.isLast(now) {
		return // the others keep the place in the queue
	}
	a.failures++
	pause := a.client.pauseAfter(a.failures, err)
	if at, isWanted := a.retryDeadline(trusted, now); isWanted {
		pause = min(pause, max(at-now, handoverPause))
	}
	if isHeld && a.plan.isLong {
		pause = max(pause, a.plan.earliestRetryAt(a.lastSentAt)-now)
	}
	a.nextRequest.Reset(pause)
}

// retryDeadline returns when a pause has to end: when the successor of the newest request is due, and after that before
// the oldest one ends, because the newer ones may not have arrived.
func (a *acquisition) retryDeadline(trusted []*openRequest, now time.Duration) (at time.Duration, isWanted bool) {
	if len(trusted) == 0 {
		return 0, false
	}
	at, isWanted = a.plan.successorAt(trusted[len(trusted)-1].sentAt, false)
	if at <= now {
		at = a.plan.handoverAt(trusted[0].sentAt)
	}
	return at, isWanted
}

// areEnough reports whether there is one request, or with a spare two. Two at the same node are not enough if there is
// another node, because both may hang.
func (a *acquisition) areEnough(requests []*openRequest) bool {
	if !a.hasSpare || len(requests) == 0 {
		return len(requests) > 0
	}
	isElsewhere := func(request *openRequest) bool { return request.node != requests[0].node }
	return slices.ContainsFunc(requests, isElsewhere) || len(requests) > 1 && len(a.client.nodes.all()) == 1
}

// avoidOvertakenNodes has the next calls skip nodes that have sat on an earlier request for a free lock.
func (a *acquisition) avoidOvertakenNodes(granted acquireAnswer, now time.Duration) {
	for _, request := range a.open {
		if request.sentAt < granted.request.sentAt && granted.grant.WaitedMillis == 0 {
			a.client.nodes.noteFailure(now, request.node, false)
		}
	}
}

// warnOfOutage is called after each failure. A request that has stayed open for a while is probably in the queue,
// unless its node has not even responded at the end of the wait.
func (a *acquisition) warnOfOutage(sentAt time.Duration, failure error, now time.Duration) {
	isSilent := errors.Is(failure, errSilentNode)
	wasSent := !errors.As(failure, new(unsentError))
	trusted := a.trustedRequests()
	hasWaited := wasSent && now-sentAt > callTimeout || len(trusted) > 0 && now-trusted[0].sentAt > callTimeout
	if hasWaited && !isSilent && a.plan.requestWait > 0 {
		a.servedAt = now
	}
	if !isSilent || a.servedAt <= sentAt {
		a.client.warnOfOutage(a.servedAt, "lock "+a.subject(), a.nodeErrs.explain(failure))
	}
}
