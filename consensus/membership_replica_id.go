package consensus

// ReplicaID is the raft id of a replica: its node in the low 32 bits, and a number in the high
// ones. The first replicas of a group have the number 0.
//
// A replica whose data were deleted never runs again (R21). If its node returns to the group, the
// new replica has a greater number. So raft does not take it for the one that has voted and
// acknowledged entries, and late messages from or to the earlier replica are those of a stranger.
type ReplicaID uint64

// NewReplicaID returns the id of the replica with a number on a node.
func NewReplicaID(node NodeID, number uint32) ReplicaID {
	return ReplicaID(number)<<32 | ReplicaID(node)
}

// NodeOf returns the node of a replica. raft and messages have the id as a plain number.
func NodeOf[ID ReplicaID | uint64](id ID) NodeID { return NodeID(uint32(id)) }

// ReplicaOn returns the one of ids that is on a node. If there is none, the result has the number 0.
func ReplicaOn(node NodeID, ids []uint64) ReplicaID {
	for _, id := range ids {
		if NodeOf(id) == node {
			return ReplicaID(id)
		}
	}
	return ReplicaID(node)
}
