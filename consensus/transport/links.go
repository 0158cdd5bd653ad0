package transport

import (
	"sync"

	"lockd/consensus/links"
)

// Links returns the peers that are connected with this node in both directions.
func (t *Transport) Links() links.View {
	t.mu.RLock()
	defer t.mu.RUnlock()
	view := make(links.View, len(t.peers))
	for node, p := range t.peers {
		if link := p.activeLink.Load(); link != nil && t.inboundStreams.has(node) {
			view[node] = int(link.reportedLinks.Load())
		}
	}
	return view
}

// StoppedPeers returns the peers that have refused the last attempt to connect.
func (t *Transport) StoppedPeers() (stopped []uint64) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for node, p := range t.peers {
		if p.isRefusing.Load() {
			stopped = append(stopped, node)
		}
	}
	return stopped
}

// inboundStreams counts the open request streams of each peer. Pongs need it, so it does not share the mutex of
// connectionCounter, under which the handler may wait for the disk.
type inboundStreams struct {
	mu     sync.Mutex
	byNode map[uint64]int
}

func (s *inboundStreams) add(node uint64, delta int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.byNode[node] += delta
	if s.byNode[node] == 0 {
		delete(s.byNode, node)
	}
}

func (s *inboundStreams) has(node uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byNode[node] > 0
}
