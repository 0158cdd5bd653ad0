package listener

import (
	"crypto/tls"
	"time"

	"lockd/cmd/lockd/listener/handshake"
	"lockd/internal/overload"
)

// acceptCost is about eight times the CPU time that a connection needs before it reaches the gate, and if it gives up.
const acceptCost = time.Millisecond

// yieldIfDue keeps a burst of new connections from filling the scheduler's queue before the gate sees them. The more
// other work there is, the more are accepted in one turn, so that they still get their part of a busy node.
func (l *Listener) yieldIfDue() {
	if l.acceptsLeft <= 0 {
		l.acceptsLeft = 1 + int(overload.BeginTurn().Wait.CPU/acceptCost)
	}
	l.acceptsLeft--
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
