package ring

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"

	"github.com/cespare/xxhash/v2"
)

// Placement contains the nodes that have a replica of each group, by the group's number.
type Placement map[uint64][]uint64

// Host is a node that can have replicas.
type Host struct {
	Node   uint64
	Weight uint32 // a node with twice the weight gets twice as many replicas
	State  HostState
}

// HostState tells what a placement may do with a node.
type HostState int

const (
	// HostUp: the node gets replicas.
	HostUp HostState = iota
	// HostDown: the node keeps its replicas for now, and gets no others.
	HostDown
	// HostDraining: the node's replicas go to nodes that are up, as far as there are any, and it
	// gets others only if there are none.
	HostDraining
	// HostReplaceable: as HostDraining, but the node gets no others.
	HostReplaceable
	// HostLeaving: the node is being removed. It is a learner of the system group until it has
	// learned that, and has no other replicas.
	HostLeaving
)

// Place distributes the replicas of groups over hosts. Each group gets the wanted number
// of replicas, or fewer if there are too few hosts. A replica on a host that is up moves only to
// make the numbers of replicas even, and only if all other replicas of its group are on hosts
// that are up. The result depends only on the arguments.
func Place(present Placement, hosts []Host, replicas int) Placement {
	p := &placer{hosts: hosts, wanted: make(Placement), load: make(map[uint64]int)}
	p.groups, p.states = slices.Sorted(maps.Keys(present)), make(map[uint64]HostState)
	for _, h := range hosts {
		p.states[h.Node] = h.State
	}
	for _, state := range []HostState{HostUp, HostDown} {
		p.keepReplicas(present, state, replicas)
	}
	p.fillGroups(HostUp, replicas)
	p.keepReplicas(present, HostDraining, replicas)
	p.keepReplicas(present, HostReplaceable, replicas)
	p.fillGroups(HostDraining, replicas)
	p.listMovableReplicas()
	for p.rebalanceOneReplica() {
	}
	for _, g := range p.groups {
		slices.Sort(p.wanted[g])
	}
	return p.wanted
}

// placer is the work of Place.
type placer struct {
	hosts  []Host
	groups []uint64
	wanted Placement
	load   map[uint64]int // replicas of each node
	states map[uint64]HostState
	// movable has, for each node, the healthy groups that have a replica there.
	movable map[uint64][]uint64
}

func (p *placer) addReplica(group, node uint64) {
	p.wanted[group] = append(p.wanted[group], node)
	p.load[node]++
}

// keepReplicas leaves replicas on the hosts in a state, up to the wanted number.
func (p *placer) keepReplicas(present Placement, state HostState, replicas int) {
	for _, g := range p.groups {
		for _, n := range present[g] {
			if len(p.wanted[g]) < replicas && p.hasState(n, state) {
				p.addReplica(g, n)
			}
		}
	}
}

// fillGroups adds replicas on the hosts in a state, up to the wanted number.
func (p *placer) fillGroups(state HostState, replicas int) {
	for _, g := range p.groups {
		for len(p.wanted[g]) < replicas {
			n := p.leastLoadedHost(g, state)
			if n == 0 {
				break
			}
			p.addReplica(g, n)
		}
	}
}

func (p *placer) hasState(node uint64, state HostState) bool {
	actual, isHost := p.states[node]
	return isHost && actual == state
}

func (p *placer) listMovableReplicas() {
	p.movable = make(map[uint64][]uint64)
	for _, g := range p.groups {
		if p.isHealthy(g) {
			for _, n := range p.wanted[g] {
				p.movable[n] = append(p.movable[n], g)
			}
		}
	}
}

// rebalanceOneReplica moves one replica from a node with many replicas to one with few. It
// returns false if no such move makes the numbers more even.
func (p *placer) rebalanceOneReplica() bool {
	byLoad := slices.DeleteFunc(slices.Clone(p.hosts), func(h Host) bool { return h.State != HostUp })
	slices.SortFunc(byLoad, func(a, b Host) int { return cmp.Or(p.compareLoads(a, 0, b, 0), cmp.Compare(a.Node, b.Node)) })
	for _, to := range byLoad {
		for i := len(byLoad) - 1; i >= 0 && p.compareLoads(byLoad[i], 0, to, 1) > 0; i-- {
			from := byLoad[i]
			// Of several groups, rendezvous hashing selects the one for the receiving node.
			best, bestScore := -1, uint64(0)
			for at, g := range p.movable[from.Node] {
				score := rendezvousScore(g, to.Node)
				if (best < 0 || score > bestScore) && !slices.Contains(p.wanted[g], to.Node) {
					best, bestScore = at, score
				}
			}
			if best < 0 {
				continue
			}
			g := p.movable[from.Node][best]
			p.movable[from.Node] = slices.Delete(p.movable[from.Node], best, best+1)
			p.movable[to.Node] = append(p.movable[to.Node], g)
			p.wanted[g][slices.Index(p.wanted[g], from.Node)] = to.Node
			p.load[from.Node]--
			p.load[to.Node]++
			return true
		}
	}
	return false
}

// isHealthy tells whether all replicas of a group are on hosts that are up.
func (p *placer) isHealthy(group uint64) bool {
	return !slices.ContainsFunc(p.wanted[group], func(n uint64) bool { return !p.hasState(n, HostUp) })
}

// compareLoads compares two hosts by their replicas per weight, as if they had some more.
func (p *placer) compareLoads(a Host, moreA int, b Host, moreB int) int {
	return cmp.Compare((p.load[a.Node]+moreA)*int(b.Weight), (p.load[b.Node]+moreB)*int(a.Weight))
}

// leastLoadedHost returns the host in a state for another replica of a group, or 0 if there is
// none. If several have the fewest replicas, rendezvous hashing selects one.
func (p *placer) leastLoadedHost(group uint64, state HostState) uint64 {
	var able []Host
	for _, h := range p.hosts {
		if h.State == state && !slices.Contains(p.wanted[group], h.Node) {
			able = append(able, h)
		}
	}
	if len(able) == 0 {
		return 0
	}
	return slices.MinFunc(able, func(a, b Host) int {
		return cmp.Or(p.compareLoads(a, 1, b, 1), cmp.Compare(rendezvousScore(group, b.Node), rendezvousScore(group, a.Node)))
	}).Node
}

// rendezvousScore returns the score of a node for a group: an arbitrary number, but the
// same on every node (Thaler and Ravishankar, rendezvous hashing, 1998).
func rendezvousScore(group, node uint64) uint64 {
	var b [16]byte
	binary.BigEndian.PutUint64(b[:8], group)
	binary.BigEndian.PutUint64(b[8:], node)
	return xxhash.Sum64(b[:])
}

// maxVoters is the maximum number of voters of a group. With more, each entry would wait for
// more nodes, and no cluster loses three of them at once.
const maxVoters = 5

// VoterCount returns the number of voters of a group with n replicas. It is odd: one voter more
// would tolerate no further failure, and be one more that can fail. The other replicas are learners.
func VoterCount(n int) int { return max(1, min(n-1+n%2, maxVoters)) }

// DescribeTolerance says how many nodes may fail in a cluster with some nodes for the replicas of a group.
func DescribeTolerance(nodes, replicas int) string {
	switch tolerated := VoterCount(min(nodes, replicas)) / 2; tolerated {
	case 0:
		return "the cluster tolerates no failure of a node"
	case 1:
		return "the cluster tolerates the failure of one node"
	default:
		return fmt.Sprintf("the cluster tolerates the failure of %d nodes", tolerated)
	}
}

// ChooseVoters returns the nodes that should vote in a group with replicas on some hosts. It
// prefers voters, and then learners that are up; a learner that is down gets no vote.
func ChooseVoters(voters []uint64, replicas []Host) []uint64 {
	const never = 4
	rank := func(h Host) int {
		switch votes := slices.Contains(voters, h.Node); {
		case h.State == HostLeaving:
			return never
		case votes && h.State <= HostDown:
			return 0
		case h.State == HostUp:
			return 1
		case votes:
			return 2
		case h.State == HostDraining:
			return 3
		}
		return never
	}
	able := slices.DeleteFunc(slices.Clone(replicas), func(h Host) bool { return rank(h) == never })
	slices.SortStableFunc(able, func(a, b Host) int { return cmp.Compare(rank(a), rank(b)) })
	// Fewer voters are better if too many of the others are down: three that are up tolerate a
	// failure, and three of five do not.
	up := slices.DeleteFunc(slices.Clone(able), func(h Host) bool { return h.State == HostReplaceable })
	if tolerated := len(up) - VoterCount(len(able))/2 - 1; VoterCount(len(up))/2 > max(0, tolerated) {
		able = up
	}
	var chosen []uint64
	for _, h := range able[:min(len(able), VoterCount(len(able)))] {
		chosen = append(chosen, h.Node)
	}
	slices.Sort(chosen)
	return chosen
}
