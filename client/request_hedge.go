package client

import (
	"context"
	"errors"
	"time"
)

// hedgeDelay is how long a node may be silent before another one gets the request too. Sooner would rarely help: if
// the silent node is the leader, the others need about this long to elect a new one.
const hedgeDelay = time.Second

// errOvertaken is why the slower of two requests is cancelled.
var errOvertaken = errors.New("another node has responded first")

// copyKey marks the context of hedge's second request. Its value is the node of the first.
type copyKey struct{}

// hedge sends a request that is safe to retry to a node, and after delay also to another one. send reports whether its
// result is good enough to cancel the other request. hedge returns the first such result. If there is none, it returns
// the second node's, because the first node has then been silent for longer.
func hedge[T any](
	ctx context.Context, c *Client, node string, delay time.Duration,
	send func(ctx context.Context, node string) (result T, isFinal bool),
) (result T, isHedged bool) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var second T
	var isSecondFinal bool
	secondDone := make(chan struct{})
	timer := time.AfterFunc(delay, func() {
		defer close(secondDone)
		copyCtx := context.WithValue(ctx, copyKey{}, node)
		second, isSecondFinal = send(copyCtx, c.nodes.choose(c.clock(), "", []string{node}))
		if isSecondFinal {
			cancel(errOvertaken)
		}
	})
	first, isFirstFinal := send(ctx, node)
	if timer.Stop() {
		return first, false
	}
	if isFirstFinal {
		cancel(errOvertaken)
	}
	<-secondDone
	if isFirstFinal || !isSecondFinal && ctx.Err() != nil {
		return first, true
	}
	if isSecondFinal {
		c.nodes.noteFailure(c.clock(), node, true)
		if !c.isClusterSlow() { // otherwise being overtaken is no sign of dead connections
			c.closeIdleConnectionsTo(node)
		}
	}
	return second, true
}

// isFinal reports whether a request has succeeded or was refused.
func isFinal(err error) bool { return err == nil || !isRetryable(err) }
