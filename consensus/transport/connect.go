package transport

import (
	"context"
	"errors"
	"sync"
	"time"

	"google.golang.org/grpc"
)

// peerConnection is a connection whose two streams have exchanged hellos.
type peerConnection struct {
	ctx                context.Context // of the streams
	cancel             context.CancelCauseFunc
	cc                 *clientConn
	requests, messages grpc.ClientStream
	hello              Hello  // of the peer
	ipAddr             string // with the port, if the peer has a DNS name
}

func (c *peerConnection) close() {
	c.cancel(nil)
	c.cc.close()
}

// connect returns a connection to the peer. Only keepConnected calls it. After an error, the fallback continues.
func (p *peer) connect() (*peerConnection, error) {
	if p.fallback == nil {
		p.fallback = p.startFallback()
	}
	c, err := p.connectTo(p.ctx, p.addr, p.fallback.connected)
	if err != nil {
		return nil, err
	}
	p.fallback.stop()
	p.fallback = nil
	p.isRefusing.Store(false) // the name may lead elsewhere
	if c.ipAddr != "" {
		p.lastIPAddr.Store(new(c.ipAddr))
	}
	return c, nil
}

// connectTo returns a connection to the peer at an address, or one that arrives from elsewhere meanwhile.
//
// An attempt that takes long may be slow, because of distance or DNS, or lost in a partition. A short limit never
// connects in the first case. A long one delays the recovery in the second, because TCP backs off. So the first
// attempt gets a long limit, and attempts with a short one run beside it, one after the other.
func (p *peer) connectTo(ctx context.Context, addr string, elsewhere <-chan *peerConnection) (*peerConnection, error) {
	type outcome struct {
		conn    *peerConnection
		err     error
		isFirst bool
	}
	limits, outcomes := p.transport.timeouts, make(chan outcome)
	var attempts sync.WaitGroup
	defer attempts.Wait()
	needed, abandon := context.WithCancel(ctx)
	defer abandon()
	attempt := func(limit time.Duration, isFirst bool) {
		conn, err := p.handshake(needed, addr, limit)
		select {
		case outcomes <- outcome{conn, err, isFirst}:
		case <-needed.Done():
			if conn != nil {
				conn.close()
			}
		}
	}
	attempts.Go(func() { attempt(limits.slowHandshake, true) })
	overdue := time.NewTicker(limits.handshake)
	defer overdue.Stop()
	for {
		select {
		case o := <-outcomes:
			if o.isFirst || !errors.Is(o.err, errSilent) {
				return o.conn, o.err
			}
			if addr == p.addr {
				p.logFailure(o.err)
			}
		case c := <-elsewhere:
			return c, nil
		case <-overdue.C:
			attempts.Go(func() { attempt(limits.handshake, false) })
		case <-needed.Done():
			return nil, needed.Err()
		}
	}
}

// handshake is one attempt to connect. It fails after limit, or when needed ends. Neither affects the connection
// that it returns.
func (p *peer) handshake(needed context.Context, addr string, limit time.Duration) (*peerConnection, error) {
	cc, err := p.newClientConn(addr)
	if err != nil {
		return nil, err
	}
	c, began := &peerConnection{cc: cc}, time.Now()
	c.ctx, c.cancel = context.WithCancelCause(p.ctx)
	context.AfterFunc(c.ctx, cc.close)
	defer context.AfterFunc(needed, func() { c.cancel(nil) })()
	defer time.AfterFunc(limit, func() { c.cancel(errSilent) }).Stop()
	if addr == p.addr { // a refusal at another address does not mean that the peer has stopped
		p.isRefusing.Store(false) // an attempt that gets no response takes long to fail
		defer func() { p.isRefusing.Store(cc.isRefused.Load()) }()
	} else {
		err = p.confirmIdentity(c.ctx, cc)
	}
	if err == nil {
		c.requests, c.hello, err = p.openStream(c.ctx, cc, methodRequests)
	}
	if err == nil {
		c.messages, _, err = p.openStream(c.ctx, cc, methodMessages)
	}
	if err != nil {
		c.close()
		return nil, err
	}
	c.ipAddr = p.resolvedAddr(c.requests)
	p.handshakeTime.Store(int64(time.Since(began)))
	return c, nil
}

// snapshotHandshakeLimit returns the time in which the connection for a snapshot must be ready. Raft waits for the
// outcome, so the limit is only as long as the last handshake suggests.
func (p *peer) snapshotHandshakeLimit() time.Duration {
	limits := p.transport.timeouts
	return min(max(limits.handshake, 2*time.Duration(p.handshakeTime.Load())), limits.slowHandshake)
}
