package routing

import (
	"io"
	"sync"
)

// A node that gets no response from a group sends its part of a batch again, and the operations must not take effect
// twice. A group recognizes the copy by its lane, which is a series of numbered batches: it remembers the outcomes of
// the latest batch of each lane (R31). If the client names no lane, the node lends the batch one of its own.

// maxIdleLanes bounds the memory of a lanePool. A lane that is dropped costs nothing: its records expire.
const maxIdleLanes = 1024

// lane is a sequence of batches with one in flight (R31).
type lane struct {
	id       [16]byte
	sequence uint64 // of the last batch
}

// lanePool has this process's lanes for batches that come without one. The lane that was returned last is taken
// first, so the groups keep only as many records as batches run at the same time.
type lanePool struct {
	mu   sync.Mutex
	idle []*lane
}

// take returns a lane without a batch in flight, with the sequence number of its next one.
func (p *lanePool) take(random io.Reader) *lane {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.idle) == 0 {
		l := &lane{sequence: 1}
		MustReadRandom(random, l.id[:])
		return l
	}
	l := p.idle[len(p.idle)-1]
	p.idle = p.idle[:len(p.idle)-1]
	l.sequence++
	return l
}

// put returns a lane of which no send can still arrive.
func (p *lanePool) put(l *lane) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.idle) < maxIdleLanes {
		p.idle = append(p.idle, l)
	}
}
