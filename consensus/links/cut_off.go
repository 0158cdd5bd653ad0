package links

import "slices"

// Group says where a raft group runs.
type Group struct {
	ID     uint64
	Voters []uint64
	// IsOnAllNodes is set if other nodes than Voters need the group to be ready.
	IsOnAllNodes bool
}

func isMajority(nodes []uint64, counts func(node uint64) bool) bool {
	n := 0
	for _, node := range nodes {
		if counts(node) {
			n++
		}
	}
	return n > len(nodes)/2
}

func (o *Observation) reaches(node uint64) bool {
	_, isLinked := o.View[node]
	return isLinked || node == o.Self
}

// isCutOff reports whether this node has no link to most of the peers that it needs. That is harmless if the others
// include the majority of every group, as when two of four nodes have failed together with their zone.
func (o *Observation) isCutOff() bool {
	isMissing := func(node uint64) bool { return !o.reaches(node) }
	lacksMajority := func(g Group) bool { return isMajority(g.Voters, isMissing) }
	return isMajority(o.NeededPeers, isMissing) && (len(o.Groups) == 0 || slices.ContainsFunc(o.Groups, lacksMajority))
}

// mayWorkElsewhere reports whether the majority of a group may be running beyond a partition.
func (o *Observation) mayWorkElsewhere(g Group) bool {
	return isMajority(g.Voters, func(node uint64) bool {
		return !o.reaches(node) && !slices.Contains(o.StoppedPeers, node)
	})
}

// reachesReadyNode reports whether all groups of some node have their majority on this side of a partition.
func (o *Observation) reachesReadyNode() bool {
	isReady := func(node uint64) bool {
		return o.reaches(node) && !slices.ContainsFunc(o.Groups, func(g Group) bool {
			isHosted := g.IsOnAllNodes || slices.Contains(g.Voters, node)
			return isHosted && !isMajority(g.Voters, o.reaches)
		})
	}
	return isReady(o.Self) || slices.ContainsFunc(o.NeededPeers, isReady)
}

func (m *Monitor) findSeparatedGroups() {
	separatedFor, isSeparated := make(map[uint64]int), false
	for _, g := range m.last.Groups {
		if m.last.mayWorkElsewhere(g) {
			separatedFor[g.ID] = m.separatedFor[g.ID] + 1
			isSeparated = isSeparated || separatedFor[g.ID] >= cutOffAfter
		}
	}
	m.separatedFor, m.canReconnect = separatedFor, isSeparated && m.last.reachesReadyNode()
}

// IsCutOffFrom reports whether this node has no link to most of the peers that it needs, or to a group's majority that
// other nodes may still reach.
func (m *Monitor) IsCutOffFrom(group uint64) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.cutOffFor >= cutOffAfter || m.separatedFor[group] >= cutOffAfter
}

// sendsClientsAway reports whether a client whose request has failed should try a new connection.
//
// A node that is cut off from only one group cannot tell a partition from the failure of those machines. If they have
// failed, and no node is ready, a Kubernetes Service accepts no new connection. A client would then lose its locks in
// the other groups too, so it must keep the connection that it has.
func (m *Monitor) sendsClientsAway() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.cutOffFor >= cutOffAfter || m.canReconnect
}
