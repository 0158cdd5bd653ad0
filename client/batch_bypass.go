package client

import (
	"cmp"
	"errors"
	"net/http"
	"slices"
	"time"
)

// maxPasses bounds how many passes a queue saves up, and thus the connections that a burst of calls opens at once.
const maxPasses = 32

// bypass lets calls take the ordinary route while no node responds to the batches of their queue.
//
// A proxy may hold up only batches. A batch cannot tell that from a slow cluster, which must not get a connection for
// each queued call. So a failed send lets only one call try the ordinary route. Each prompt response there earns passes
// for two more, which count once the batch has had time for a retry: the cluster may just have recovered.
type bypass struct {
	isNeeded bool
	mayTry   bool
	passes   int
	opensAt  time.Duration // 0 until the first prompt response
}

// noteSend updates the bypass of a batch's queue after a send. batcher.mu is held.
func (sent *batch) noteSend(response *batchResponse) {
	q := sent.queue
	switch err, now := response.err, response.answeredAt; {
	case err == nil || codeOf(err) != "":
		q.bypass = bypass{}
	case now-sent.firstSentAt >= hedgeDelay && !errors.As(err, new(unsentError)):
		q.bypass.isNeeded, q.bypass.mayTry = true, true
		q.passQueuedCalls(now)
	}
}

// noteOrdinaryResponse adds passes if the ordinary route has promptly served a change.
func (b *batcher) noteOrdinaryResponse(r *Request, sentAt time.Duration, err error) {
	now := b.client.clock()
	isChange := r.Method == http.MethodPost && r.Path != batchPath && r.namespace != ""
	if !isChange || now-sentAt > promptResponse || err != nil && !errors.Is(err, ErrHeld) {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if q := cmp.Or(b.byNamespace[r.namespace], b.unknown[r.namespace]); q != nil && q.bypass.isNeeded {
		q.bypass.opensAt = cmp.Or(q.bypass.opensAt, now+maxRetryPause)
		q.bypass.passes = min(q.bypass.passes+2, maxPasses)
		q.passQueuedCalls(now)
	}
}

// takePass reports whether a call may take the ordinary route. batcher.mu is held.
func (q *batchQueue) takePass(now time.Duration) bool {
	switch {
	case len(q.inFlight) == 0: // no batch would notice that the route works again
		return false
	case q.bypass.mayTry:
		q.bypass.mayTry = false
	case q.bypass.passes > 0 && now >= q.bypass.opensAt:
		q.bypass.passes--
	default:
		return false
	}
	return true
}

// passQueuedCalls sends as many queued calls to the ordinary route as there are passes. batcher.mu is held.
func (q *batchQueue) passQueuedCalls(now time.Duration) {
	q.calls = slices.DeleteFunc(q.calls, func(call *batchCall) bool {
		if !call.isSettled && q.takePass(now) {
			call.settle()
		}
		return call.isSettled
	})
}
