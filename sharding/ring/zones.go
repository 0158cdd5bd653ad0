package ring

import "cmp"

// zoneMap has the zone of each node that has one.
type zoneMap map[uint64]string

func zonesOf(hosts []Host) zoneMap {
	zones := make(zoneMap)
	for _, h := range hosts {
		if h.Zone != "" {
			zones[h.Node] = h.Zone
		}
	}
	return zones
}

// neighbours counts the other nodes of a group that are in a node's zone.
func (z zoneMap) neighbours(node uint64, group []uint64) (n int) {
	zone, hasZone := z[node]
	if !hasZone {
		return 0
	}
	for _, other := range group {
		if other != node && z[other] == zone {
			n++
		}
	}
	return n
}

// compare orders two nodes by their neighbours in a group.
func (z zoneMap) compare(a, b uint64, group []uint64) int {
	return cmp.Compare(z.neighbours(a, group), z.neighbours(b, group))
}

// crowding counts the pairs of a group's nodes that share a zone. It is least if the nodes are spread evenly.
func (z zoneMap) crowding(group []uint64) (pairs int) {
	for i, node := range group {
		pairs += z.neighbours(node, group[:i])
	}
	return pairs
}

// gainOfMove returns by how much the crowding of a group falls if the node to takes the place of the node from.
func (z zoneMap) gainOfMove(group []uint64, from, to uint64) int {
	if z[from] == z[to] {
		return 0
	}
	return z.neighbours(from, group) - z.neighbours(to, group)
}

// SpreadsBetter reports whether wanted has a group whose replicas are as many as in present, and spread more evenly
// over the zones of hosts.
func SpreadsBetter(wanted, present Placement, hosts []Host) bool {
	zones := zonesOf(hosts)
	for g, on := range wanted {
		if len(on) == len(present[g]) && zones.crowding(on) < zones.crowding(present[g]) {
			return true
		}
	}
	return false
}
