package client

import (
	"context"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// The client keeps its own pool of single connections to each node, because an http.Transport gives any of its
// connections to any request. Calls and keepalives share the pool, by three rules:
//
//   - A new connection may be hard to get: the proxy may be full, or the process may have no file left. So while the
//     client holds locks, calls leave the best idle connection to keepalives and releases.
//   - Connections can die together without notice, and each would cost a request its timeout. So silence on one closes
//     those that have been idle for as long. Only the silence of a keepalive closes a holder's best one.
//   - Behind a TCP balancer, only a new connection reaches another gateway. So a connection whose gateway keeps failing
//     is replaced. It stays until the new one has responded, because there may be no room for a new one.

const (
	// maxIdleConnsPerNode is for many goroutines that take locks: each of them needs a connection while it waits.
	maxIdleConnsPerNode = 100
	idleConnTimeout     = time.Minute // less than that of a node
	// maxGatewayErrors is how many times in a row a connection may bring an error that comes from no node. A node's
	// own 503 does not count, or all clients would shake hands during an election.
	maxGatewayErrors = 3
)

// connectionPool has the idle connections to one node.
type connectionPool struct {
	dial   func(context.Context) (*http.ClientConn, error)
	closed context.Context // done after close
	cancel context.CancelFunc

	streams      idleStreams
	requestDueAt atomic.Int64 // see requestInterval; on the client's clock

	mu      sync.Mutex
	idle    []*connection // by workedAt, so that the best is last
	waiters []*connectionWaiter
}

// connection is guarded by connectionPool.mu while it is idle, and otherwise belongs to its request. It has no state
// hook, which would run inside Close, while that mutex is held.
type connection struct {
	*http.ClientConn
	isReused      bool      // it has brought a response
	workedAt      time.Time // when the last request was sent that got a response other than a gateway error
	gatewayErrors int

	idleSince  time.Time
	expiry     *time.Timer
	isDoubtful bool // a call was silent while this one was idle, so calls skip it
	isReplaced bool // it is closed when a new connection responds
}

// connectionChoice says which idle connections a request may take.
type connectionChoice struct {
	isForHolder bool      // it may take a doubtful one, and the next one that becomes idle
	leavesBest  bool      // it skips the best one
	silentSince time.Time // it skips those that have been idle since then
}

// connectionWaiter is a request that takes its new connection, or an old one if that is ready sooner.
type connectionWaiter struct {
	choice connectionChoice
	ready  chan struct{} // closed when it has left the waiters; conn or err is then set, unless it has given up
	conn   *connection
	err    error
}

func newConnectionPool(dial func(context.Context) (*http.ClientConn, error)) *connectionPool {
	p := &connectionPool{dial: dial}
	p.closed, p.cancel = context.WithCancel(context.Background())
	return p
}

// take returns a connection for one request. The caller must pass it to put, unless it is upgraded.
func (p *connectionPool) take(ctx context.Context, choice connectionChoice) (*connection, error) {
	if ctx.Err() != nil {
		return nil, context.Cause(ctx) // a ClientConn might send the request, and close itself
	}
	conn, w := p.takeOrEnqueue(choice)
	if conn != nil {
		return conn, nil
	}
	go p.dialFor(context.WithoutCancel(ctx), w)
	select {
	case <-w.ready:
	case <-ctx.Done():
		p.mu.Lock()
		p.serve(w, nil, nil)
		p.mu.Unlock()
	}
	if ctx.Err() == nil {
		return w.conn, w.err
	}
	if w.conn != nil {
		p.put(w.conn)
	}
	return nil, context.Cause(ctx)
}

// takeOrEnqueue returns an idle connection, or else a waiter for which the caller must dial.
func (p *connectionPool) takeOrEnqueue(choice connectionChoice) (*connection, *connectionWaiter) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch conn := p.findIdle(choice); {
	case conn != nil && conn.gatewayErrors < maxGatewayErrors:
		return p.remove(conn), nil
	case conn != nil:
		conn.gatewayErrors, conn.isReplaced = 0, true // the next attempt may take it again
		choice.silentSince = time.Now()
	case choice.isForHolder && len(p.idle) > 0:
		p.remove(p.idle[0]).Close() // it was skipped, and each slow response would otherwise add a connection
	}
	choice.leavesBest = !choice.isForHolder // the next idle connection may be that of a grant
	w := &connectionWaiter{choice: choice, ready: make(chan struct{})}
	p.waiters = append(p.waiters, w)
	return nil, w
}

// dialFor opens a connection. Until the pool is closed, it continues even if the waiter has left: a handshake may take
// longer than the timeout of a request, and the retry can use it.
func (p *connectionPool) dialFor(ctx context.Context, w *connectionWaiter) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stop := context.AfterFunc(p.closed, func() {
		<-w.ready
		cancel()
	})
	defer stop()
	var conn *connection
	dialled, err := p.dial(ctx)
	if err == nil {
		conn = &connection{ClientConn: dialled}
	}
	p.mu.Lock()
	isServed := p.serve(w, conn, err)
	p.mu.Unlock()
	if !isServed && conn != nil {
		p.put(conn)
	}
}

// serve completes a wait, and returns false if it was already complete. p.mu is held.
func (p *connectionPool) serve(w *connectionWaiter, conn *connection, err error) bool {
	i := slices.Index(p.waiters, w)
	if i < 0 {
		return false
	}
	p.waiters = slices.Delete(p.waiters, i, i+1)
	w.conn, w.err = conn, err
	close(w.ready)
	return true
}

// findIdle returns the best idle connection that a request may take, or nil. It forgets those that the peer has closed.
// p.mu is held.
func (p *connectionPool) findIdle(choice connectionChoice) *connection {
	for _, conn := range slices.Backward(p.idle) {
		switch {
		case conn.Err() != nil:
			p.remove(conn)
		case choice.leavesBest && conn.isReused: // an unused one may still be in the backlog of a full proxy
			choice.leavesBest = false
		case conn.idleSince.After(choice.silentSince) && (choice.isForHolder || !conn.isDoubtful):
			return conn
		}
	}
	return nil
}

// remove takes a connection off the idle list, and returns it. p.mu is held.
func (p *connectionPool) remove(conn *connection) *connection {
	conn.expiry.Stop()
	i := slices.Index(p.idle, conn)
	p.idle = slices.Delete(p.idle, i, i+1)
	return conn
}

// put keeps a connection for the next request, or closes it if it is not fit for one.
func (p *connectionPool) put(conn *connection) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed.Err() != nil || conn.Available() == 0 {
		conn.Close()
		return
	}
	conn.idleSince, conn.isDoubtful, conn.isReplaced = time.Now(), false, false
	conn.expiry = time.AfterFunc(idleConnTimeout, p.closeExpired)
	i := len(p.idle)
	for i > 0 && p.idle[i-1].workedAt.After(conn.workedAt) { // one that was overtaken must not hide the faster one
		i--
	}
	p.idle = slices.Insert(p.idle, i, conn)
	for _, w := range p.waiters {
		if found := p.findIdle(w.choice); found != nil {
			p.serve(w, p.remove(found), nil)
			return
		}
	}
	if len(p.idle) > maxIdleConnsPerNode {
		p.remove(p.idle[0]).Close()
	}
}

// closeIf closes the idle connections that match.
func (p *connectionPool) closeIf(matches func(*connection) bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, conn := range slices.Backward(p.idle) {
		if conn.Err() != nil || matches(conn) {
			p.remove(conn).Close()
		}
	}
}

func (p *connectionPool) closeExpired() { p.closeIdleSince(time.Now().Add(-idleConnTimeout)) }

func (p *connectionPool) closeIdleSince(limit time.Time) {
	p.closeIf(func(conn *connection) bool { return !conn.idleSince.After(limit) })
}

// closeAfterSilence closes the idle streams, and the connections that have not just had a response. With keepsBest, the
// best one stays for keepalives and releases.
func (p *connectionPool) closeAfterSilence(keepsBest bool) {
	p.streams.closeIdle()
	limit := time.Now().Add(-promptResponse)
	p.mu.Lock()
	defer p.mu.Unlock()
	var spared *connection
	if keepsBest {
		spared = p.findIdle(connectionChoice{isForHolder: true})
	}
	for _, conn := range slices.Backward(p.idle) {
		if !conn.idleSince.After(limit) {
			conn.isDoubtful = true
		}
		if conn.Err() != nil || (conn.isDoubtful && conn != spared) {
			p.remove(conn).Close()
		}
	}
}

// close closes the idle connections and streams, and the others when their requests complete.
func (p *connectionPool) close() {
	p.cancel()
	p.streams.close()
	p.closeIf(func(*connection) bool { return true })
}
