// Package links decides what a node does about broken links to its peers (R39): whether it sends its clients away,
// and whether a better connected node should lead its groups. Safety depends on none of these decisions.
// The founder of a cluster also reads the links, to wait for all its members (R34), and so does the status.
//
// The package has no clock. It counts observations, so that a process that was paused does not blame its links.
package links

import (
	"net/http"
	"sync"
	"time"
)

// Interval is the time between two observations, at the default election timeout.
const Interval = 250 * time.Millisecond

// These limits are numbers of consecutive observations. A holder with a TTL of 10 s has 6.6 s for a renewal, of which
// the transport needs up to 1.3 s to notice a silent link.
const (
	// cutOffAfter outlasts the reopening of connections that were closed.
	cutOffAfter = 3
	// moveAfter outlasts the time in which only some nodes have noticed that a peer has died or returned.
	moveAfter = 7
	// maxMoveDoublings bounds the backoff of a group that keeps returning to this node, at about two minutes.
	maxMoveDoublings = 6
	// trustAfter is a minute. A link that fails more often than that moves the leaders only once.
	trustAfter = 240
)

// Observation is what a node knows at one moment.
type Observation struct {
	Self uint64
	View View
	// StoppedPeers refuse connections. Any other peer that is not in View may be working beyond a partition.
	StoppedPeers []uint64
	// Groups include the system group.
	Groups []Group
	// NeededPeers are the peers that count for being cut off.
	NeededPeers []uint64
	// ServesData is set if the node reaches the leader of one of its data groups.
	ServesData bool
}

// Monitor follows the links of one node. It is safe for concurrent use. The zero value knows of no broken link.
type Monitor struct {
	mu           sync.Mutex
	last         Observation
	observations int
	cutOffFor    int            // observations without most of the needed peers
	separatedFor map[uint64]int // by group: observations in which its majority may have been beyond a partition
	canReconnect bool           // a group is separated, and a node on this side is ready for new connections
	lackingFor   map[uint64]int // by node: observations with fewer links than another node
	trustedFrom  map[uint64]int // by node: the observation from which its missing links are forgotten
	moves        map[uint64]move
	sweptServers []*http.Server // whose idle connections were closed since the last observation
}

// move is the progress of one group away from this node.
type move struct {
	term     uint64
	since    int // the observation at which the leadership was first seen, or of the last attempt
	attempts int
}

// Observe must be called once in each Interval. It keeps o.
func (m *Monitor) Observe(o Observation) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.last, m.sweptServers = o, nil
	m.observations++
	m.cutOffFor++
	if !o.isCutOff() {
		m.cutOffFor = 0
	}
	m.findSeparatedGroups()
	m.findLackingNodes()
	if m.lackingFor[o.Self] == 0 {
		m.moves = nil
	}
}

func (m *Monitor) findLackingNodes() {
	if m.trustedFrom == nil {
		m.trustedFrom = make(map[uint64]int)
	}
	lackingFor := make(map[uint64]int)
	for _, node := range m.last.View.Lacking(m.last.Self) {
		if m.last.View[node] == Unreported {
			continue
		}
		lackingFor[node] = m.lackingFor[node] + 1
		if lackingFor[node] >= moveAfter-1 { // a peer's report can be one observation late
			m.trustedFrom[node] = m.observations + trustAfter
		}
	}
	m.lackingFor = lackingFor
}

// IsLinked reports whether this node was linked to a peer at the last observation.
func (m *Monitor) IsLinked(peer uint64) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	_, isLinked := m.last.View[peer]
	return isLinked
}

// HasLostLink reports whether the last observation, if there was one, found no link to a peer.
func (m *Monitor) HasLostLink(peer uint64) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.observations > 0 && !m.last.reaches(peer)
}

// LacksLinks reports whether a node has fewer links than another one, or recently had. Such a node would give a
// leadership away again.
func (m *Monitor) LacksLinks(node uint64) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	_, isLinked := m.last.View[node]
	isUnreachable := m.observations > 0 && node != m.last.Self && !isLinked
	return isUnreachable || m.lackingFor[node] > 0 || m.observations < m.trustedFrom[node]
}

// Successor returns the candidate to which this node should now transfer a group that it leads in a term, or 0. Call
// it after each observation.
//
// A successor has more links than this node, so transfers cannot form a cycle. But the group can return for another
// reason, such as the successor's slow disk. Each attempt therefore doubles the wait for the next one.
func (m *Monitor) Successor(group, term uint64, candidates []uint64) uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.lackingFor[m.last.Self] == 0 {
		return 0
	}
	if m.moves == nil {
		m.moves = make(map[uint64]move)
	}
	progress := m.moves[group]
	if progress.term != term {
		progress.term, progress.since = term, m.observations
		m.moves[group] = progress
	}
	best := m.last.View.bestLinked(candidates)
	if len(best) == 0 || m.observations-progress.since+1 < moveAfter<<min(progress.attempts, maxMoveDoublings) {
		return 0
	}
	m.moves[group] = move{term: term, since: m.observations, attempts: progress.attempts + 1}
	return best[(group+uint64(progress.attempts))%uint64(len(best))]
}

// bestLinked returns the candidates with the most links, if those are more than the owner of the view has.
func (v View) bestLinked(candidates []uint64) (best []uint64) {
	most := len(v) + 1
	for _, node := range candidates {
		if v[node] > most {
			most, best = v[node], nil
		}
		if v[node] == most {
			best = append(best, node)
		}
	}
	return best
}
