package client

import (
	"context"
	"time"

	"lockd/internal/batchstream"
)

// Multi-locks have streams of their own, with their own streamPolicy. A node or a proxy may carry only streams of
// batches, and each cancelled wait costs a stream its connection. Neither must slow down the client's batches.

// allowsStreams reports whether the client may upgrade connections.
func (c *Client) allowsStreams() bool { return c.HTTPClient == nil && !c.areStreamsOff }

// streamPolicyFor returns the policy for the streams that can carry a request.
func (c *Client) streamPolicyFor(r *Request) *streamPolicy {
	if r.Path == batchPath {
		return &c.streamPolicy
	}
	return &c.multilockStreamPolicy
}

// fitsMultilockFrame is false for a request with a query or further headers, and for those of Do, which have no
// namespace.
func (r *Request) fitsMultilockFrame() bool {
	hasRoute := r.Path == batchstream.AcquirePath || r.Path == batchstream.ReleasePath
	return hasRoute && r.namespace != "" && r.IdempotencyKey != "" && len(r.Header) == 0
}

// sendMultilock is sendOnStream for a request that fitsMultilockFrame.
func (c *Client) sendMultilock(
	ctx context.Context, node string, r *Request, timeout time.Duration, answer any,
) (sentAt time.Duration, wasResent bool, err error) {
	sentAt, wasResent, err = c.sendOnStream(ctx, node, r, timeout, answer)
	if r.Path == batchstream.ReleasePath { // an acquire may have waited for its locks
		c.multilockStreamPolicy.noteResponse(sentAt, c.clock())
	}
	return sentAt, wasResent, err
}
