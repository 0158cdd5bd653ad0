package sim

import (
	"time"

	"lockd/consensus"
)

// electionFault is a partition that follows the leadership of a group: each new leader is cut off
// in turn, and the one before it returns. Faults at random times almost never hit the millisecond
// between an election and the leader's first commit, let alone in several terms in a row. Yet that
// is how logs come to diverge.
type electionFault struct {
	group    consensus.GroupID
	cutLinks []*networkLink
}

// disturbElections starts an electionFault in a random group, unless one is active.
func (s *Sim) disturbElections() {
	n := s.randomNode()
	groups := n.groupIDs()
	if s.faults.elections != nil || len(groups) == 0 {
		return
	}
	f := &electionFault{group: groups[s.rng.IntN(len(groups))]}
	s.faults.elections = f
	if leader := s.leaderOf(f.group); leader != nil {
		f.movePartition(leader)
	}
	s.scheduleFault(s.randomDuration(3*time.Second, 12*time.Second), func() {
		f.reconnect()
		s.faults.elections = nil
	})
}

// noteElected is called when a replica on n has won an election, before the messages and writes of
// that turn leave.
func (s *Sim) noteElected(n *simulatedNode, group consensus.GroupID) {
	f := s.faults.elections
	if f == nil || f.group != group || s.healedAt > 0 {
		return
	}
	s.eventCounts["faults at new leaders"]++
	n.traceEvent("hit leader", uint64(group), 0, nil)
	if n.disk.slowSyncTime == 0 && s.randomChance(0.7) { // its followers write before it does
		n.disk.slowSyncTime = s.randomDuration(10*time.Millisecond, 100*time.Millisecond)
		s.scheduleFault(100*time.Millisecond, func() { n.disk.slowSyncTime = 0 })
	}
	if s.randomChance(0.2) { // before, during or after its first write
		s.scheduleFault(s.randomDuration(0, 100*time.Millisecond), func() { s.crashRepeatedly(n, 0) })
	}
	if s.randomChance(0.5) {
		f.movePartition(n)
		return
	}
	s.scheduleFault(s.randomDuration(0, 200*time.Millisecond), func() {
		if s.faults.elections == f {
			f.movePartition(n)
		}
	})
}

// movePartition cuts off n in place of the previous node. It leaves the cuts of other faults alone.
func (f *electionFault) movePartition(n *simulatedNode) {
	f.reconnect()
	network := &n.sim.network
	for _, other := range n.sim.nodes {
		for _, link := range []*networkLink{network.linkBetween(n, other), network.linkBetween(other, n)} {
			if other != n && !link.isCut {
				link.isCut = true
				f.cutLinks = append(f.cutLinks, link)
			}
		}
	}
}

func (f *electionFault) reconnect() {
	for _, link := range f.cutLinks {
		link.isCut = false
	}
	f.cutLinks = nil
}
