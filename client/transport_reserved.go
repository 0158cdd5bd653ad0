package client

import (
	"slices"
	"time"
)

// maxAdoptedConns is the size of the largest pool that keepalives take over: a wait has up to two connections. A larger
// pool serves many callers, which would have to open all their connections again.
const maxAdoptedConns = 2

// reservedConnections are the connections for keepalives. They are out of the reach of waiters, which may have used up
// the files of the process. transports.mu guards them.
//
// An http.Transport can only close all of its connections, including those that become idle later and those that are
// still being opened. So each keepalive has a pool to itself, and a slow connection survives when others are closed.
type reservedConnections struct {
	idle  []*reservedConnection // by sentAt, the oldest first
	inUse int
	epoch int // counts the calls of drop
}

type reservedConnection struct {
	*connectionPool
	node      string
	epoch     int
	sentAt    time.Time // of its last keepalive
	idleSince time.Time
}

// takeReserved returns a connection for one keepalive. The caller must pass it to putReserved. If silentSince is not
// nil, a new connection replaces one that has been idle since before then.
func (t *transports) takeReserved(
	credentials *Credentials, node string, silentSince *time.Time,
) (*reservedConnection, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if err := t.configure(credentials); err != nil {
		return nil, err
	}
	pool := t.reserved.takeIdle(node, silentSince)
	if pool == nil {
		pool = t.adoptPool(node)
	}
	if pool == nil {
		pool = t.newPool(node)
	}
	t.reserved.inUse++
	return &reservedConnection{connectionPool: pool, node: node, epoch: t.reserved.epoch, sentAt: time.Now()}, nil
}

// adoptPool takes the connection of the acquire for keepalives, so that a holder needs no handshake at a node that is
// swamped with them. It returns nil while another keepalive is open: that one may be on a dead connection, and this one
// must then have a new one. t.mu is held.
func (t *transports) adoptPool(node string) *connectionPool {
	pool := t.pools[node]
	if pool == nil || pool.open.Load() > maxAdoptedConns || t.reserved.inUse > 0 {
		return nil
	}
	delete(t.pools, node)
	return pool
}

// reserveBeforeWait adopts a pool ahead of the first keepalive, so that a holder's wait cannot occupy its connection.
func (t *transports) reserveBeforeWait(node string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.reserved.hasIdle(node) || t.workingPool(node) == nil {
		return
	}
	if pool := t.adoptPool(node); pool != nil {
		t.reserved.add(node, pool)
	}
}

// reserveAfterSilence takes over a pool of any size after a new holder's request has timed out on a new connection. A
// full proxy serves only the old ones. The calls lose nothing by it, because a timeout closes their pool otherwise.
func (t *transports) reserveAfterSilence(node string) (hasReserved bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	pool := t.workingPool(node)
	if pool == nil || t.reserved.hasIdle(node) {
		return false
	}
	delete(t.pools, node)
	t.reserved.add(node, pool)
	return true
}

// borrowPool returns the pool of the calls to a node, for one keepalive, or nil if it is not working.
func (t *transports) borrowPool(node string) *connectionPool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.workingPool(node)
}

// workingPool returns the pool of the calls to a node, or nil if it is not working. t.mu is held.
func (t *transports) workingPool(node string) *connectionPool {
	if pool := t.pools[node]; pool != nil && pool.isWorking() {
		return pool
	}
	return nil
}

// putReserved keeps a connection for the next keepalive if it is not under suspicion, and otherwise closes it.
func (t *transports) putReserved(conn *reservedConnection, isSound bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := &t.reserved
	r.inUse--
	if !isSound || conn.epoch != r.epoch {
		conn.CloseIdleConnections()
		return
	}
	conn.idleSince = time.Now()
	r.idle = append(r.idle, conn)
	// A connection that was overtaken must not hide the faster one.
	slices.SortStableFunc(r.idle, func(a, b *reservedConnection) int { return a.sentAt.Compare(b.sentAt) })
}

// closeReservedBefore closes the connections that have been idle since before a time.
func (t *transports) closeReservedBefore(limit time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.reserved.closeIf(func(conn *reservedConnection) bool { return conn.idleSince.Before(limit) })
}

// unreserve gives a connection to each node that has no working pool, so that the release of the last lock needs no
// handshake.
func (t *transports) unreserve() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i, conn := range slices.Backward(t.reserved.idle) {
		if pool := t.pools[conn.node]; pool == nil || !pool.isWorking() && conn.isWorking() {
			t.dropPool(conn.node)
			t.pools[conn.node] = conn.connectionPool
			t.reserved.idle = slices.Delete(t.reserved.idle, i, i+1)
		}
	}
}

// hasIdle reports whether a connection to a node is ready for the next keepalive.
func (r *reservedConnections) hasIdle(node string) bool {
	r.forgetClosed()
	return slices.ContainsFunc(r.idle, func(conn *reservedConnection) bool { return conn.node == node })
}

// add reserves a pool that has not had a keepalive yet.
func (r *reservedConnections) add(node string, pool *connectionPool) {
	conn := &reservedConnection{connectionPool: pool, node: node, epoch: r.epoch, idleSince: time.Now()}
	r.idle = slices.Insert(r.idle, 0, conn)
}

// takeIdle returns the connection to a node that was used last, or nil. See takeReserved for silentSince.
func (r *reservedConnections) takeIdle(node string, silentSince *time.Time) *connectionPool {
	r.forgetClosed()
	for i, conn := range slices.Backward(r.idle) {
		if conn.node != node {
			continue
		}
		r.idle = slices.Delete(r.idle, i, i+1)
		if silentSince != nil && conn.idleSince.Before(*silentSince) {
			conn.CloseIdleConnections() // or each slow response would add a connection
			return nil
		}
		return conn.connectionPool
	}
	return nil
}

// drop closes the idle connections, and the others when their keepalives complete.
func (r *reservedConnections) drop() {
	r.epoch++
	r.closeIf(func(*reservedConnection) bool { return true })
}

func (r *reservedConnections) forgetClosed() {
	r.closeIf(func(conn *reservedConnection) bool { return conn.open.Load() == 0 })
}

func (r *reservedConnections) closeIf(matches func(*reservedConnection) bool) {
	r.idle = slices.DeleteFunc(r.idle, func(conn *reservedConnection) bool {
		if !matches(conn) {
			return false
		}
		conn.CloseIdleConnections()
		return true
	})
}
