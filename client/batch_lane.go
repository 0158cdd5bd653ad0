package client

import (
	"context"
	"crypto/rand"
	"errors"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"lockd/api"
)

const (
	batchPath = "/v1/batch"
	// laneTimeout is for how long a batch is sent again. Later, the cluster may have forgotten its results (R31).
	laneTimeout = time.Minute
	// overloadPause is about the least time after which a batch with refused acquires is sent again.
	overloadPause = 500 * time.Millisecond
)

// lane makes the operations of its batches take effect once. It has one batch in flight, for any group.
type lane struct {
	id       string // yields the secrets of leases, so it must not appear in errors
	sequence uint64
}

// lanePattern matches the id of a lane.
var lanePattern = regexp.MustCompile(`[A-Z2-7]{26,}`)

// hideLanes hides this client's lanes in a text that may quote a batch. redact.Secrets cannot: a lane has no fixed
// form, and elsewhere this pattern would hide ordinary names.
func hideLanes(text string) string { return lanePattern.ReplaceAllString(text, "(secret)") }

// batch is a request that is sent unchanged until each of its calls is settled.
type batch struct {
	queue  *batchQueue
	lane   *lane
	calls  []*batchCall
	ctx    context.Context // is done when no call waits any more
	cancel context.CancelFunc

	// The first send can be cancelled by itself, if a caller finds that its node hangs.
	firstNode   string
	firstSentAt time.Duration
	firstCtx    context.Context
	cancelFirst context.CancelFunc

	// The fields below are guarded by batcher.mu.

	waiting   int  // calls that are not settled
	isInDoubt bool // a send may have applied operations without returning their results
	isRefused bool // it is sent again because the cluster is overloaded
	refusals  int  // of the whole request, which a retry at the same node would not change
	nodeErrs  nodeFailures
	// wasFailedByProxy is set if the last response has not come from a node.
	wasFailedByProxy bool
	// undoByReplay is set by keepForReplay, before the batch is finished.
	undoByReplay func() *undo
}

// batchResponse is the outcome of one send.
type batchResponse struct {
	results    []api.BatchResult // one for each call, unless err is set
	err        error
	node       string
	sentAt     time.Duration
	answeredAt time.Duration
	wasResent  bool // to a second node, or by the HTTP client after a connection broke
}

// newBatch gives calls a lane and a node. b.mu is held.
func (b *batcher) newBatch(q *batchQueue, calls []*batchCall) *batch {
	next := &batch{queue: q, calls: calls, waiting: len(calls), firstSentAt: b.client.clock()}
	next.firstNode = b.client.nodes.choose(next.firstSentAt, q.leaderKey, nil)
	if last := len(b.idleLanes) - 1; last >= 0 {
		next.lane, b.idleLanes = b.idleLanes[last], b.idleLanes[:last]
	} else {
		next.lane = &lane{id: rand.Text()}
	}
	next.lane.sequence++
	ctx := context.Background()
	if len(calls) == 1 {
		ctx = context.WithoutCancel(calls[0].ctx) // an HTTPClient may trace requests by their contexts
	}
	next.ctx, next.cancel = context.WithCancel(ctx)
	next.firstCtx, next.cancelFirst = context.WithCancel(next.ctx)
	for _, call := range calls {
		call.batch = next
	}
	return next
}

func (c *Client) newBatchRequest(sent *batch) *Request {
	body := &api.BatchRequest{
		Lane: sent.lane.id, Sequence: sent.lane.sequence,
		TTL: c.initialTTL().String(), Owner: c.Owner, Metadata: c.Metadata,
		Operations: make([]api.BatchOperation, len(sent.calls)),
	}
	for i, call := range sent.calls {
		body.Operations[i] = call.operation
	}
	request := requestForBatch(body, sent.queue.leaderKey)
	request.mayStream = c.allowsStreams()
	isAcquire := func(operation api.BatchOperation) bool { return operation.Op == api.BatchAcquire }
	request.isForHolder = !slices.ContainsFunc(body.Operations, isAcquire)
	return request
}

func requestForBatch(body *api.BatchRequest, leaderKey string) *Request {
	return &Request{
		Method: http.MethodPost, Path: batchPath, Body: body, namespace: leaderKey,
		// An empty key is not sent, but lets net/http retry if an idle connection turns out to be broken.
		Header: http.Header{"Idempotency-Key": nil},
	}
}

// send sends a batch once, or after doubt until each operation has a final result or nobody waits for one.
func (b *batcher) send(sent *batch) {
	c := b.client
	ctx, node, request := sent.firstCtx, sent.firstNode, c.newBatchRequest(sent)
	for failures := 1; ; failures++ {
		response := c.sendBatchHedged(ctx, node, request, sent.calls)
		node = response.node
		failure := b.handleResponse(sent, node, &response)
		if failure == nil {
			return
		}
		if !errors.As(failure, new(hintError)) {
			sleep(sent.ctx, c.pauseAfter(failures, failure))
		}
		now := c.clock()
		if sent.ctx.Err() != nil || now-sent.firstSentAt >= laneTimeout {
			b.abandon(sent, now)
			return
		}
		ctx = sent.ctx
		switch {
		case response.isOverloaded(): // another node would pass it on to the same leader
			node = c.nodes.choose(now, sent.queue.leaderKey, nil)
		case isRetryable(failure):
			node = c.nodes.choose(now, "", []string{node})
		default:
			node = c.nodes.after(node)
		}
	}
}

// sendBatchHedged is sendBatchTo, but does not depend on one node. To a lane, the second request is a copy (R31).
func (c *Client) sendBatchHedged(ctx context.Context, node string, request *Request, calls []*batchCall) batchResponse {
	if !c.nodes.isNamed(node) {
		return c.sendBatchTo(ctx, node, request, calls) // which gives a hint little time
	}
	var unavailable atomic.Int32
	delay := c.paced(hedgeDelay)
	response, isHedged := hedge(ctx, c, node, delay, func(ctx context.Context, to string) (batchResponse, bool) {
		r := c.sendBatchTo(ctx, to, request, calls)
		if r.isUnavailable() {
			unavailable.Add(1)
		}
		isOpen := func(result api.BatchResult) bool { return !result.IsFinal() }
		return r, r.err == nil && !slices.ContainsFunc(r.results, isOpen)
	})
	// The other request may have applied operations, unless both were refused alike.
	response.wasResent = response.wasResent || isHedged && unavailable.Load() < 2
	return response
}

func (c *Client) sendBatchTo(ctx context.Context, node string, request *Request, calls []*batchCall) batchResponse {
	timeout := callTimeout
	if !c.nodes.isNamed(node) {
		timeout = hintTimeout
	}
	timeout = c.paced(timeout)
	body := api.BatchResults{Results: make([]api.BatchResult, 0, len(calls))}
	send := c.sendTraced
	if request.mayStream {
		send = c.sendOnStream
	}
	sentAt, wasResent, err := send(ctx, node, request, timeout, &body)
	switch {
	case err != nil && ctx.Err() != nil:
		err = &nodeError{node, errSilentNode} // the callers that still wait were not cancelled
	case err == nil && !matchesCalls(body.Results, calls):
		err = &Error{api.Problem{Status: http.StatusOK, Detail: "the response is not that of the batch"}}
	}
	response := batchResponse{
		results: body.Results, err: err, node: node, sentAt: sentAt, answeredAt: c.clock(), wasResent: wasResent,
	}
	c.streamPolicy.noteResponse(sentAt, response.answeredAt)
	if ctx.Err() == nil && (err != nil || !response.isUnavailable() || response.isOverloaded()) {
		c.pace.note(sentAt, response.answeredAt, err)
	}
	return response
}

// matchesCalls reports whether each call has a result, and each grant a lease.
func matchesCalls(results []api.BatchResult, calls []*batchCall) bool {
	return slices.EqualFunc(results, calls, func(result api.BatchResult, call *batchCall) bool {
		return call.operation.Op == api.BatchRelease || result.Code != "" || result.Lease != ""
	})
}

// isUnavailable reports whether the node has carried out no operation, for lack of a leader.
func (r *batchResponse) isUnavailable() bool {
	isOther := func(result api.BatchResult) bool { return result.Code != api.Unavailable }
	return !r.wasResent && (codeOf(r.err) == api.Unavailable || r.err == nil && !slices.ContainsFunc(r.results, isOther))
}

// isOverloaded reports whether the cluster has refused some acquires because it has too much work. A result has no
// field for that, so the word is part of the protocol.
func (r *batchResponse) isOverloaded() bool {
	return r.err == nil && slices.ContainsFunc(r.results, func(result api.BatchResult) bool {
		return result.Code == api.Unavailable && strings.Contains(result.Detail, "overloaded")
	})
}

// isWorthRetrying reports whether a failure that leaves no doubt would meet the ordinary route too: the cluster is
// overloaded, the node has looked for a leader in vain, or it cannot be reached. An immediate refusal may concern only
// batches, or end the calls, as after a restore.
func (r *batchResponse) isWorthRetrying() bool {
	isSlow := r.answeredAt-r.sentAt > promptResponse
	isUnreachable := errors.As(r.err, new(unsentError)) && !isForeign(r.err) && !isCertificateError(r.err)
	return r.isOverloaded() || isSlow && r.isUnavailable() || isUnreachable
}

// leavesDoubt reports whether the send may have applied an operation without returning its result.
func (r *batchResponse) leavesDoubt() bool {
	if r.wasResent {
		return true
	}
	if r.err == nil {
		return slices.ContainsFunc(r.results, func(result api.BatchResult) bool {
			return !result.IsFinal() && result.Code != api.Unavailable
		})
	}
	err := r.err
	if atHint, ok := errors.AsType[hintError](err); ok {
		err = atHint.cause
	}
	if e, ok := errors.AsType[*Error](err); ok {
		// A success that cannot be read may have been damaged on its way.
		return e.Status/100 == 2 || e.Status/100 == 5 && e.Code != api.Unavailable && isRetryable(e)
	}
	return isRetryable(err) && !errors.As(err, new(unsentError))
}

// handleResponse settles the calls that a response allows to settle. It returns why the batch has to be sent again, or
// nil if the batch is complete.
func (b *batcher) handleResponse(sent *batch, node string, response *batchResponse) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	now, waitingBefore := response.answeredAt, sent.waiting
	sent.isInDoubt = sent.isInDoubt || response.leavesDoubt()
	sent.noteSend(response)
	failure := response.err
	if failure == nil {
		if open := b.deliver(sent, response); open != nil {
			problem := api.Problem{Status: http.StatusGatewayTimeout, Code: open.Code, Detail: open.Detail}
			if open.Code == api.Unavailable {
				problem.Status = http.StatusServiceUnavailable
			}
			if response.isOverloaded() {
				problem.RetryAfterMillis = overloadPause.Milliseconds()
			} else {
				b.client.nodes.noteFailure(now, node, false) // it may be cut off from the leader
			}
			failure = &nodeError{node, &Error{problem}}
		}
	} else if !isRetryable(failure) {
		b.pausedUntil = now + refusedBatchPause
		sent.refusals++
	}
	if e, ok := errors.AsType[*Error](failure); ok {
		// The proxy may fail only this route. If it is slow to fail, so are the nodes behind it.
		if sent.wasFailedByProxy && e.Code == "" && now-response.sentAt <= promptResponse {
			sent.queue.pausedUntil = max(sent.queue.pausedUntil, now+maxRetryPause)
			sent.queue.flush()
		}
		sent.wasFailedByProxy = e.Code == ""
	}
	// After a hidden send, the ordinary route would report a released lock as lost. It needs a leader too, so a release
	// gains nothing there.
	if mayHideSend(failure) && sent.hasWaitingRelease() {
		sent.isInDoubt = true
	}
	// On the ordinary route, each call would need a connection of its own. A lone call needs no more there.
	isShared := sent.waiting+len(sent.queue.calls) > 1 || len(sent.queue.inFlight) > 1
	if failure != nil && response.isWorthRetrying() && (isShared || response.isOverloaded()) {
		sent.isInDoubt = true // a proxy may have hidden an earlier send
	}
	if failure == nil || !sent.isInDoubt {
		if failure != nil && sent.waiting == waitingBefore {
			sent.queue.pausedUntil = max(sent.queue.pausedUntil, now+failedBatchPause)
			sent.queue.flush()
		}
		if mayHideSend(failure) {
			b.keepForReplay(sent)
		} else {
			b.idleLanes = append(b.idleLanes, sent.lane)
		}
		sent.finish(false)
		return nil
	}
	if !isRetryable(failure) {
		sent.queue.flush()
	}
	sent.nodeErrs.add(failure)
	if sent.refusals >= len(b.client.nodes.all()) || b.client.areAllForeign(sent.nodeErrs) {
		sent.finish(true) // no node will reveal the results
		return nil
	}
	sent.isRefused = response.isOverloaded()
	reportFailure(sent.calls, failure)
	reportFailure(sent.queue.calls, failure)
	b.addSenderIfWanted(sent.queue, now)
	return failure
}

// hasWaitingRelease reports whether a release is not settled. batcher.mu is held.
func (sent *batch) hasWaitingRelease() bool {
	return slices.ContainsFunc(sent.calls, func(call *batchCall) bool {
		return !call.isSettled && call.operation.Op == api.BatchRelease
	})
}

// deliver settles the calls that have final results. It returns one of the other results, or nil. b.mu is held.
func (b *batcher) deliver(sent *batch, response *batchResponse) (open *api.BatchResult) {
	for i, call := range sent.calls {
		result := &response.results[i]
		b.noteGroup(sent.queue, call.operation.Namespace, result.Group)
		if !result.IsFinal() {
			open = result
			continue
		}
		if call.isSettled {
			b.releaseIfAbandoned(call, result)
			continue
		}
		call.result, call.hasResult = *result, true
		call.validFrom = response.sentAt
		if result.Lease != "" && result.ExpiresInMillis == 0 {
			// The node has not reported what is left of the TTL, which cannot have begun before the first send.
			call.validFrom, call.result.ExpiresInMillis = sent.firstSentAt, b.client.initialTTL().Milliseconds()
		}
		call.settle()
	}
	return open
}

// releaseIfAbandoned releases the grant of a call that has been dropped. A batch is sent for as long as any of its calls
// waits, so it can succeed long after that. b.mu is held.
func (b *batcher) releaseIfAbandoned(call *batchCall, result *api.BatchResult) {
	if call.hasResult || call.operation.Op != api.BatchAcquire {
		return
	}
	call.result, call.hasResult = *result, true
	if call.isGranted() {
		b.client.startUndo(func() bool { return b.client.releaseUnusedGrant(call, &call.result, cleanupTimeout) })
	}
}

// reportFailure notifies the calls that still wait. batcher.mu is held.
func reportFailure(calls []*batchCall, failure error) {
	for _, call := range calls {
		if call.isSettled {
			continue
		}
		call.failure = failure
		select {
		case call.events <- struct{}{}:
		default:
		}
	}
}

// abandon gives up a batch that is in doubt, and its lane.
func (b *batcher) abandon(sent *batch, now time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if sent.waiting > 0 && !sent.isRefused || sent.wasFailedByProxy {
		b.pausedUntil = now + refusedBatchPause // a proxy may drop or fail all requests to the route
		sent.queue.flush()
	}
	b.keepForReplay(sent)
	sent.finish(true)
}

// finish sends the calls without a result to the ordinary route. batcher.mu is held.
func (sent *batch) finish(isInDoubt bool) {
	for _, call := range sent.calls {
		if !call.isSettled {
			call.isInDoubt = isInDoubt
			call.settle()
		}
	}
	sent.queue.inFlight = slices.DeleteFunc(sent.queue.inFlight, func(other *batch) bool { return other == sent })
}

// lacksBatches reports whether the error of a request means that a proxy does not pass batches on.
func lacksBatches(r *Request, err error) bool {
	e, ok := errors.AsType[*Error](err)
	if !ok || r.Path != batchPath {
		return false
	}
	return e.Status == http.StatusNotFound || e.Status == http.StatusMethodNotAllowed
}
