package routing

import (
	"errors"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/consensus"
	"lockd/sharding/shardpb"
)

// Most queries that reach a replica are about its group's data, and go to the state machine. But the cluster also
// manages the group itself: it reads and changes the members, and transfers the leadership. This file passes such
// queries to raft. A new leader would give a dead client's lease its full TTL again, so the old one logs the remaining
// times before a transfer (R25).

// GroupView is this node's knowledge of a group: a GroupClient or a RemoteGroup.
type GroupView interface {
	Status() consensus.ReplicaStatus
	// OnStatusChange calls f once when Status changes next, unless cancel is called before.
	OnStatusChange(f func()) (cancel func())
}

// GroupClient is this node's replica of a group. *consensus.Group implements it.
type GroupClient interface {
	GroupView
	Propose(consensus.Proposal)
	Query(query any, done func(any, error))
	PostTask(func(now time.Duration))
	TransferLeader(to consensus.NodeID) error
	ChangeMember(c consensus.MemberChangeRequest)
	Progress() []consensus.PeerProgress
	AppliedIndex() uint64
}

var _ GroupClient = (*consensus.Group)(nil)

// QueryReplica sends a query to this node's replica of a group. Some queries are about the
// replica, and its state machine cannot answer them.
func QueryReplica(g GroupClient, query proto.Message, done func(any, error)) {
	switch q := query.(type) {
	case *shardpb.TransferLeaderQuery:
		st := g.Status()
		if !st.IsLeading {
			done(nil, &consensus.NotLeaderError{Leader: st.Leader, Term: st.Term})
			return
		}
		applied := &shardpb.SystemApplied{}
		if err := transferIfDisksWork(g, consensus.NodeID(q.Node)); err != nil {
			applied.Refused = err.Error()
		}
		done(applied, nil)
	case *shardpb.CheckpointQuery:
		if len(q.Ranges) > 0 { // before a move
			g.Query(q, done)
			return
		}
		g.Query(CheckpointQuery{}, done)
	case *shardpb.MembersQuery:
		// The status is that of the end of a turn. One turn after the leadership was
		// confirmed, it includes all entries that were applied then.
		g.Query(q, func(answer any, err error) {
			if err != nil {
				done(nil, err)
				return
			}
			known, _ := answer.(*shardpb.Members) // the state machine of the system group adds no count
			g.PostTask(func(time.Duration) {
				m := membersOfGroup(g)
				m.Namespaces = known.GetNamespaces()
				done(m, nil)
			})
		})
	case *shardpb.ChangeMember:
		g.ChangeMember(consensus.MemberChangeRequest{MemberChange: DecodeMemberChange(q), BasedOn: q.BasedOn, Done: func(err error) {
			done(&shardpb.SystemApplied{}, refusedChange(err))
		}})
	default:
		g.Query(q, done)
	}
}

func membersOfGroup(g GroupClient) *shardpb.Members {
	st := g.Status()
	m := &shardpb.Members{
		Leader: uint64(st.Leader), Voters: NodeNumbers(st.Voters), Learners: NodeNumbers(st.Learners), CaughtUp: []uint64{uint64(st.Leader)},
		Applied: g.AppliedIndex(), Changing: st.IsChangingMembers, ReplicaIds: st.ReplicaIDs,
	}
	paces := map[consensus.NodeID]consensus.Pace{st.Leader: consensus.PaceKeepsUp}
	for _, p := range g.Progress() {
		if p.HasCaughtUp {
			m.CaughtUp = append(m.CaughtUp, uint64(p.Node))
		}
		paces[p.Node] = p.Pace
	}
	for _, voter := range st.Voters {
		switch paces[voter] {
		case consensus.PaceBehind:
			m.Behind = append(m.Behind, uint64(voter))
		case consensus.PaceUnknown:
			m.IsPacePending = true
		}
	}
	return m
}

// refusedChange keeps the error of ChangeMember only if it names another leader. After
// other errors, the cluster controller looks at the members again and repeats the change
// if necessary. A change that came too late ends without an error, so that it is not sent
// again.
func refusedChange(err error) error {
	var notLeader *consensus.NotLeaderError
	switch {
	case errors.As(err, &notLeader):
		return err
	case err == nil, errors.Is(err, consensus.ErrMembersChanged):
		return nil
	}
	return errChangeRefused
}

// CheckpointQuery asks a leader to log what the next leader must know about the remaining
// times. Its answer comes when that is done, or after MaxCheckpointDelay.
type CheckpointQuery struct{}

// MaxCheckpointDelay bounds how long checkpoints delay a transfer or the stop of a node, at the default election
// timeout.
const MaxCheckpointDelay = 500 * time.Millisecond

// TransferLeadership asks another node to lead a group that this node leads. All planned
// transfers go through it: the leader first logs the remaining times (R25). If the other node
// cannot lead at once, nothing happens, and the error is consensus.ErrCannotTakeOver.
func TransferLeadership(g GroupClient, to consensus.NodeID) error {
	if !consensus.CanTakeOver(g.Progress(), to) {
		return consensus.ErrCannotTakeOver
	}
	c := &ReplicaCall{Respond: func(proto.Message, error) { _ = g.TransferLeader(to) }} // the node may have become unable meanwhile
	g.Query(CheckpointQuery{}, c.Applied)
	return nil
}

// maxWriteForTransfer is the longest that a write may take before a transfer. The transfer needs three more writes in
// a row, during which no lease is renewed, and a holder with a TTL of 10 s has little more than 6 s to spare.
const maxWriteForTransfer = 2 * time.Second

// transferIfDisksWork is TransferLeadership for a transfer that can wait. It begins with an empty entry, because an
// idle group does not notice that its disks hang. A leader renews leases without its disk, but a successor needs writes
// to be elected, and so does the renewal of a lease that has a checkpoint (R21). The caller retries if nothing happens.
func transferIfDisksWork(g GroupClient, to consensus.NodeID) error {
	if !consensus.CanTakeOver(g.Progress(), to) {
		return consensus.ErrCannotTakeOver
	}
	g.PostTask(func(proposedAt time.Duration) {
		g.Propose(consensus.Proposal{RequiredTerm: g.Status().Term, Done: func(_ any, err error) {
			g.PostTask(func(now time.Duration) {
				if err == nil && now-proposedAt <= maxWriteForTransfer {
					_ = TransferLeadership(g, to) // the node may have become unable meanwhile
				}
			})
		}})
	})
	return nil
}

// EncodeMemberChange returns the request for a change. basedOn is the index of the members
// from which the change was derived.
func EncodeMemberChange(c consensus.MemberChange, basedOn uint64) *shardpb.ChangeMember {
	return &shardpb.ChangeMember{BasedOn: basedOn, AddLearners: NodeNumbers(c.AddLearners), Promote: NodeNumbers(c.Promote), Remove: NodeNumbers(c.Remove)}
}

// DecodeMemberChange returns the change that a request asks for.
func DecodeMemberChange(q *shardpb.ChangeMember) consensus.MemberChange {
	return consensus.MemberChange{
		AddLearners: convertIDs[consensus.ReplicaID](q.AddLearners), Promote: NodeIDs(q.Promote), Remove: NodeIDs(q.Remove),
	}
}

// NodeNumbers converts the ids of nodes or replicas for a message.
func NodeNumbers[ID ~uint64](ids []ID) []uint64 { return convertIDs[uint64](ids) }

// NodeIDs is the opposite of NodeNumbers.
func NodeIDs(numbers []uint64) []consensus.NodeID { return convertIDs[consensus.NodeID](numbers) }

func convertIDs[To, From ~uint64](ids []From) (converted []To) {
	for _, id := range ids {
		converted = append(converted, To(id))
	}
	return converted
}

// SystemGroup is the id of the group of which every node has a replica.
const SystemGroup consensus.GroupID = 0
