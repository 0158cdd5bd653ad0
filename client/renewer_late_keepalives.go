package client

import (
	"context"
	"encoding/json"
	"errors"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// Cancelling a request closes its connection, and a new one may be hard to get: the handshake can take longer than the
// timeout of a keepalive, or queue behind those of a whole fleet. So when a keepalive times out or is overtaken, the
// renewer moves on to the next attempt, but the request stays open. Its response still renews the locks, and its
// connection serves the next keepalive.

const (
	// maxLateKeepalives bounds the late keepalives at one node. One may be on a dead connection, while the other opens
	// its replacement. Further ones are cancelled.
	maxLateKeepalives = 2
	// maxLateness bounds how long a keepalive stays open, whatever its TTL.
	maxLateness = 30 * time.Second
)

// renewal marks a Request as a keepalive.
type renewal struct {
	ttl time.Duration
	// onLateResponse gets a success that has arrived after sendTo has returned.
	onLateResponse func(node string, sentAt time.Duration, body json.RawMessage)
	// reusedAt is when the keepalive was sent on an old connection, or nil. A copy is sent only after silence, so it
	// avoids the connections that have been idle since before then: they may have died together.
	reusedAt atomic.Pointer[time.Time]
}

// lateKeepalives are the open keepalives for which nobody waits any more.
type lateKeepalives struct {
	mu   sync.Mutex
	open map[*openKeepalive]struct{}
}

// openKeepalive is a keepalive that runs in a goroutine of its own.
type openKeepalive struct {
	node   string
	cancel context.CancelFunc
	done   chan struct{}
}

type keepaliveOutcome struct {
	status int
	body   json.RawMessage
	err    error
}

// exchangeKeepalive is exchange for a keepalive, which continues in the background when ctx is done.
func (c *Client) exchangeKeepalive(ctx context.Context, node string, r *Request, answer any) (status int, err error) {
	sentAt, beganAt := c.clock(), time.Now()
	var isReused atomic.Bool
	requestCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), min(r.renewal.ttl, maxLateness))
	gotConn := func(info httptrace.GotConnInfo) {
		isReused.Store(info.Reused)
		if info.Reused {
			r.renewal.reusedAt.Store(&beganAt)
		}
	}
	requestCtx = httptrace.WithClientTrace(requestCtx, &httptrace.ClientTrace{GotConn: gotConn})
	closeOlder := func(pool *connectionPool) { pool.closeIdleSince(beganAt) }
	open := &openKeepalive{node: node, cancel: cancel, done: make(chan struct{})}
	outcomes, isLate := make(chan keepaliveOutcome), make(chan struct{})
	go func() {
		defer close(open.done)
		defer cancel()
		var got keepaliveOutcome
		got.status, got.err = c.exchange(requestCtx, node, r, &got.body)
		select {
		case outcomes <- got:
		case <-isLate:
			c.lateKeepalives.remove(open)
			if got.err == nil { // otherwise the timeout has been reported
				r.renewal.onLateResponse(node, sentAt, got.body)
			}
		}
	}()
	select {
	case got := <-outcomes:
		if errors.Is(got.err, syscall.EMFILE) {
			c.lateKeepalives.cancelAll() // the next attempt needs their files
		}
		if got.status == 0 && isReused.Load() {
			c.transports.forEach(node, closeOlder) // after a balancer's failover, each would cost an attempt
		}
		if got.err != nil {
			return got.status, got.err
		}
		return got.status, decodeAnswer(got.status, got.body, answer)
	case <-ctx.Done():
	}
	if !c.renewer.holdsLocks() || !c.lateKeepalives.add(open) {
		cancel()
	}
	close(isLate)
	if isReused.Load() && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		c.transports.forEach(allNodes, closeOlder) // they may be as dead as this one
	}
	return 0, context.Cause(ctx)
}

// add reports whether there is room for the keepalive.
func (l *lateKeepalives) add(keepalive *openKeepalive) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	atNode := 0
	for other := range l.open {
		if other.node == keepalive.node {
			atNode++
		}
	}
	if atNode >= maxLateKeepalives {
		return false
	}
	if l.open == nil {
		l.open = make(map[*openKeepalive]struct{})
	}
	l.open[keepalive] = struct{}{}
	return true
}

func (l *lateKeepalives) remove(keepalive *openKeepalive) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.open, keepalive)
}

// cancelAll cancels the keepalives, and waits for them.
func (l *lateKeepalives) cancelAll() {
	l.mu.Lock()
	open := l.open
	l.open = nil
	l.mu.Unlock()
	for keepalive := range open {
		keepalive.cancel()
		<-keepalive.done
	}
}
