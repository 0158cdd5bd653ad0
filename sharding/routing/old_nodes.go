package routing

import (
	"lockd/api"
	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/shardpb"
)

// How a node routes while its cluster has nodes of an earlier release.

// checkSlots refuses slots and pools while an older replica would ignore them, and so grant other locks than the
// newer ones (R32). The error has the status and the field with which an older node refuses them, so that clients
// need only one fallback.
func checkSlots(t *Topology, a *leasepb.Acquire) error {
	if t.ClusterFormat >= lease.SlotFormat {
		return nil
	}
	const reason = "works only when the cluster is at format 6: upgrade all nodes first"
	for _, l := range a.GetLocks() {
		switch {
		case len(l.Pool) > 0:
			return &api.InvalidError{Field: "pool", Reason: reason}
		case l.Slots:
			return &api.InvalidError{Field: "slots", Reason: reason}
		}
	}
	return nil
}

var errNoSupersede = &api.InvalidError{Field: "supersede", Reason: "works only when all nodes are upgraded"}

// checkSupersede refuses a superseding acquire while an older replica could take it for an ordinary one (R33).
func checkSupersede(t *Topology, cmd *leasepb.Command) error {
	if cmd.GetAcquire().GetSupersede() && t.ClusterFormat < lease.SupersedeFormat {
		return errNoSupersede
	}
	return nil
}

// anyFormat is the first format with acquires for any one of several locks.
const anyFormat = 7

var errNoAny = &api.InvalidError{Field: "any", Reason: "works only when all nodes are upgraded"}

// requireAnyFormat refuses an acquire for any lock while an older replica would grant all of them (R40). Otherwise it
// makes the command raise the format of its group, which may not have applied an entry of that format yet.
func requireAnyFormat(t *Topology, cmd *leasepb.Command) error {
	if !cmd.GetAcquire().GetAny() {
		return nil
	}
	if t.ClusterFormat < anyFormat {
		return errNoAny
	}
	cmd.Format = max(cmd.Format, anyFormat)
	return nil
}

// rankFormat is the first format with ranks.
const rankFormat = 7

var errNoRanks = &api.InvalidError{
	Field: "rank", Reason: "works only when the cluster is at format 7: upgrade all nodes first",
}

// requireRankFormat refuses an acquire with a rank, or the clearing of one, while an older replica would not know it
// (R41). Otherwise it makes such a command raise a group that is behind the cluster.
func requireRankFormat(t *Topology, cmd *leasepb.Command) error {
	if cmd.GetAcquire().GetRank() == 0 && cmd.GetClearRank() == nil {
		return nil
	}
	if t.ClusterFormat < rankFormat {
		return errNoRanks
	}
	cmd.Format = max(cmd.Format, rankFormat)
	return nil
}

// errNoWithdrawals has the status and the field with which an older node refuses a withdrawal, so that clients need
// only one fallback.
var errNoWithdrawals = &api.InvalidError{
	Field: "cancel", Reason: "works only when all nodes are upgraded; until then, close the request and release its grant",
}

// checkWithdrawal refuses a withdrawal while an older replica could take it for an acquire (R30).
func checkWithdrawal(t *Topology, cmd *leasepb.Command) error {
	if cmd.GetAcquire().GetWithdrawal() != nil && t.ClusterFormat < lease.WithdrawalFormat {
		return errNoWithdrawals
	}
	return nil
}

// newKeyForOldNodes returns a random key, because nodes of v0.2.0 remember only commands that have one.
func (c *Requests) newKeyForOldNodes() *leasepb.IdempotencyKey {
	var key lease.KeyHash
	MustReadRandom(c.RandomSource, key[:])
	return &leasepb.IdempotencyKey{Hash: key[:], BodyHash: key[:]}
}

// Values of shardpb.ChangeMember.Kind, with which v0.2.0 asks for the change of one node.
const (
	addLearnerKind = iota + 1
	promoteKind
	removeKind
)

func withOldMemberChange(c consensus.MemberChange, q *shardpb.ChangeMember) consensus.MemberChange {
	node := consensus.NodeID(q.Node)
	switch q.Kind {
	case addLearnerKind:
		c.AddLearners = append(c.AddLearners, consensus.ReplicaID(node))
	case promoteKind:
		c.Promote = append(c.Promote, node)
	case removeKind:
		c.Remove = append(c.Remove, node)
	}
	return c
}
