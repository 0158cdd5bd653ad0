package listener

import (
	"crypto/tls"
	"runtime"
	"time"

	"lockd/internal/listener/handshake"
)

// handshakeBudget returns how much work of handshakes may be ahead of raft and of established connections.
func handshakeBudget() time.Duration {
	const perProcessor = 5 * time.Millisecond
	return perProcessor * time.Duration(runtime.GOMAXPROCS(0))
}

// admitHandshakes makes each handshake pass the gate before next configures it. Peers have another listener, and so
// never wait behind clients.
func admitHandshakes(next configSource, gate *handshake.Gate) configSource {
	return func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		c := limitedConnBelow(hello.Conn)
		if err := c.admission.Begin(gate, hello, c.Conn, c.setHandshakeStale); err != nil {
			return nil, err
		}
		return next(hello)
	}
}

// setHandshakeStale makes a connection whose handshake waits for long the first that a full listener closes. Otherwise
// a waiting fleet would replace the connections of holders, which are idle between two renewals.
func (c *limitedConn) setHandshakeStale(isStale bool) {
	l := c.listener
	if isStale {
		l.slowHandshakes.Warn().Stringer("address", l.Addr()).
			Msg("overload: new connections wait for their TLS handshakes, so that holders keep their locks; " +
				"if this lasts, give the node more CPU, or a certificate with an ECDSA key")
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if c.idleElement == nil {
		return // it is closed
	}
	if isStale {
		c.sparedUntil = time.Time{}
		l.idleConns.MoveToFront(c.idleElement)
		return
	}
	c.sparedUntil = time.Now().Add(l.patience)
	l.idleConns.MoveToBack(c.idleElement)
}
