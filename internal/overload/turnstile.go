package overload

import (
	"context"
	"runtime"
	"sync/atomic"
	"time"
)

const (
	// passesPerProcessor is a compromise. More delay each step of raft. With fewer, handshakes get so much of the CPU
	// that requests time out, which causes more handshakes.
	passesPerProcessor = 8
	// fewRequestsPerProcessor cannot delay raft for long even if all are runnable, so they do not queue.
	fewRequestsPerProcessor = 32
	// maxTurnstileWait keeps a flood of work that needs no pass from shutting out the requests that do. It is
	// long, because all that are overdue pass together, which delays renewals again.
	maxTurnstileWait = 10 * time.Second
)

// Turnstile keeps the requests of many clients from filling the scheduler's queue (R35).
//
// A round of heartbeats passes through about ten goroutines, and each waits behind all that are runnable. One commit
// can wake hundreds of requests, whose responses bring as many new ones. On a node with little CPU time, a round then
// takes seconds: leaders step down, links break, and renewals time out. So requests queue here instead, before they are
// sent to their group and again before their response is written. A few pass each time that all other goroutines have
// had a turn.
//
// A request holds no place between Enter and Leave, so a group without a leader or a long wait delays nobody. Nothing
// is refused. A Turnstile is safe for concurrent use.
type Turnstile struct {
	gate        *Gate
	fewRequests int64
	open        atomic.Int64
	yield       func()
}

// NewTurnstile returns a Turnstile for the processors of this process.
func NewTurnstile() *Turnstile {
	processors := runtime.GOMAXPROCS(0)
	return &Turnstile{
		gate:        NewGate(passesPerProcessor*processors, maxTurnstileWait),
		fewRequests: int64(fewRequestsPerProcessor * processors),
		yield:       runtime.Gosched,
	}
}

// Enter blocks until a request may begin. The caller must call Leave.
func (t *Turnstile) Enter() {
	t.open.Add(1)
	t.pass()
}

// Leave blocks until a request may continue with its result.
func (t *Turnstile) Leave() {
	t.pass()
	t.open.Add(-1)
}

// HasQueue reports whether requests wait to pass. They wait only for the CPU, so the process is not about to idle.
func (t *Turnstile) HasQueue() bool { return t.gate.hasWaiters() }

func (t *Turnstile) pass() {
	if t.open.Load() <= t.fewRequests {
		return
	}
	// A cancelled request queues too, because thousands can be cancelled together.
	if err := t.gate.Enter(context.Background()); err != nil {
		return // it has waited for maxTurnstileWait
	}
	t.yield()
	t.gate.Leave()
}
