package consensus

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/raft/v3"
	"go.etcd.io/etcd/raft/v3/raftpb"
	"go.etcd.io/etcd/raft/v3/tracker"
)

// maxPromotionLag is how many entries a learner may lack when it becomes a voter. Soon
// after, the group may need it to commit.
const maxPromotionLag = 1024

// MemberChange changes the members of a group in one step. Several changes take effect
// together, by joint consensus (raft thesis, section 4.3): until the group has left the joint
// configuration, an election and a commit need a quorum of the old voters and one of the new
// voters. A node is named at most once.
type MemberChange struct {
	AddLearners []ReplicaID // get the log and have no vote; a voter among them loses its vote
	Promote     []NodeID    // learners that become voters
	// Remove has voters and learners that leave the group. Their replicas run until
	// Node.StopReplica.
	Remove []NodeID
}

func (c MemberChange) String() string {
	var parts []string
	for _, id := range c.AddLearners {
		parts = append(parts, fmt.Sprintf("add node %d as a learner", NodeOf(id)))
	}
	for _, n := range c.Promote {
		parts = append(parts, fmt.Sprintf("promote node %d", n))
	}
	for _, n := range c.Remove {
		parts = append(parts, fmt.Sprintf("remove node %d", n))
	}
	return strings.Join(parts, ", ")
}

// MemberChangeRequest is a MemberChange with its callback.
type MemberChangeRequest struct {
	MemberChange
	// BasedOn is an index that the leader had applied when the change was chosen. If the
	// members have changed since, the request is refused: a late one would undo later
	// changes. 0 is no condition.
	BasedOn uint64
	// Done is called exactly once, without an error when the new members alone count, and a
	// quorum of them knows that. *NotLeaderError, ErrOverloaded, ErrStopped and the errors below mean certainly not
	// done. After ErrOutcomeUnknown, read the members before another attempt. Done runs
	// on the group's goroutine, unless the request is refused before it gets there.
	Done func(error)
}

// Reasons to refuse a MemberChange. The change is certainly not done.
var (
	// ErrChangeUnderWay means that an earlier change has not ended yet.
	ErrChangeUnderWay = errors.New("another change of the group's members is under way: wait for its end, then try again")

	// ErrRemovesLeader means that the change would remove the leader that got the request
	// (R21).
	ErrRemovesLeader = errors.New("the node leads the group: transfer the leadership first, then ask the new leader")

	// ErrNotCaughtUp means that the learner to promote does not answer, or lacks too many
	// entries. The group might not be able to commit until it has caught up.
	ErrNotCaughtUp = errors.New("the learner has not caught up: see that its node runs and is reached, and try again when its progress is near the leader's last index")

	// ErrNoLearner means that the node to promote is not a member.
	ErrNoLearner = errors.New("the node is no member of the group: add it as a learner first")

	// ErrLosesQuorum means that too few of the voters after the change are up and have
	// nearly the whole log.
	ErrLosesQuorum = errors.New("too few of the voters after the change are up and have caught up: bring them back, or replace them in the same change")

	// ErrMembersChanged means that the members have changed since the index on which the
	// change is based.
	ErrMembersChanged = errors.New("the group's members have changed meanwhile: look at them before another change")

	// ErrOtherReplica means that another replica of the new learner's node is a member.
	ErrOtherReplica = errors.New("another replica of the node is a member of the group: remove that one first")

	// ErrUnknownChange means that the change names no node, node 0, or a node twice.
	ErrUnknownChange = errors.New("the membership change names no node, or a node twice")
)

// membershipState has the members of a group and the change that is under way.
type membershipState struct {
	voters    []NodeID // in a joint configuration, those of both halves
	learners  []NodeID
	raftIDs   []uint64 // of voters and learners; the three lists are replaced, never changed
	confState raftpb.ConfState

	queuedChanges []MemberChangeRequest

	// The leader carries out a change in steps (finishMemberChange).
	pendingChange MemberChange // the last change of this leadership
	pendingIndex  uint64       // index of the last entry that was appended for a change
	// isUnconfirmed is set while a quorum may not know that the last change is committed.
	isUnconfirmed bool
	changeDone    func(error) // Done of the applied change, nil if it was called
}

// queueMemberChanges queues changes until an entry of this leader's term is applied.
// Before that, the log may have an earlier leader's change that is not applied here yet.
func (r *Replica) queueMemberChanges(c []MemberChangeRequest) {
	for _, change := range c {
		if !appendWithin(&r.members.queuedChanges, maxQueuedChanges, change) {
			change.Done(ErrOverloaded)
		}
	}
}

// appendChanges appends the first change in the queue that is possible, and answers the
// others.
func (r *Replica) appendChanges(now time.Duration) {
	if len(r.members.queuedChanges) == 0 {
		return
	}
	if r.leadership.leadingTerm == 0 {
		r.refuseChanges(r.notLeaderError())
		return
	}
	if !r.leadership.isAnnounced || len(r.durability.pendingWrites) >= maxPendingWrites {
		return
	}
	waiting := r.members.queuedChanges
	r.members.queuedChanges = nil
	for _, c := range waiting {
		done, err := r.appendChange(now, c)
		switch {
		case err != nil:
			c.Done(fmt.Errorf("group %d: %s: %w", r.group, c.MemberChange, err))
		case done:
			c.Done(nil)
		}
	}
}

// appendChange appends a change. It returns true if the change is already in effect.
func (r *Replica) appendChange(now time.Duration, c MemberChangeRequest) (done bool, err error) {
	if r.isChangingMembers() {
		return false, ErrChangeUnderWay
	}
	if c.BasedOn != 0 && c.BasedOn < r.log.confChangeIndex {
		return false, ErrMembersChanged
	}
	steps, err := r.checkMemberChange(now, c.MemberChange)
	if len(steps) == 0 || err != nil {
		return err == nil, err
	}
	change, err := memberChangeEntry(steps)
	if err != nil {
		return false, err
	}
	e, ok := r.appendToRaft(change)
	if !ok {
		return false, r.proposalRefusal()
	}
	if e.Type != change.Type {
		return false, ErrChangeUnderWay // raft has replaced a change that it refuses by an empty entry
	}
	r.members.pendingChange, r.members.pendingIndex = c.MemberChange, e.Index
	r.pendingProposals.trackProposal(r.turn.startedAt, e.Index, e.Term, func(_ any, err error) {
		switch {
		case err != nil:
			c.Done(err)
		case e.Term != r.leadership.leadingTerm:
			c.Done(ErrOutcomeUnknown) // a later leader finishes the change
		default:
			r.members.changeDone = c.Done
		}
	})
	return false, nil
}

// appendToRaft appends one entry to the log, and returns it with its index and term.
func (r *Replica) appendToRaft(e raftpb.Entry) (appended raftpb.Entry, ok bool) {
	entries := []raftpb.Entry{e}
	err := r.rawNode.Step(raftpb.Message{Type: raftpb.MsgProp, From: r.id, Entries: entries})
	return entries[0], err == nil
}

// memberChangeEntry returns the entry of a change. One step needs no joint configuration:
// each quorum before it has a voter in common with each quorum after it. Programs that know
// no joint configurations can read such an entry.
func memberChangeEntry(steps []raftpb.ConfChangeSingle) (raftpb.Entry, error) {
	if len(steps) == 1 {
		c := raftpb.ConfChange{Type: steps[0].Type, NodeID: steps[0].NodeID}
		data, err := c.Marshal()
		return raftpb.Entry{Type: raftpb.EntryConfChange, Data: data}, err
	}
	c := raftpb.ConfChangeV2{Transition: raftpb.ConfChangeTransitionJointExplicit, Changes: steps}
	data, err := c.Marshal()
	return raftpb.Entry{Type: raftpb.EntryConfChangeV2, Data: data}, err
}

// isJoint reports whether the old voters still count next to the new ones.
func (r *Replica) isJoint() bool { return len(r.members.confState.VotersOutgoing) > 0 }

// isChangingMembers reports whether a change is under way, as far as this replica knows.
func (r *Replica) isChangingMembers() bool {
	return r.isJoint() || r.members.isUnconfirmed || r.members.pendingIndex > r.applied.Index
}

// finishMemberChange carries out the next step of an applied change. Each leader does so,
// because the one that began the change may have failed.
//
// First the leader leaves the joint configuration. Then it appends an empty entry. A quorum
// that has this entry knows the new members. Without it, the leader could die as the only one
// that knows them, and the others would still need a quorum of the old ones, which are
// perhaps gone.
func (r *Replica) finishMemberChange() {
	if !r.leadership.isAnnounced || r.ready.held != nil || r.members.pendingIndex > r.applied.Index {
		return
	}
	switch {
	case r.isJoint():
		if e, ok := r.appendToRaft(raftpb.Entry{Type: raftpb.EntryConfChangeV2}); ok {
			r.members.pendingIndex = e.Index
		}
	case r.members.isUnconfirmed:
		if e, ok := r.appendToRaft(raftpb.Entry{}); ok {
			r.members.pendingIndex, r.members.isUnconfirmed = e.Index, false
		}
	case r.members.changeDone != nil:
		done := r.members.changeDone
		r.members.changeDone = nil
		done(nil)
	}
}

// abandonMemberChange leaves a change that is under way to the next leader.
func (r *Replica) abandonMemberChange() {
	r.members.pendingIndex, r.members.isUnconfirmed = 0, false
	if done := r.members.changeDone; done != nil {
		r.members.changeDone = nil
		done(ErrOutcomeUnknown)
	}
}

// checkMemberChange returns the steps of a change that are not in effect yet, or an error if
// the change must be refused. No other change is under way, so the result is still valid when
// this one is applied.
func (r *Replica) checkMemberChange(now time.Duration, c MemberChange) (steps []raftpb.ConfChangeSingle, err error) {
	named := slices.Sorted(slices.Values(slices.Concat(toNodeIDs(c.AddLearners), c.Promote, c.Remove)))
	if len(named) == 0 || named[0] == 0 || len(slices.Compact(slices.Clone(named))) < len(named) {
		return nil, ErrUnknownChange
	}
	if slices.Contains(c.AddLearners, ReplicaID(r.id)) || slices.Contains(c.Remove, NodeOf(r.id)) {
		return nil, ErrRemovesLeader
	}
	voters := slices.Clone(r.members.voters)
	add := func(t raftpb.ConfChangeType, id uint64) {
		steps = append(steps, raftpb.ConfChangeSingle{Type: t, NodeID: id})
		voters = slices.DeleteFunc(voters, func(voter NodeID) bool { return voter == NodeOf(id) })
	}
	for _, id := range c.AddLearners {
		if known := r.raftIDOf(NodeOf(id)); known != uint64(id) && r.isMember(known) {
			return nil, ErrOtherReplica
		}
		if !slices.Contains(r.members.learners, NodeOf(id)) {
			add(raftpb.ConfChangeAddLearnerNode, uint64(id))
		}
	}
	for _, n := range c.Remove {
		if slices.Contains(r.members.voters, n) || slices.Contains(r.members.learners, n) {
			add(raftpb.ConfChangeRemoveNode, r.raftIDOf(n))
		}
	}
	for _, n := range c.Promote {
		if slices.Contains(r.members.voters, n) {
			continue
		}
		if !slices.Contains(r.members.learners, n) {
			return nil, ErrNoLearner
		}
		if err := r.checkLearner(now, n); err != nil {
			return nil, err
		}
		add(raftpb.ConfChangeAddNode, r.raftIDOf(n))
		voters = append(voters, n)
	}
	return steps, r.checkNewVoters(now, voters)
}

// checkNewVoters returns an error unless a quorum of the voters after a change is up and has
// nearly the whole log. Otherwise the group could not commit entries until they have caught
// up. The voters before the change do not matter, so that dead ones can be replaced.
func (r *Replica) checkNewVoters(now time.Duration, voters []NodeID) error {
	if len(voters) == len(r.members.voters) &&
		!slices.ContainsFunc(voters, func(id NodeID) bool { return !slices.Contains(r.members.voters, id) }) {
		return nil // only learners change
	}
	ready := 1 // this leader
	for _, p := range r.Progress(now) {
		if p.HasCaughtUp && slices.Contains(voters, p.Node) {
			ready++
		}
	}
	if ready < len(voters)/2+1 {
		return fmt.Errorf("%d of %d voters: %w", ready, len(voters), ErrLosesQuorum)
	}
	return nil
}

// checkLearner returns an error if a learner must not become a voter yet.
func (r *Replica) checkLearner(now time.Duration, node NodeID) error {
	for _, p := range r.Progress(now) {
		if p.Node == node {
			return r.checkCaughtUp(&p)
		}
	}
	return ErrNotCaughtUp
}

// checkCaughtUp returns an error unless a member is up and has nearly the whole log.
func (r *Replica) checkCaughtUp(p *PeerProgress) error {
	switch {
	case !p.RecentlyActive:
		return fmt.Errorf("node %d does not answer: %w", p.Node, ErrNotCaughtUp)
	case !p.IsReplicating && p.EntriesBehind > 0: // raft may not replicate to a member that has the whole log
		return fmt.Errorf("node %d does not receive entries yet: %w", p.Node, ErrNotCaughtUp)
	case p.EntriesBehind > maxPromotionLag:
		return fmt.Errorf("node %d is %d entries behind, and may be at most %d behind: %w", p.Node, p.EntriesBehind, maxPromotionLag, ErrNotCaughtUp)
	case p.MatchIndex < r.log.confChangeIndex:
		return fmt.Errorf("node %d does not know the present members yet: %w", p.Node, ErrNotCaughtUp)
	}
	return nil
}

// isRecentlyActive reports whether a peer has answered within an election timeout. A peer with a
// stalled disk counts as down.
func (r *Replica) isRecentlyActive(now time.Duration, peer uint64) bool {
	at, ok := r.contacts.lastResponseAt[peer]
	return ok && now-at <= r.config.ElectionTimeout && !r.contacts.isStalled[peer]
}

func (r *Replica) refuseChanges(err error) {
	waiting := r.members.queuedChanges
	r.members.queuedChanges = nil
	for _, c := range waiting {
		c.Done(err)
	}
}

// isRemoving reports whether a node has no vote after the change that is under way.
func (r *Replica) isRemoving(node NodeID) bool {
	if r.members.pendingIndex > r.applied.Index {
		c := r.members.pendingChange
		if slices.Contains(c.Remove, node) || slices.Contains(toNodeIDs(c.AddLearners), node) {
			return true
		}
	}
	return !slices.Contains(r.members.confState.Voters, r.raftIDOf(node))
}

func (r *Replica) setConfState(c raftpb.ConfState) {
	r.members.confState = c
	voters := c.Voters
	if r.isJoint() {
		voters = slices.Compact(slices.Sorted(slices.Values(slices.Concat(c.Voters, c.VotersOutgoing))))
	}
	r.members.voters, r.members.learners = toNodeIDs(voters), toNodeIDs(c.Learners)
	r.members.raftIDs = slices.Concat(voters, c.Learners)
	isGone := func(id uint64, _ time.Duration) bool { return !r.isMember(id) }
	// If a replica becomes a member again, its earlier answers must not count.
	maps.DeleteFunc(r.contacts.lastResponseAt, isGone)
	maps.DeleteFunc(r.contacts.caughtUpAt, isGone)
}

func (r *Replica) isMember(id uint64) bool { return slices.Contains(r.members.raftIDs, id) }

// raftIDOf returns the id of the member on a node. A group has at most one there.
func (r *Replica) raftIDOf(node NodeID) uint64 { return uint64(ReplicaOn(node, r.members.raftIDs)) }

// tellRemovedMembers sends their removal to the members that an applied change has removed.
// raft sends them nothing more, and may have announced the commit before the change was
// durable here. before is the progress before the change.
func (r *Replica) tellRemovedMembers(before []PeerProgress) {
	for _, p := range before {
		if !r.isMember(p.raftID) {
			r.tellRemovedMember(p.raftID, p.MatchIndex)
		}
	}
}

// removedMemberBytes is the size of the entries that a removed member is sent at once. It may have
// to ask for the next ones with another election.
const removedMemberBytes = 1 << 20

// tellRemovedMember sends a removed member the entries after index. It is also called when the
// member asks for votes, which shows that it does not know of its removal: it would look for a
// leader forever, and so would the requests of its node.
func (r *Replica) tellRemovedMember(to, index uint64) {
	// An earlier message of this turn may have deposed this leader. raft's commit index then
	// belongs to the new leader's log, while r.log still has the entries that were replaced.
	if r.leadership.leadingTerm == 0 || r.leadership.leadingTerm != r.rawNode.BasicStatus().Term {
		return
	}
	term, err := r.log.Term(index)
	if err != nil {
		return // compacted
	}
	entries, err := r.log.Entries(index+1, r.log.lastIndex+1, removedMemberBytes)
	if err != nil {
		return
	}
	r.sendOrHold(raftpb.Message{
		Type: raftpb.MsgApp, From: r.id, To: to, Term: r.leadership.leadingTerm,
		Index: index, LogTerm: term, Entries: entries, Commit: r.CommitIndex(),
	})
}

// CheckMembers returns an error if raft counts the votes of other members than the group
// has. It checks nothing, and returns false, while raft may have members that are not applied
// yet. Tests call it after each turn that has applied entries or a snapshot.
func (r *Replica) CheckMembers() (checked bool, err error) {
	if r.ready.held != nil || r.rawNode.HasReady() {
		return false, nil
	}
	t := tracker.ProgressTracker{Config: r.rawNode.Status().Config}
	if has := t.ConfState(); has.Equivalent(r.members.confState) != nil {
		return true, fmt.Errorf("node %d, group %d: raft has the members %v, the group %v", r.id, r.group, has, r.members.confState)
	}
	return true, nil
}

// toNodeIDs returns the nodes of replicas, in ascending order.
func toNodeIDs[ID ReplicaID | uint64](ids []ID) []NodeID {
	list := make([]NodeID, len(ids))
	for i, id := range ids {
		list[i] = NodeOf(id)
	}
	slices.Sort(list)
	return list
}

// PeerProgress is the progress of a member, as the leader of its group knows it.
type PeerProgress struct {
	Node           NodeID
	raftID         uint64
	MatchIndex     uint64 // the member has the log up to this index
	EntriesBehind  uint64 // the member may lack this many entries of the leader's log
	RecentlyActive bool   // the member has answered within an election timeout, and its disk works
	// HasCaughtUp is set if the member is up, and has the entry that made the present members and
	// nearly all others.
	HasCaughtUp bool
	// IsReplicating is set when the leader knows where the member's log matches its own,
	// and sends new entries at once.
	IsReplicating bool
	CanTakeOver   bool // the member is a voter that could lead at once
	// Pace is set only by Group.Progress.
	Pace Pace
}

// Progress returns the progress of the other members, in the order of their raft ids, or nil
// if this replica does not lead.
func (r *Replica) Progress(now time.Duration) []PeerProgress { return r.appendProgress(now, nil) }

// appendProgress is Progress with a buffer: list must be empty, and its memory is reused.
func (r *Replica) appendProgress(now time.Duration, list []PeerProgress) []PeerProgress {
	if r.leadership.leadingTerm == 0 {
		return list
	}
	r.rawNode.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		if id == r.id {
			return
		}
		p := PeerProgress{
			Node: NodeOf(id), raftID: id, MatchIndex: pr.Match, EntriesBehind: r.log.lastIndex - min(pr.Match, r.log.lastIndex), RecentlyActive: r.isRecentlyActive(now, id),
			IsReplicating: pr.State == tracker.StateReplicate,
		}
		p.HasCaughtUp = r.checkCaughtUp(&p) == nil
		p.CanTakeOver = r.canTakeOver(now, &p)
		list = append(list, p)
	})
	return list
}
