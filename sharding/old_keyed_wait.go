package sharding

import (
	"context"
	"time"
)

// keyedWaitGrace is the time for which a queued request with an Idempotency-Key keeps its place after its client
// has disconnected. It applies only below lease.GraceFormat, where a leader cancels a wait when its call closes.
const keyedWaitGrace = time.Second

// outlastClient returns a context that ends keyedWaitGrace after the client's. If that one was cancelled with a
// cause, such as a revoked token, it ends immediately.
func outlastClient(client context.Context) (ctx context.Context, done func()) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(client))
	stop := context.AfterFunc(client, func() {
		if context.Cause(client) == context.Canceled {
			time.AfterFunc(keyedWaitGrace, cancel)
		} else {
			cancel()
		}
	})
	return ctx, func() { stop(); cancel() }
}
