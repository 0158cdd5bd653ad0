package client

import (
	"context"
	"slices"
	"time"

	"lockd/api"
)

// A namespace whose group is unknown has a queue of its own, so that its first call needs no extra round trip. But when
// a large program starts, a request for each namespace could overload the cluster, and in a shared batch a group
// without a leader would delay the others. So the calls beyond maxUnknownNamespaces wait in batcher.unlocated while a
// batch of locates asks for their groups. A node responds to that from its ring, whatever the state of the groups.

// locate is the sender of b.unlocated. It sends no call, and needs no lane.
func (b *batcher) locate() {
	for {
		sent, locates := b.takeLocates()
		if sent == nil {
			return
		}
		var body api.BatchResults
		request := requestForBatch(&api.BatchRequest{Operations: locates}, "")
		_, err := b.client.sendPaced(sent.firstCtx, sent.firstNode, request, &body)
		if err != nil {
			body.Results = nil // ObserveCall has the error, and the ordinary route reports its own
		}
		b.handleLocations(sent, locates, body.Results)
	}
}

// takeLocates returns the next request of locate, or nil if that has to exit. The calls stay in their queue, because
// they can still be withdrawn.
func (b *batcher) takeLocates() (*batch, []api.BatchOperation) {
	b.mu.Lock()
	defer b.mu.Unlock()
	q := b.unlocated
	var locates []api.BatchOperation
	isTaken, nameBytes := make(map[string]bool), 0
	for _, call := range q.calls {
		if len(locates) == api.MaxBatchOperations || nameBytes >= maxBatchNameBytes {
			break
		}
		if namespace := call.operation.Namespace; !call.isSettled && !isTaken[namespace] {
			isTaken[namespace] = true
			nameBytes += len(namespace)
			locates = append(locates, api.BatchOperation{Op: api.BatchLocate, Namespace: namespace})
		}
	}
	if len(locates) == 0 {
		q.calls = nil
		q.senders--
		return nil, nil
	}
	// In flight, the request lets noteSilence deal with a node that hangs.
	sent := &batch{queue: q, firstSentAt: b.client.clock()}
	sent.firstNode = b.client.nodes.choose(sent.firstSentAt, "", nil)
	sent.ctx, sent.cancel = context.WithCancel(context.Background())
	sent.firstCtx, sent.cancelFirst = context.WithCancel(sent.ctx)
	q.inFlight = []*batch{sent}
	return sent, locates
}

// handleLocations moves the calls that a response has located to the queues of their groups. If the request has
// failed, all calls take the ordinary route.
func (b *batcher) handleLocations(sent *batch, locates []api.BatchOperation, results []api.BatchResult) {
	b.mu.Lock()
	defer b.mu.Unlock()
	defer sent.cancel()
	q, now := b.unlocated, b.client.clock()
	q.inFlight = nil
	if len(results) != len(locates) {
		if wasWanted := sent.ctx.Err() == nil; wasWanted {
			q.pausedUntil = now + failedBatchPause
			q.flush()
		}
		return
	}
	wasAsked := make(map[string]bool, len(locates))
	for i, locate := range locates {
		wasAsked[locate.Namespace] = true
		b.noteGroup(q, locate.Namespace, results[i].Group)
	}
	q.calls = slices.DeleteFunc(q.calls, func(call *batchCall) bool {
		return b.dispatch(call, wasAsked[call.operation.Namespace], now)
	})
}

// dispatch passes a call of b.unlocated on if it need not wait any longer, and reports whether it has left that queue.
// b.mu is held.
func (b *batcher) dispatch(call *batchCall, wasAsked bool, now time.Duration) bool {
	isLocated := b.byNamespace[call.operation.Namespace] != nil
	switch {
	case call.isSettled:
	case !isLocated && !wasAsked:
		return false
	case !isLocated || !b.enqueue(call, now):
		call.settle()
	}
	return true
}

// cancelUnwantedLocate cancels the request of locate if no call waits for it any more. b.mu is held.
func (b *batcher) cancelUnwantedLocate() {
	q := b.unlocated
	for len(q.calls) > 0 && q.calls[0].isSettled {
		q.calls = q.calls[1:]
	}
	if len(q.calls) == 0 && len(q.inFlight) > 0 {
		q.inFlight[0].cancel()
	}
}
