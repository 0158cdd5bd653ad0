package routing

import (
	"context"

	"lockd/lease"
)

// RunBatch runs the requests of a batch side by side, and blocks until all have completed. It starts no goroutine. If
// ctx is cancelled, the requests are notified as in RunAndWait.
func (rs *Requests) RunBatch(ctx context.Context, b *Batch) []lease.BatchResult {
	requests := b.Start()
	for len(requests) == 1 {
		requests = b.Continue(requests[0], rs.RunAndWait(ctx, requests[0], nil))
	}
	if len(requests) > 0 {
		rs.runSideBySide(ctx, b, requests)
	}
	return b.Results()
}

// runSideBySide runs requests, and those that replace them after a move, until the batch has none left.
func (rs *Requests) runSideBySide(ctx context.Context, b *Batch, requests []*LeaderRequest) {
	type ending struct {
		request *LeaderRequest
		err     error
	}
	// Each request has an operation of its own, so the goroutine of a group never blocks on this channel.
	ended := make(chan ending, len(b.results))
	var cancels []func()
	gone := ctx.Done()
	for b.running > 0 {
		for _, req := range requests {
			cancels = append(cancels, rs.Run(req, func(err error) { ended <- ending{req, err} }))
		}
		requests = nil
		select {
		case end := <-ended:
			if requests = b.Continue(end.request, end.err); len(requests) > 0 {
				gone = ctx.Done() // the new requests have not been notified
			}
		case <-gone:
			gone = nil
			for _, cancel := range cancels {
				cancel()
			}
		}
	}
}
