package sim

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// This file lets machines come and go without an operator: zones fail, nodes flap or stay away, and a script replaces
// one machine after the other. Emptied disks are in emptied_disks.go, and the checks in reference_machines.go.

// machineSettings are the same for all machines of a run.
type machineSettings struct {
	// zones has a letter for the zone of each new machine in turn, or '-' for none. It may be empty.
	zones string
	// namesZonesLate keeps the founders from telling their zones until nameZone is called.
	namesZonesLate bool
	removeAfter    time.Duration
	// cancelChance is how likely an operator cancels a removal that the cluster has queued.
	cancelChance float64
}

// drawMachineSettings returns the settings of a random run.
func (s *Sim) drawMachineSettings() *machineSettings {
	layouts := []string{"", "", "", "", "abc", "abc", "aaabc", "aabc", "ab", "abc-", "ab-"}
	return &machineSettings{
		zones: layouts[s.rng.IntN(len(layouts))], namesZonesLate: s.randomChance(0.3), cancelChance: 0.3,
		removeAfter: []time.Duration{0, 6 * time.Second, 12 * time.Second}[s.rng.IntN(3)],
	}
}

// zoneOf returns the zone of the machine with an index.
func (m *machineSettings) zoneOf(index int) string {
	if m.zones == "" || m.zones[index%len(m.zones)] == '-' {
		return ""
	}
	return string(m.zones[index%len(m.zones)])
}

// machineFaults are among the randomFaults. Most last long enough for the cluster to act on them.
var machineFaults = []randomFault{
	{"emptied disk", func(s *Sim) { s.destroyDisk(s.randomNode()) }},
	{"forgotten mounts", (*Sim).forgetSomeMounts},
	{"twin of a node", func(s *Sim) {
		if n := s.randomNode(); s.isMember(n) {
			s.startTwin(n)
		}
	}},
	{"loss of a zone", func(s *Sim) {
		s.endFaultLater(25*time.Second, s.takeAway(s.randomZone(), s.randomChance(0.5)))
	}},
	{"long absence of a node", (*Sim).takeNodeAwayForLong},
	{"flapping zone", func(s *Sim) { s.flap(s.randomZone(), 2+s.rng.IntN(4)) }},
	{"rolling replacement", func(s *Sim) {
		if s.allNodesJoined() && len(s.nodes) < maxNodeCount {
			s.replaceMachines(slices.Clone(s.nodes), s.stopIfSpare)
		}
	}},
}

// startMachineFaults lets the founders of a random run name their zones, and makes machineFaults frequent in some runs.
// It returns by how much to postpone the other faults: under those, a leader seldom lasts until a removal is due.
func (s *Sim) startMachineFaults() (delay time.Duration) {
	for _, n := range s.nodes {
		if n.zone != n.namedZone {
			s.scheduleFault(s.randomDuration(3*time.Second, s.cfg.FaultDuration), n.nameZone)
		}
	}
	if s.machines.removeAfter != 0 && s.randomChance(0.5) {
		s.scheduleFault(s.randomDuration(time.Second, 3*time.Second), s.takeNodeAwayForLong)
		if s.randomChance(0.5) {
			delay = 12 * time.Second
		}
	}
	if s.randomChance(0.3) {
		s.scheduleFault(s.randomDuration(2*time.Second, 5*time.Second), s.churnMachines)
	}
	return delay
}

func (s *Sim) churnMachines() {
	s.beginFault(machineFaults[s.rng.IntN(len(machineFaults))])
	s.scheduleFault(s.randomDuration(2*time.Second, 12*time.Second), s.churnMachines)
}

// nameZone restarts the node with its zone among its settings.
func (n *simulatedNode) nameZone() {
	n.sim.eventCounts["zones named later"]++
	n.namedZone = n.zone
	if n.bootID != 0 {
		n.crashProcess("restarted with a zone")
		n.startProcess()
	}
}

// randomZone returns the machines of a zone, or one machine that has no zone.
func (s *Sim) randomZone() []*simulatedNode {
	n := s.randomNode()
	if n.zone == "" {
		return []*simulatedNode{n}
	}
	return s.machinesIn(n.zone)
}

func (s *Sim) machinesIn(zone string) []*simulatedNode {
	return slices.DeleteFunc(slices.Clone(s.nodes), func(n *simulatedNode) bool { return n.zone != zone })
}

// takeAway cuts some machines off from all others, or else kills their processes. It returns the end of that fault.
func (s *Sim) takeAway(away []*simulatedNode, byPartition bool) (bringBack func()) {
	var cut []*networkLink
	for _, n := range away {
		if !byPartition {
			n.crashProcess("killed")
			continue
		}
		for _, o := range s.nodes {
			if !slices.Contains(away, o) {
				cut = append(cut, s.network.linkBetween(n, o), s.network.linkBetween(o, n))
			}
		}
	}
	for _, link := range cut {
		link.isCut = true
	}
	return func() {
		for _, link := range cut {
			link.isCut = false
		}
		for _, n := range away {
			n.startProcess()
		}
	}
}

// takeNodeAwayForLong takes a node away for about as long as the cluster needs to replace and remove it. Most often
// another machine starts in its place, as in an autoscaling group.
func (s *Sim) takeNodeAwayForLong() {
	n := s.randomNode()
	if len(s.nodes) < maxNodeCount && s.randomChance(0.7) {
		s.startMachineBeside(n)
	}
	bringBack := s.takeAway([]*simulatedNode{n}, s.randomChance(0.5))
	s.scheduleFault(s.randomDuration(8*time.Second, 40*time.Second), bringBack)
}

// flap takes some machines away several times, for shorter or longer than the cluster needs to count them as down.
func (s *Sim) flap(machines []*simulatedNode, times int) {
	if times == 0 {
		return
	}
	bringBack := s.takeAway(machines, s.randomChance(0.5))
	s.endFaultLater(8*time.Second, func() {
		bringBack()
		s.eventCounts["returns of flapping machines"]++
		s.endFaultLater(7*time.Second, func() { s.flap(machines, times-1) })
	})
}

// replaceMachines is a script that knows only /readyz. For each old machine it starts a new one in the same zone, waits
// until that has joined, and calls stop. It gives up if stop returns false.
func (s *Sim) replaceMachines(old []*simulatedNode, stop func(*simulatedNode) bool) {
	if len(old) == 0 {
		return
	}
	n := s.startMachineBeside(old[0])
	var poll func()
	poll = func() {
		if !n.hasFinishedJoining() {
			s.scheduleFault(20*time.Millisecond, poll)
			return
		}
		if stop(old[0]) {
			s.eventCounts["machines replaced by a script"]++
			s.replaceMachines(old[1:], stop)
		}
	}
	poll()
}

// startMachineBeside starts a new machine in the zone of another.
func (s *Sim) startMachineBeside(other *simulatedNode) *simulatedNode {
	n := s.newJoiningNode()
	n.zone, n.namedZone = other.zone, other.zone
	n.startProcess()
	return n
}

// hasFinishedJoining reports whether the node knows that it has got its replicas and votes.
func (n *simulatedNode) hasFinishedJoining() bool {
	if !n.isServing() || n.load.isPaused {
		return false
	}
	t := n.clusterCore.Topology()
	return t != nil && !t.IsJoining(n.id)
}

// stopIfSpare switches a machine off for good, unless a group needs it or a voter is off already. An operator removes
// it later, if the cluster has not.
func (s *Sim) stopIfSpare(n *simulatedNode) bool {
	if n.isOutOfService || !s.canLoseMachine(n) || s.hasVoterOutOfService() {
		return false
	}
	s.switchOffForGood(n)
	s.scheduleAfter(15*time.Second, func() { s.removeMember(n.id) })
	return true
}

func (s *Sim) hasVoterOutOfService() bool {
	return slices.ContainsFunc(allGroups(s.reference.topology), func(g *shardpb.Group) bool {
		return slices.ContainsFunc(s.reference.votersOf(g), func(voter uint64) bool { return s.machineOf(voter) == nil })
	})
}

func allGroups(t *routing.Topology) []*shardpb.Group {
	return append([]*shardpb.Group{t.SystemGroup}, t.DataGroups...)
}

// reactToOwnRemoval is the operator who sees that the cluster has queued a removal. It may cancel that
// immediately, and later removes the node after all if that is dead.
func (s *Sim) reactToOwnRemoval(c *shardpb.Change) {
	if !s.randomChance(s.machines.cancelChance) {
		return
	}
	s.scheduleFault(0, func() {
		s.cancelChangeAt(cmp.Or(s.leaderOf(routing.SystemGroup), s.randomNode()), fmt.Sprint("c", c.Id))
		s.scheduleAfter(12*time.Second, func() { s.removeIfDead(c.Node) })
	})
}
