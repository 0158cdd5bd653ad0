package sim

import "time"

// This file records which machines could really talk to each other. The checks compare the cluster's decisions with
// that, and not with what the cluster believed.

const reachabilityInterval = 100 * time.Millisecond

// reachability is the past of the round trip between two machines.
type reachability struct {
	lastPossibleAt time.Duration // both processes ran, and no direction was cut
	flawlessSince  time.Duration // nothing has delayed or lost a message since; 0: something does now
}

// watchReachability samples all pairs of machines until the run ends.
func (s *Sim) watchReachability() {
	s.sampleReachability()
	s.scheduleAfter(reachabilityInterval, s.watchReachability)
}

func (s *Sim) sampleReachability() {
	for _, a := range s.nodes {
		for _, b := range s.nodes {
			r, out, back := s.reachabilityOf(a, b), s.network.linkBetween(a, b), s.network.linkBetween(b, a)
			if a.isRunning() && b.isRunning() && !out.isCut && !back.isCut {
				r.lastPossibleAt = s.now
			}
			if !a.isHealthy() || !b.isHealthy() || *out != (networkLink{}) || *back != (networkLink{}) {
				r.flawlessSince = 0
			} else if r.flawlessSince == 0 {
				r.flawlessSince = s.now
			}
		}
	}
}

func (s *Sim) reachabilityOf(a, b *simulatedNode) *reachability {
	return recordOf(s.reference.reachabilities, [2]*simulatedNode{a, b})
}

func (n *simulatedNode) isRunning() bool { return n.isServing() && !n.load.isPaused }

func (n *simulatedNode) isHealthy() bool {
	isDiskSlow := n.disk.isHung || n.disk.slowSyncTime > 0 || n.disk.writer.isWriteSlow
	return n.isRunning() && !n.load.isStarved && !n.load.isBusy && !isDiskSlow && n.disk.copiedCommit == 0
}

// hasFlawlessLink reports whether nothing has hindered this process and that of a member for some time.
func (n *simulatedNode) hasFlawlessLink(member uint64, during time.Duration) bool {
	s, o := n.sim, n.sim.machineOf(member)
	if o == nil {
		return false
	}
	since := s.reachabilityOf(n, o).flawlessSince
	return since != 0 && s.now-max(since, n.clock.startedAt, o.clock.startedAt) >= during
}

// hasReached reports whether this machine could talk to a member, which may be itself, at any recent time.
func (n *simulatedNode) hasReached(member uint64, within time.Duration) bool {
	for pair, r := range n.sim.reference.reachabilities {
		if pair[0] == n && uint64(pair[1].id) == member && n.sim.now-r.lastPossibleAt < within {
			return true
		}
	}
	return false
}
