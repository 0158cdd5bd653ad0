package links

import "slices"

// View has the peers to which a node is linked, and the number of links that each of them has reported. Two nodes are
// linked if each has a working connection to the other: raft messages and their responses use different ones.
type View map[uint64]int

// Unreported is the number of links of a peer that has not reported any yet.
const Unreported = -1

// Lacking returns the nodes that have reported fewer links than another one, in order. self is the owner of the view.
// A peer without a report is among them.
//
// It compares nodes with each other, and not with the size of the cluster. A dead node costs all others one link, and
// so changes nothing.
func (v View) Lacking(self uint64) (nodes []uint64) {
	most := len(v)
	for _, count := range v {
		most = max(most, count)
	}
	if len(v) < most {
		nodes = append(nodes, self)
	}
	for peer, count := range v {
		if count < most {
			nodes = append(nodes, peer)
		}
	}
	slices.Sort(nodes)
	return nodes
}
