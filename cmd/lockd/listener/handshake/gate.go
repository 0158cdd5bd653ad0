// Package handshake admits the TLS handshakes of clients, so that raft and established connections go first (R35).
//
// A handshake costs as much as a hundred renewals. Without a bound, a fleet that connects all at once fills the
// scheduler's queue for seconds. Raft then misses its heartbeats, and clients give up and dial again while the node
// still computes their old handshakes, so the overload outlives its cause.
package handshake

import (
	"container/list"
	"crypto/tls"
	"net"
	"net/netip"
	"sync"
	"time"

	"lockd/internal/overload"
)

const (
	// staleAge is the wait after which a queue counts as overloaded. It is well below the time limits of clients.
	staleAge = 500 * time.Millisecond
	// crowdSize is the number of waiting connections from which on their source address counts as a crowd.
	crowdSize = 8
)

// Gate bounds the work of handshakes that is ahead of any other goroutine. It is safe for concurrent use.
//
// A handshake needs a slot for each of its turns at the processor, and an overload.Share says how many slots there are.
//
// It refuses nobody: a waiting connection costs no CPU, while a refused client would dial again, or fail if it is a
// script. Handshakes that have begun go first. The others wait in one queue for each class, and the classes alternate.
type Gate struct {
	mu       sync.Mutex
	taken    int // slots
	share    overload.Share
	resuming list.List // of chan struct{}, the oldest first
	rotation list.List // of *queue, none of them empty
	queues   map[class]*queue
	bySource map[netip.Addr]int // waiters in the queues
}

// class keeps a probe, or a script that connects for each renewal, from waiting behind a fleet. Nothing is known of a
// caller before its handshake, and addresses say little behind a proxy or when each host has its own. But a fleet runs
// one program, and the lengths of two lists in its hello tell most TLS libraries apart. A client that lies gains at
// most a shorter wait.
type class struct {
	cipherSuites, protocols int
	isLocal                 bool // such as the health check of a container
	isCrowd                 bool // so that one broken host cannot delay the others
}

type queue struct {
	class   class
	waiters list.List     // of *waiter, the oldest first
	element *list.Element // in Gate.rotation
}

type waiter struct {
	source   netip.Addr
	queuedAt time.Time
	admitted chan struct{} // closed when the waiter gets a slot
	queue    *queue        // nil once it is admitted
	element  *list.Element // in queue.waiters
}

// NewGate returns a gate at which nobody waits.
func NewGate() *Gate {
	return &Gate{queues: make(map[class]*queue), bySource: make(map[netip.Addr]int)}
}

// hasFreeSlot is false whenever somebody waits. The caller holds g.mu.
func (g *Gate) hasFreeSlot() bool { return g.taken < g.share.Slots() }

// enter takes a slot for a new handshake and returns nil, or else returns its waiter.
func (g *Gate) enter(hello *tls.ClientHelloInfo, remote net.Addr) *waiter {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.hasFreeSlot() {
		g.taken++
		return nil
	}
	w := &waiter{queuedAt: time.Now(), admitted: make(chan struct{})}
	if tcp, ok := remote.(*net.TCPAddr); ok {
		w.source = tcp.AddrPort().Addr().Unmap()
	}
	g.bySource[w.source]++
	key := class{
		cipherSuites: len(hello.CipherSuites), protocols: len(hello.SupportedProtos),
		isLocal: w.source.IsLoopback(), isCrowd: g.bySource[w.source] >= crowdSize,
	}
	if w.queue = g.queues[key]; w.queue == nil {
		w.queue = &queue{class: key}
		w.queue.element = g.rotation.PushBack(w.queue)
		g.queues[key] = w.queue
	}
	w.element = w.queue.waiters.PushBack(w)
	return w
}

// resume waits for a slot for a handshake that has begun. Only other such handshakes are ahead of it.
func (g *Gate) resume() {
	g.mu.Lock()
	if g.hasFreeSlot() {
		g.taken++
		g.mu.Unlock()
		return
	}
	admitted := make(chan struct{})
	g.resuming.PushBack(admitted)
	g.mu.Unlock()
	<-admitted
}

// abandon removes a waiter. If it has been given a slot meanwhile, the slot is passed on.
func (g *Gate) abandon(w *waiter) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if w.queue == nil {
		g.returnSlot()
		return
	}
	g.remove(w)
}

// leave returns the slot of a turn.
func (g *Gate) leave(turn overload.Turn) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.share.Note(turn)
	g.returnSlot()
}

func (g *Gate) returnSlot() {
	g.taken--
	for g.hasFreeSlot() && g.resuming.Len()+g.rotation.Len() > 0 {
		g.taken++
		g.admitNext()
	}
}

func (g *Gate) admitNext() {
	if first := g.resuming.Front(); first != nil {
		close(g.resuming.Remove(first).(chan struct{}))
		return
	}
	q := g.rotation.Front().Value.(*queue)
	g.rotation.MoveToBack(q.element)
	w := q.next()
	g.remove(w)
	close(w.admitted)
}

// next returns the oldest waiter, or the newest if the queue is overloaded. A queue in order of arrival would grow
// until each client is served just as it gives up, and then no handshake would ever lead to a request.
func (q *queue) next() *waiter {
	if oldest := q.waiters.Front().Value.(*waiter); time.Since(oldest.queuedAt) < staleAge {
		return oldest
	}
	return q.waiters.Back().Value.(*waiter)
}

func (g *Gate) remove(w *waiter) {
	q := w.queue
	w.queue = nil
	q.waiters.Remove(w.element)
	if q.waiters.Len() == 0 {
		g.rotation.Remove(q.element)
		delete(g.queues, q.class)
	}
	g.bySource[w.source]--
	if g.bySource[w.source] == 0 {
		delete(g.bySource, w.source)
	}
}
