package httpapi

import (
	"bufio"
	"errors"
	"net"
	"os"
	"sync"
	"time"
)

// A waiter whose client has gone must leave its queue (R13). net/http notices that by reading the connection while a
// handler runs, but not after an upgrade. So a stream does the same during an acquire. That read also fails when the
// probes of a silent client do (R47).

// departureWatchDelay is how long an acquire runs before its connection is read, so that one of free locks costs no
// goroutine. It delays no departure: every frame has a key, so its wait lasts minKeyedWait anyway.
const departureWatchDelay = minKeyedWait / 10

// departureWatch reads the connection of a stream while one frame is served.
type departureWatch struct {
	conn        net.Conn
	reader      *bufio.Reader // of conn
	onDeparture func()

	timer   *time.Timer
	running sync.WaitGroup

	mu        sync.Mutex // orders the changes of the read deadline
	isStopped bool
}

// watchForDeparture calls onDeparture if the connection ends. The caller must not use reader until stop has returned,
// and must then set a new read deadline.
func watchForDeparture(conn net.Conn, reader *bufio.Reader, onDeparture func()) (stop func()) {
	w := &departureWatch{conn: conn, reader: reader, onDeparture: onDeparture}
	w.running.Add(1)
	w.timer = time.AfterFunc(departureWatchDelay, w.run)
	return w.stop
}

// run continues after a deadline that stop has not set. batchStream.hurry sets one too, and the wait may outlast that.
func (w *departureWatch) run() {
	defer w.running.Done()
	for w.clearDeadline() {
		_, err := w.reader.Peek(1)
		if err == nil {
			return // the next frame is early, and net/http would stop reading too
		}
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			w.onDeparture()
			return
		}
	}
}

// clearDeadline returns false after stop.
func (w *departureWatch) clearDeadline() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.isStopped {
		return false
	}
	w.setDeadline(time.Time{})
	return true
}

func (w *departureWatch) stop() {
	if w.timer.Stop() {
		return
	}
	w.mu.Lock()
	w.isStopped = true
	w.setDeadline(time.Now())
	w.mu.Unlock()
	w.running.Wait()
}

// setDeadline closes a connection that takes no deadline, which ends the read as well.
func (w *departureWatch) setDeadline(deadline time.Time) {
	if w.conn.SetReadDeadline(deadline) != nil {
		w.conn.Close()
	}
}
