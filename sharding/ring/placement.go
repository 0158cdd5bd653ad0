package ring

import (
	"cmp"
	"encoding/binary"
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
	// Zone names the hosts that can fail together. A host without one shares its zone with no other.
	Zone string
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
// of replicas, or fewer if there are too few hosts. They spread over the zones first, and then by
// load. A replica on a host that is up moves only for these two reasons, and only if all other
// replicas of its group are on hosts that are up. The result depends only on the arguments.
func Place(present Placement, hosts []Host, replicas int) Placement {
	p := &placer{hosts: hosts, wanted: make(Placement), load: make(map[uint64]int), zones: zonesOf(hosts)}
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
	p.spreadOverZones()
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
	zones  zoneMap
	// movable has, for each node, the healthy groups that have a replica there.
	movable map[uint64][]uint64
}

func (p *placer) addReplica(group, node uint64) {
	p.wanted[group] = append(p.wanted[group], node)
	p.load[node]++
}

// keepReplicas leaves replicas on the hosts in a state, up to the wanted number. Of too many, it keeps those in the
// emptiest zones, and then the first.
func (p *placer) keepReplicas(present Placement, state HostState, replicas int) {
	for _, g := range p.groups {
		able := slices.DeleteFunc(slices.Clone(present[g]), func(n uint64) bool { return !p.hasState(n, state) })
		for len(p.wanted[g]) < replicas && len(able) > 0 {
			kept := slices.MinFunc(able, func(a, b uint64) int { return p.zones.compare(a, b, p.wanted[g]) })
			p.addReplica(g, kept)
			able = slices.DeleteFunc(able, func(n uint64) bool { return n == kept })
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
				if (best < 0 || score > bestScore) && p.mayMove(g, from.Node, to.Node) {
					best, bestScore = at, score
				}
			}
			if best < 0 {
				continue
			}
			g := p.movable[from.Node][best]
			p.movable[from.Node] = slices.Delete(p.movable[from.Node], best, best+1)
			p.movable[to.Node] = append(p.movable[to.Node], g)
			p.moveReplica(g, from.Node, to.Node)
			return true
		}
	}
	return false
}

// mayMove reports whether a node can take a group's replica without crowding its zone.
func (p *placer) mayMove(group, from, to uint64) bool {
	return !slices.Contains(p.wanted[group], to) && p.zones.gainOfMove(p.wanted[group], from, to) >= 0
}

func (p *placer) moveReplica(group, from, to uint64) {
	p.wanted[group][slices.Index(p.wanted[group], from)] = to
	p.load[from]--
	p.load[to]++
}

// spreadOverZones moves replicas of healthy groups from crowded zones to emptier ones.
func (p *placer) spreadOverZones() {
	for _, g := range p.groups {
		on := p.wanted[g]
		for p.zones.crowding(on) > 0 && p.isHealthy(g) {
			to := p.leastLoadedHost(g, HostUp)
			from := slices.MaxFunc(on, func(a, b uint64) int {
				return cmp.Or(p.zones.compare(a, b, on), cmp.Compare(p.load[a], p.load[b]))
			})
			if to == 0 || p.zones.gainOfMove(on, from, to) <= 0 {
				break
			}
			p.moveReplica(g, from, to)
		}
	}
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
// none. It is in the zone with the fewest replicas of the group. If several hosts there have the
// fewest replicas, rendezvous hashing selects one.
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
		return cmp.Or(
			p.zones.compare(a.Node, b.Node, p.wanted[group]),
			p.compareLoads(a, 1, b, 1),
			cmp.Compare(rendezvousScore(group, b.Node), rendezvousScore(group, a.Node)),
		)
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
