package handshake

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"time"

	"lockd/internal/overload"
)

var errEarlyData = errors.New("the client has sent data before the response to its hello")

// Admission is the way of one connection through a Gate. The connection holds a slot only while it computes, never
// while it waits for the network, so slow clients delay nobody. Each later flight of the client needs a slot again,
// because it may bring a certificate to verify.
//
// The zero value passes all reads through. Pause may be called from any goroutine. Until End, the other methods must
// be called by the one that runs the handshake.
type Admission struct {
	gate      atomic.Pointer[Gate]          // from Begin to End
	turn      atomic.Pointer[overload.Turn] // nil without a slot
	readAhead chan readResult               // of the read that Begin has left open, or nil
}

type readResult struct {
	data [1]byte
	n    int
	err  error
}

// Begin waits until the response to a hello may be computed. conn is the connection below TLS, whose reads must go
// through Read from now on. The wait fails when the client leaves, conn is closed, or its read deadline passes.
//
// If the wait becomes long, Begin calls setStale with true, and with false when it is admitted after all.
func (a *Admission) Begin(g *Gate, hello *tls.ClientHelloInfo, conn net.Conn, setStale func(bool)) error {
	if w := g.enter(hello, conn.RemoteAddr()); w != nil {
		if err := a.await(w, conn, setStale); err != nil {
			g.abandon(w)
			return fmt.Errorf("wait for admission: %w", err)
		}
	}
	a.gate.Store(g)
	a.useSlot()
	return nil
}

// await reads while it waits, so that the node computes nothing for a client that has given up. A client that stays
// sends nothing before it has a response.
func (a *Admission) await(w *waiter, conn net.Conn, setStale func(bool)) error {
	read := make(chan readResult, 1)
	go func() { // exits with the client's next byte, or when conn is closed
		var r readResult
		r.n, r.err = conn.Read(r.data[:])
		read <- r
	}()
	stale, isStale := time.NewTimer(staleAge), false
	defer stale.Stop()
	for {
		select {
		case <-w.admitted:
			if isStale {
				setStale(false)
			}
			a.readAhead = read
			return nil
		case r := <-read:
			return cmp.Or(r.err, errEarlyData)
		case <-stale.C:
			isStale = true
			setStale(true)
		}
	}
}

// useSlot lets all runnable goroutines go first. With a single processor, handshakes would otherwise queue in the
// scheduler, because each would find the gate free.
func (a *Admission) useSlot() { a.turn.Store(overload.BeginTurn()) }

// Read reads from the connection that Begin was given. During the handshake, it returns data only with a slot.
func (a *Admission) Read(conn net.Conn, b []byte) (int, error) {
	g := a.gate.Load()
	if g == nil {
		return conn.Read(b)
	}
	a.Pause()
	if a.readAhead != nil && len(b) > 0 {
		r := <-a.readAhead
		a.readAhead = nil
		return copy(b, r.data[:r.n]), r.err // one byte is no message, so it needs no slot
	}
	n, err := conn.Read(b)
	if n > 0 {
		g.resume()
		a.useSlot()
	}
	return n, err
}

// Pause returns the slot, if the connection has one. Call it before each write, which may block.
func (a *Admission) Pause() {
	g := a.gate.Load()
	if g == nil {
		return
	}
	if turn := a.turn.Swap(nil); turn != nil {
		g.leave(turn.End())
	}
}

// End must be called when the first request has arrived or the connection has failed. Later calls have no effect.
func (a *Admission) End() {
	a.Pause()
	a.gate.Store(nil)
}
