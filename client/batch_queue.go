package client

import (
	"cmp"
	"context"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"lockd/api"
)

// Concurrent calls share requests to /v1/batch. There is no timer: a call is sent immediately if its group has no batch
// in flight, and otherwise with all calls that arrive until the response does.
//
// A batch is only a shortcut. An operation that it does not carry out takes the ordinary route, which has the waits,
// the retries and the complete errors. But there each call needs a connection, which a slow cluster cannot afford. So
// while a batch is being retried, the calls behind it stay queued, and one more batch may pass it.

const (
	// maxKnownNamespaces and maxKnownGroups bound what a client remembers about the groups of namespaces.
	maxKnownNamespaces = 1 << 14
	maxKnownGroups     = 1 << 12
	// maxUnknownNamespaces is how many namespaces of unknown groups have queues, and thus lanes, at the same time.
	maxUnknownNamespaces = 64
	// maxBatchNameBytes bounds the names in a batch, so that its body stays small.
	maxBatchNameBytes = 32 << 10
	// maxSenders bounds the batches that a queue has in flight.
	maxSenders = 4
	// maxStalled is how many batches of a queue may be stalled while another still passes them.
	maxStalled = 2
	// maxYieldTime bounds for how long a sender lets other goroutines run, because a turn can be long in a busy program.
	maxYieldTime = time.Millisecond

	// failedBatchPause is how long a group gets no batch after one that achieved nothing.
	failedBatchPause = time.Second
	// refusedBatchPause is how long a client sends no batch after a node or proxy has refused the route.
	refusedBatchPause = time.Minute
	// overdueAfter is the age from which a batch may be at a node that hangs.
	overdueAfter = 100 * time.Millisecond
)

// batcher has the queues and lanes of a client. It has goroutines only while batches are in flight.
type batcher struct {
	client *Client
	// callsWithHold counts the running calls of Lock and TryLock, on any route, if the client has a Hold.
	callsWithHold atomic.Int64

	mu          sync.Mutex // also guards the queues, batches and calls
	byNamespace map[string]*batchQueue
	byGroup     map[uint64]*batchQueue
	// unknown has a queue for each namespace whose group no result has named yet, while it has calls. In a shared
	// queue, they could wait behind a group without a leader.
	unknown map[string]*batchQueue
	// unlocated has the calls of the unknown namespaces beyond maxUnknownNamespaces, until a node has named their
	// groups. Its sender is batcher.locate.
	unlocated   *batchQueue
	idleLanes   []*lane // the last one is used next, so that the records of spare ones expire
	pausedUntil time.Duration
}

// batchQueue has the calls for one group.
type batchQueue struct {
	leaderKey   string // stands for the group in nodeList.leaders
	calls       []*batchCall
	senders     int      // goroutines in batcher.drain
	inFlight    []*batch // at most one for each sender
	lastSize    int      // of the batch that was taken last
	pausedUntil time.Duration
	bypass      bypass
}

// batchCall is one operation of one caller.
type batchCall struct {
	operation api.BatchOperation
	ctx       context.Context // only for its values
	// events has a value after a send that has left the outcome in doubt, and is closed when the call is complete.
	events chan struct{}

	queue     *batchQueue
	batch     *batch // nil until the call is sent
	isSettled bool   // it is complete, or nobody waits for it any more
	failure   error  // of the last send

	// The caller may read these fields once events is closed.

	result    api.BatchResult
	hasResult bool          // the result is final
	isInDoubt bool          // there is no result, but the operation may have been applied
	validFrom time.Duration // for the validity of a grant
}

func newBatcher(c *Client) *batcher {
	return &batcher{
		client:      c,
		byNamespace: make(map[string]*batchQueue),
		byGroup:     make(map[uint64]*batchQueue),
		unknown:     make(map[string]*batchQueue),
		unlocated:   &batchQueue{},
	}
}

// submit queues an operation. It returns nil if the operation has to take the ordinary route.
func (b *batcher) submit(ctx context.Context, now time.Duration, operation api.BatchOperation) *batchCall {
	call := &batchCall{operation: operation, ctx: ctx, events: make(chan struct{}, 1)}
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.enqueue(call, now) {
		return nil
	}
	return call
}

// enqueue adds a call to the queue of its namespace, unless that takes no calls at the moment. b.mu is held.
func (b *batcher) enqueue(call *batchCall, now time.Duration) bool {
	if now < b.pausedUntil {
		return false
	}
	q := b.queueOf(call.operation.Namespace)
	if now < q.pausedUntil || q.takePass(now) {
		return false
	}
	call.queue = q
	q.calls = append(q.calls, call)
	switch {
	case q == b.unlocated && q.senders == 0:
		q.senders++
		go b.locate()
	case q != b.unlocated && (call.operation.Op == api.BatchRelease || q.takesAcquires()):
		b.addSenderIfWanted(q, now)
	}
	return true
}

// addSenderIfWanted starts another sender for the queue of a group. b.mu is held.
func (b *batcher) addSenderIfWanted(q *batchQueue, now time.Duration) {
	if len(q.calls) > 0 && q.senders < b.wantedSenders(q, now) {
		q.senders++
		go b.drain(q)
	}
}

// wantedSenders returns how many batches may be in flight. Two callers are faster if they do not wait for each other,
// but under load a second batch only halves the size of both, unless it is full. b.mu is held.
func (b *batcher) wantedSenders(q *batchQueue, now time.Duration) int {
	wanted := 1
	if len(q.calls) >= api.MaxBatchOperations {
		wanted = maxSenders
	} else if q.lastSize <= 1 {
		wanted = 2
	}
	refused := 0
	for _, sent := range q.inFlight {
		if !b.isStalled(sent, now) {
			return wanted
		}
		if sent.isRefused {
			refused++
		}
	}
	// One more passes the stalled ones. It is for releases if some are refused, so those do not count for the limit.
	return max(wanted, refused+min(len(q.inFlight)-refused, maxStalled)+1)
}

// queueOf returns the queue of a namespace. b.mu is held.
func (b *batcher) queueOf(namespace string) *batchQueue {
	if q := b.byNamespace[namespace]; q != nil {
		return q
	}
	if b.unknown[namespace] == nil && len(b.unknown) < maxUnknownNamespaces {
		b.unknown[namespace] = &batchQueue{leaderKey: namespace}
	}
	return cmp.Or(b.unknown[namespace], b.unlocated)
}

// isStalled reports whether a batch is being retried, or is at a node which other requests have given up on. b.mu is
// held.
func (b *batcher) isStalled(sent *batch, now time.Duration) bool {
	if sent.isInDoubt {
		return true
	}
	return sent.isOverdue(now) && b.client.nodes.choose(now, sent.queue.leaderKey, nil) != sent.firstNode
}

func (sent *batch) isOverdue(now time.Duration) bool { return now-sent.firstSentAt > overdueAfter }

// drain sends the calls of a queue, one batch after the other.
func (b *batcher) drain(q *batchQueue) {
	for next := b.take(q); next != nil; next = b.take(q) {
		b.send(next)
		if len(next.calls) > 1 {
			b.yieldToCallers(q)
		}
	}
}

// yieldToCallers lets the callers that have just got their results add their next calls. Otherwise they split into two
// halves that take turns, and the cluster pays for more batches. It never sleeps, and returns as soon as a turn of the
// scheduler has added no call.
func (b *batcher) yieldToCallers(q *batchQueue) {
	began := time.Now()
	for before := -1; time.Since(began) < maxYieldTime; {
		b.mu.Lock()
		queued := len(q.calls)
		b.mu.Unlock()
		if queued == before || queued >= api.MaxBatchOperations {
			return
		}
		before = queued
		runtime.Gosched()
	}
}

// take returns the next batch of a queue, or nil if the calling sender has to exit.
func (b *batcher) take(q *batchQueue) *batch {
	b.mu.Lock()
	defer b.mu.Unlock()
	q.calls = slices.DeleteFunc(q.calls, func(call *batchCall) bool { return call.isSettled })
	var calls []*batchCall
	if len(q.calls) > 0 && q.senders <= b.wantedSenders(q, b.client.clock()) {
		calls = q.takeCalls()
	}
	if len(calls) == 0 {
		q.senders--
		if q.senders == 0 {
			delete(b.unknown, q.leaderKey)
		}
		return nil
	}
	next := b.newBatch(q, calls)
	q.inFlight = append(q.inFlight, next)
	q.lastSize = len(calls)
	return next
}

// takesAcquires is false while the cluster refuses those of an earlier batch. Further acquires then wait, and releases
// pass them. batcher.mu is held.
func (q *batchQueue) takesAcquires() bool {
	return !slices.ContainsFunc(q.inFlight, func(sent *batch) bool { return sent.isRefused })
}

// takeCalls removes the calls for one batch. batcher.mu is held.
func (q *batchQueue) takeCalls() []*batchCall {
	takesAcquires := q.takesAcquires()
	calls, nameBytes := make([]*batchCall, 0, min(len(q.calls), api.MaxBatchOperations)), 0
	q.calls = slices.DeleteFunc(q.calls, func(call *batchCall) bool {
		isFull := len(calls) == api.MaxBatchOperations || nameBytes >= maxBatchNameBytes
		if isFull || !takesAcquires && call.operation.Op == api.BatchAcquire {
			return false
		}
		calls = append(calls, call)
		nameBytes += len(call.operation.Namespace) + len(call.operation.Lock)
		return true
	})
	return calls
}

// settle completes a call, unless nobody waits for it. batcher.mu is held.
func (call *batchCall) settle() {
	if !call.isSettled {
		call.stopWaiting()
		close(call.events)
	}
}

// stopWaiting cancels the batch if this call was the last one to wait for it. batcher.mu is held.
func (call *batchCall) stopWaiting() {
	call.isSettled = true
	if sent := call.batch; sent != nil {
		sent.waiting--
		if sent.waiting == 0 {
			sent.cancel()
		}
	}
}

// flush sends the calls that are still queued to the ordinary route. batcher.mu is held.
func (q *batchQueue) flush() {
	for _, call := range q.calls {
		call.settle()
	}
	q.calls = nil
}

// drop gives up a call, whatever becomes of its operation.
func (b *batcher) drop(call *batchCall) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !call.isSettled {
		call.stopWaiting()
		b.cancelUnwantedLocate()
	}
}

// withdraw gives up a call if no node can have got it, and reports whether it did. Otherwise only its result can show
// whether there is a grant to release, so an overdue batch that nobody else waits for moves to the next node.
func (b *batcher) withdraw(call *batchCall, now time.Duration) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	sent := call.batch
	if sent == nil {
		call.stopWaiting()
		b.cancelUnwantedLocate()
		return true
	}
	if !call.isSettled && sent.waiting == 1 && sent.isOverdue(now) {
		sent.cancelFirst()
	}
	return false
}

// failureOf returns why the last send of a call has failed, or nil.
func (b *batcher) failureOf(call *batchCall) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	return call.failure
}

// noteSilence has the next requests avoid the nodes for which a call has waited in vain.
func (b *batcher) noteSilence(call *batchCall, now time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, sent := range call.queue.inFlight {
		if sent.isInDoubt || call.batch != nil && call.batch != sent {
			continue
		}
		b.client.nodes.noteFailure(now, sent.firstNode, true)
		if sent.isOverdue(now) {
			sent.cancelFirst()
		}
	}
}

// noteGroup records the group that a result has named for a namespace of the queue from. b.mu is held.
func (b *batcher) noteGroup(from *batchQueue, namespace string, group uint64) {
	q := b.byGroup[group]
	if group == 0 || q != nil && b.byNamespace[namespace] == q {
		return
	}
	if q == nil {
		if len(b.byGroup) >= maxKnownGroups {
			clear(b.byGroup)
			clear(b.byNamespace)
		}
		q = &batchQueue{leaderKey: "/" + strconv.FormatUint(group, 10)} // no namespace has a slash
		b.byGroup[group] = q
		b.client.nodes.copyLeader(from.leaderKey, q.leaderKey)
	}
	if len(b.byNamespace) >= maxKnownNamespaces {
		for arbitrary := range b.byNamespace {
			delete(b.byNamespace, arbitrary)
			break
		}
	}
	b.byNamespace[strings.Clone(namespace)] = q
}
