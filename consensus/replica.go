package consensus

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/rs/zerolog"
	"go.etcd.io/etcd/raft/v3"
	"go.etcd.io/etcd/raft/v3/raftpb"

	"lockd/consensus/storage"
)

const (
	maxMessageBytes     = 64 << 10 // size of the entries in one append message
	maxInflightMessages = 256      // append messages in flight to one follower; one turn may read and send as many
	maxUncommittedBytes = 64 << 20 // size of the proposals that are not committed yet
	maxPendingWrites    = 8        // writes of one group that are not durable yet
	maxTransferLag      = 1024     // entries that a node may have left to receive or apply when it takes over
)

// Replica makes the decisions of one raft group on one node. It passes events to the raft
// library, and returns the messages to send and the writes to carry out. It has no
// goroutine and no clock, and its only I/O is to read the log. A Group or a simulator
// delivers events and carries out actions. A Replica is used by one goroutine at a time.
//
// It works in turns. The caller collects events in a ReplicaInbox, passes them to ProcessInbox,
// and carries out the ReplicaActions. A completed write is an event of a later turn, so a
// replica keeps sending heartbeats while its writes wait for the disk.
//
// A turn handles the input, and then repeats these steps in the order that safety needs:
// notice a lost leadership, append proposals, take the Ready of raft, apply durable
// entries, serve reads, and collect proposals of the state machine.
//
// Unlike in the library's examples, Advance is called as soon as a Ready is taken, not
// when it is durable and applied. Instead, durabilityTracker holds back messages (R2),
// and entries are applied only when they are durable here. But a Ready with a snapshot or
// a membership change blocks all later ones until it is done.
type Replica struct {
	id           uint64 // a ReplicaID, like all ids in raft
	group        GroupID
	config       ReplicaConfig // with its defaults
	rawNode      *raft.RawNode
	log          *replicaLog
	stateMachine StateMachine

	durability durabilityTracker
	hardState  raftpb.HardState // the latest that raft has returned
	ready      readyState
	applied    storage.EntryID // the last applied entry
	members    membershipState

	leadership       leadership
	campaign         campaignState
	admission        admission
	pendingProposals pendingProposals
	pendingReads     pendingReads
	snapshotSchedule snapshotSchedule

	turn            replicaTurn
	contacts        peerContacts
	refusedMessages refusedMessages
}

// readyState is what raft has returned and this replica has not completed.
type readyState struct {
	unappliedEntries  []raftpb.Entry  // committed entries
	held              *raft.Ready     // blocks the next Ready until Advance is called for it
	postponedSnapshot *raftpb.Message // a MsgSnap that waits for the end of held
	isInstalling      bool            // the snapshot of held is being installed
	stepped           steppedBacklog
}

// replicaTurn is the current turn of a replica.
type replicaTurn struct {
	startedAt time.Duration
	resumedAt time.Duration // see ReplicaInbox.ResumedAt
	actions   ReplicaActions

	diskStallTime time.Duration // see ReplicaInbox.DiskStallTime
}

// peerContacts records when messages of the other replicas last arrived.
type peerContacts struct {
	last           time.Duration            // the result of Replica.LastContact
	lastResponseAt map[uint64]time.Duration // when each peer last responded
	caughtUpAt     map[uint64]time.Duration // when each peer last reported that it is not lagging (isLagging)
	isStalled      map[uint64]bool          // the peers whose last heartbeat response had the stalledHint
	// promptedSinceTick are the peers for whose heartbeat response raft may have sent an append.
	promptedSinceTick []uint64
}

// leadership is the leadership of this replica, as its state machine and its clients see it. That is narrower than
// raft's: it is announced only once an entry of the term is applied, and it can be given up while raft still leads.
type leadership struct {
	leadingTerm uint64 // the term in which this replica leads, 0 if it does not lead
	isAnnounced bool   // StateMachine.StartLeading was called
	// givenUpTerm is a term in which this replica led until it gave up the leadership,
	// and in which it never leads again. Entries of the first leadership may still be
	// applied, and their term would not distinguish them from those of a second one.
	givenUpTerm    uint64
	delayedCommits delayedCommits
	deferral       deferral
}

// ReplicaActions is the output of a turn. The caller carries out the actions in the order of the fields.
type ReplicaActions struct {
	Messages     []raftpb.Message
	Writes       []ReplicaWrite   // ReplicaInbox.LastDurableWrite reports when they are durable
	TakeSnapshot *SnapshotRequest // nil if no snapshot is due
	// InstallSnapshot, unless it is nil, must be passed to ReadSnapshot, and the result to SnapshotRestored.
	InstallSnapshot *storage.SnapshotMeta
	NextWakeup      time.Duration // latest time of the next turn; 0: no limit
	HasMoreWork     bool          // run another turn immediately
	Idle            IdleState     // for ReplicaInbox.AddMessage, until the next turn
}

// SnapshotRequest asks the caller to write State with WriteSnapshot, and to pass the
// completed Meta to SnapshotWritten.
type SnapshotRequest struct {
	Meta  storage.SnapshotMeta
	State Snapshot
}

// ReplicaInbox is the input of a replica since its last turn.
type ReplicaInbox struct {
	Messages         []raftpb.Message
	Proposals        []Proposal
	MemberChanges    []MemberChangeRequest
	Queries          []Query
	LastDurableWrite uint64 // all writes up to this number are durable; 0: no new ones
	Ticks            int
	// ResumedAt is when the process last resumed after a standstill (StandstillDetector),
	// 0 if it never stood still.
	ResumedAt time.Duration
	// DiskStallTime is the current result of Node.DiskStallTime.
	DiskStallTime time.Duration
	// PostedTasks are functions that call methods of the Replica, such as
	// ReportUnreachable.
	PostedTasks []func(now time.Duration)

	// arrivals are the times at which the first Messages arrived, for those that have waited for a tick.
	arrivals []time.Duration
}

// ReplicaConfig configures a Replica.
type ReplicaConfig struct {
	ID ReplicaID
	// Boot is a random number that no other process of this node has had.
	Boot  uint64
	Group GroupID
	// InitialVoters are the first voters of a group that the store does not know. Without
	// them, the replica joins an existing group: it is empty until the leader sends a
	// snapshot, and does not campaign before that makes it a voter.
	InitialVoters []NodeID
	StateMachine  StateMachine // in its empty state
	Store         storage.Store
	// Heartbeat, ElectionTimeout and SnapshotBytes are as in Config. ReplicaInbox.Ticks
	// counts one tick per Heartbeat.
	Heartbeat, ElectionTimeout time.Duration
	SnapshotBytes              uint64
	// KeptEntries is the least number of entries that stay in the log before a snapshot, for
	// followers that are a little behind; 0 means defaultKeptEntries.
	KeptEntries  uint64
	ReplayBounds ReplayBounds
	// Now returns the time on the node's monotonic clock. A turn ends early if it takes long.
	Now func() time.Duration
	// HasLostData, if set, reports whether this node or a peer is known to run without its files. It must not block.
	HasLostData func(NodeID) bool
	// OnRefusal is as in Config.
	OnRefusal func(from string, reason error)
	Logger    zerolog.Logger
}

// ReplayBounds split the replay of a log into pieces. A field that is 0 means its
// default.
type ReplayBounds struct {
	// CachedLogBytes bounds the newest entries that are kept in memory.
	CachedLogBytes uint64
	// CommittedBytes bounds the committed entries in one Ready of raft.
	CommittedBytes uint64
	// AppliedPerTurn is the number of entries that one turn may apply.
	AppliedPerTurn int
}

func (c *ReplicaConfig) setDefaults() {
	c.KeptEntries = cmp.Or(c.KeptEntries, defaultKeptEntries)
	c.ReplayBounds = ReplayBounds{
		CachedLogBytes: cmp.Or(c.ReplayBounds.CachedLogBytes, defaultCachedLogBytes),
		CommittedBytes: cmp.Or(c.ReplayBounds.CommittedBytes, defaultCommittedBytes),
		AppliedPerTurn: cmp.Or(c.ReplayBounds.AppliedPerTurn, defaultAppliedPerTurn),
	}
}

const (
	defaultKeptEntries    = 4096
	defaultCommittedBytes = 1 << 20
	// defaultAppliedPerTurn is low enough for ticks to be handled in time during a
	// replay.
	defaultAppliedPerTurn = 4096
)

// OpenReplica starts a replica and its state machine from the data in the store. A new
// group begins with the empty state. Errors are those of the store: storage.ErrCorrupt if
// the data are damaged.
func OpenReplica(c ReplicaConfig) (*Replica, error) {
	c.setDefaults()
	st, err := loadOrCreateState(c)
	if err != nil {
		return nil, err
	}
	if st.Snapshot.Index > 0 {
		install, err := ReadSnapshot(c.Store, c.Group, st.Snapshot, c.StateMachine)
		if err != nil {
			return nil, err
		}
		install()
	}
	r, err := newReplica(c, st)
	if err != nil {
		return nil, err
	}
	r.loadCache()
	return r, nil
}

func loadOrCreateState(c ReplicaConfig) (storage.GroupState, error) {
	states, err := c.Store.GroupStates()
	if err != nil {
		return storage.GroupState{}, err
	}
	for _, st := range states {
		if st.Group == uint64(c.Group) {
			return st, nil
		}
	}
	if len(c.InitialVoters) == 0 {
		return storage.NewGroupState(uint64(c.Group)), nil
	}
	return CreateInitialState(c.Group, c.InitialVoters, c.StateMachine.Snapshot(), c.Store)
}

// newReplica starts a replica from the stored state st. The state machine must have the state
// of the stored snapshot.
func newReplica(c ReplicaConfig, st storage.GroupState) (*Replica, error) {
	logger := raftLogger{c.Logger}
	r := &Replica{
		id: uint64(c.ID), group: c.Group, config: c, stateMachine: c.StateMachine,
		log:        newReplicaLog(c.Store, st, c.ReplayBounds.CachedLogBytes),
		hardState:  st.HardState,
		durability: durabilityTracker{durableIndex: st.LastIndex, submittedHardState: st.HardState},
		applied:    storage.EntryID{Index: st.Snapshot.Index, Term: st.Snapshot.Term},
		campaign:   campaignState{tombstone: st.TombstoneEntry},
		contacts: peerContacts{
			lastResponseAt: map[uint64]time.Duration{}, caughtUpAt: map[uint64]time.Duration{},
			isStalled: map[uint64]bool{},
		},
		refusedMessages: refusedMessages{log: logger, onRefusal: c.OnRefusal},
	}
	r.admission = newAdmission(c.StateMachine)
	r.setConfState(st.Snapshot.ConfState)
	r.pendingReads.readContexts = readContexts{node: r.id, boot: c.Boot, group: st.Group}
	rn, err := raft.NewRawNode(&raft.Config{
		ID: r.id, ElectionTick: r.electionTicks(), HeartbeatTick: 1,
		Storage: r.log, Applied: r.applied.Index,
		MaxSizePerMsg: maxMessageBytes, MaxCommittedSizePerReady: c.ReplayBounds.CommittedBytes,
		MaxUncommittedEntriesSize: maxUncommittedBytes, MaxInflightMsgs: maxInflightMessages,
		CheckQuorum: true, PreVote: true, ReadOnlyOption: raft.ReadOnlySafe,
		DisableProposalForwarding: true, Logger: logger,
	})
	if err != nil {
		return nil, fmt.Errorf("group %d: %w", st.Group, err)
	}
	r.rawNode = rn
	return r, nil
}

func (r *Replica) electionTicks() int { return int(r.config.ElectionTimeout / r.config.Heartbeat) }

// ProcessInbox runs one turn and returns its actions. It handles messages and completed
// writes before ticks and timers (R-time). now is the time on the node's monotonic clock,
// and never goes back.
func (r *Replica) ProcessInbox(now time.Duration, in *ReplicaInbox) *ReplicaActions {
	r.beginTurn(now)
	r.turn.resumedAt = in.ResumedAt
	r.turn.diskStallTime = in.DiskStallTime
	if in.LastDurableWrite > 0 {
		r.handleDurableWrites(in.LastDurableWrite)
	}
	for i, arrivedAt := range in.arrivals {
		r.handleMessages(arrivedAt, in.Messages[i:i+1])
	}
	r.handleMessages(now, in.Messages[len(in.arrivals):])
	for _, task := range in.PostedTasks {
		task(now)
	}
	r.queueProposals(in.Proposals)
	r.queueMemberChanges(in.MemberChanges)
	r.handleQueries(now, in.Queries)
	for range in.Ticks {
		r.handleTick(now)
	}
	return r.finishTurn(now)
}

func (r *Replica) beginTurn(now time.Duration) { r.turn.startedAt = now }

// handleMessages passes the messages of other replicas to raft, except those that are invalid, misdirected, postponed
// or not needed. They are checked first, because raft trusts its input and panics at some violations.
func (r *Replica) handleMessages(now time.Duration, messages []raftpb.Message) {
	for i := range messages {
		m := &messages[i]
		err := checkMessage(NodeOf(r.id), r.hardState.Term, m)
		if err == nil {
			err = r.checkEntryData(m)
		}
		if err != nil {
			r.refusedMessages.recordRefusal(now, r.group, m, err)
			continue
		}
		if m.To != r.id {
			continue // for an earlier or a later replica of this node (R21)
		}
		if m.Type == raftpb.MsgPreVote && !r.isMember(m.From) {
			r.tellRemovedMember(m.From, m.Index)
		}
		if r.isCandidateBehindTombstone(m) || r.postponeTransfer(now, m) || r.postponeSnapshot(m) {
			continue
		}
		if r.isSurplusResponse(m) {
			r.noteContact(now, m)
			continue
		}
		if !r.admitMessage(m) {
			continue
		}
		if err := r.stepMessage(m); err != nil {
			r.refusedMessages.recordRefusal(now, r.group, m, err)
			continue
		}
		r.noteContact(now, m)
	}
}

// noteContact records what a valid message shows about its sender.
func (r *Replica) noteContact(now time.Duration, m *raftpb.Message) {
	switch m.Type {
	case raftpb.MsgApp, raftpb.MsgHeartbeat, raftpb.MsgSnap:
		r.contacts.last = now
	case raftpb.MsgAppResp:
		r.contacts.lastResponseAt[m.From] = now
	case raftpb.MsgHeartbeatResp:
		r.contacts.lastResponseAt[m.From] = now
		r.contacts.noteStallHint(m)
		if !m.Reject {
			r.contacts.caughtUpAt[m.From] = now
		}
	case raftpb.MsgVoteResp:
		r.campaign.voteWait.noteResponse(now, m)
	}
}

func (r *Replica) handleTick(now time.Duration) {
	r.tickRaft(now)
	r.contacts.promptedSinceTick = r.contacts.promptedSinceTick[:0]
	r.campaign.tickedCommits = tickedCommits{previous: r.campaign.tickedCommits.last, last: r.CommitIndex()}
	r.pendingProposals.endExpired(now)
	r.pendingReads.isRoundDue = true
	if r.leadership.leadingTerm != 0 {
		r.contacts.last = max(r.contacts.last, r.lastQuorumContact(now))
	}
}

// lastQuorumContact returns the latest time since which a quorum has responded to this leader. In a joint
// configuration, that needs a quorum of each half.
func (r *Replica) lastQuorumContact(now time.Duration) time.Duration {
	at := r.lastMajorityContact(now, r.members.confState.Voters)
	if r.isJoint() {
		at = min(at, r.lastMajorityContact(now, r.members.confState.VotersOutgoing))
	}
	return at
}

func (r *Replica) lastMajorityContact(now time.Duration, voters []uint64) time.Duration {
	var times []time.Duration
	for _, id := range voters {
		if id == r.id {
			times = append(times, now)
		} else {
			times = append(times, r.contacts.lastResponseAt[id])
		}
	}
	slices.Sort(times)
	return times[(len(times)-1)/2] // this voter and all later ones are a majority
}

// handleQueries serves stale queries immediately. The others wait until a quorum has confirmed the leadership (R5).
func (r *Replica) handleQueries(now time.Duration, queries []Query) {
	for _, q := range queries {
		if q.AllowStale {
			q.Done(r.stateMachine.Query(now, q.ReceivedAt, q.MachineQuery), nil)
			continue
		}
		if !r.queueRead(q) {
			q.Done(nil, ErrOverloaded)
			continue
		}
		r.scheduleRound(now, q)
		r.stateMachine.ExpectQuery(q.ReceivedAt, q.MachineQuery)
	}
}

// handleDurableWrites sends the messages that waited for the writes up to number seq.
func (r *Replica) handleDurableWrites(seq uint64) { r.durability.completeWrites(seq, r.sendMessage) }

// ReportUnreachable records that messages to a node are being lost. Like the other
// methods for ReplicaInbox.PostedTasks, it is called during a turn.
func (r *Replica) ReportUnreachable(node NodeID) { r.rawNode.ReportUnreachable(r.raftIDOf(node)) }

// ReportSnapshot reports whether a replica has received a snapshot. It must be called for
// every MsgSnap (R21).
func (r *Replica) ReportSnapshot(to ReplicaID, ok bool) {
	status := raft.SnapshotFinish
	if !ok {
		status = raft.SnapshotFailure
	}
	r.rawNode.ReportSnapshot(uint64(to), status)
}

// TransferLeader asks a node to take over, if this replica leads and the node can lead
// immediately (PeerProgress.CanTakeOver).
func (r *Replica) TransferLeader(now time.Duration, to NodeID) {
	if CanTakeOver(r.Progress(now), to) {
		r.rawNode.TransferLeader(r.raftIDOf(to))
	}
}

// finishTurn runs the steps after the input was handled, and returns the actions of the
// turn.
func (r *Replica) finishTurn(now time.Duration) *ReplicaActions {
	r.stepAsideOnHungDisk(now)
	for {
		r.updateLeadership(now)
		r.admitProposals(now)
		if !r.defersProposals(now) {
			r.appendProposals()
		}
		r.appendChanges(now)
		r.handleReady(now)
		r.updateLeadership(now) // an applied membership change may have ended the leadership
		r.finishMemberChange()
		r.answerReads(now)
		r.takeSnapshotIfDue()
		proposals, wake := r.stateMachine.CollectProposals(now, r.turn.resumedAt)
		r.turn.actions.NextWakeup = wake
		if len(proposals) == 0 {
			break
		}
		for i := range proposals {
			proposals[i].fromStateMachine = true
		}
		r.queueProposals(proposals)
	}
	r.startEarlyElection(now)
	r.turn.actions.Messages = r.leadership.delayedCommits.appendDue(now, r.turn.actions.Messages)
	r.scheduleNextTurn(now)
	r.reportIdleState(now)
	out := r.turn.actions
	r.turn.actions = ReplicaActions{}
	return &out
}

// scheduleNextTurn sets when the next turn must run even if no event arrives.
func (r *Replica) scheduleNextTurn(now time.Duration) {
	actions := &r.turn.actions
	actions.NextWakeup = EarlierTime(actions.NextWakeup, r.leadership.delayedCommits.sendDueAt)
	actions.NextWakeup = EarlierTime(actions.NextWakeup, r.leadership.deferral.until)
	if at := r.campaign.lostLeader.campaignAt; at > now { // an overdue campaign waits for a write, which begins a turn
		actions.NextWakeup = EarlierTime(actions.NextWakeup, at)
	}
	canTakeReady := r.ready.held == nil && r.rawNode.HasReady()
	actions.HasMoreWork = canTakeReady || r.applicableCount() > 0
	r.advanceWindow(now)
	if r.canAdmit() || len(r.pendingReads.confirmedQueries) > 0 {
		actions.HasMoreWork = true
	}
}

// reuseLists lets the next turn reuse the slices of the last one, whose actions have been carried out.
func (r *Replica) reuseLists(done *ReplicaActions) {
	clear(done.Messages)
	clear(done.Writes)
	r.turn.actions.Messages, r.turn.actions.Writes = done.Messages[:0], done.Writes[:0]
}

// updateLeadership compares the leadership with raft's state, and begins or ends it.
func (r *Replica) updateLeadership(now time.Duration) {
	st := r.rawNode.BasicStatus()
	leads := st.RaftState == raft.StateLeader && r.isVoter() && st.Term != r.leadership.givenUpTerm
	if r.leadership.leadingTerm != 0 && (!leads || st.Term != r.leadership.leadingTerm) {
		r.stepDown(now)
	}
	if leads && r.leadership.leadingTerm == 0 {
		r.leadership.leadingTerm = st.Term
	}
	if st.RaftState == raft.StateLeader && !r.isVoter() && st.Term != r.leadership.givenUpTerm {
		// A change that an earlier leader proposed has removed this replica. raft would
		// continue to send heartbeats, and no other replica could take over.
		r.giveUpLeadership(st.Term)
	}
	r.announceLeadership(now)
}

// announceLeadership calls StartLeading once an entry of this leader's term is applied. Before that, the state machine
// may lack entries that an earlier leader has acknowledged (R5).
func (r *Replica) announceLeadership(now time.Duration) {
	if r.leadership.leadingTerm != 0 && !r.leadership.isAnnounced && r.applied.Term == r.leadership.leadingTerm {
		r.leadership.isAnnounced = true
		r.stateMachine.StartLeading(now, r.leadership.leadingTerm)
	}
}

// isVoter reports whether this replica is a voter in the applied configuration, in a joint
// one in either half. Only a voter leads and serves reads (R5).
func (r *Replica) isVoter() bool {
	return r.isMember(r.id) && slices.Contains(r.members.voters, NodeOf(r.id))
}

// stepDown ends the leadership and fails the requests that wait for it (R5, R-time). The
// log still decides the outcome of proposals that were appended.
func (r *Replica) stepDown(now time.Duration) {
	announced := r.leadership.isAnnounced
	r.leadership = leadership{givenUpTerm: r.leadership.givenUpTerm}
	if announced {
		r.stateMachine.StopLeading()
	}
	r.pendingProposals.abandonAll(now)
	r.abandonMemberChange()
	r.failReads()
}

// notLeaderError returns a refusal that names the node which the caller should try next, if one is known.
func (r *Replica) notLeaderError() *NotLeaderError {
	st := r.rawNode.BasicStatus()
	lead := st.Lead
	switch {
	case st.LeadTransferee != 0:
		lead = st.LeadTransferee
	case lead == r.id && r.leadership.leadingTerm == 0:
		lead = 0 // this replica has given up its term, or is no longer a voter
	}
	return &NotLeaderError{Group: r.group, Leader: NodeOf(lead), Term: st.Term}
}

// appendProposals passes all queued proposals to raft in one message. A leader with too
// many pending writes leaves them in the queue; its heartbeats continue.
func (r *Replica) appendProposals() {
	waitsForDisk := r.leadership.leadingTerm != 0 && len(r.durability.pendingWrites) >= maxPendingWrites
	if len(r.pendingProposals.queued) == 0 || waitsForDisk {
		return
	}
	queue := r.pendingProposals.queued
	r.pendingProposals.queued = nil
	if r.leadership.leadingTerm == 0 {
		failProposals(queue, r.notLeaderError())
		return
	}
	kept := queue[:0]
	for _, p := range queue {
		if p.RequiredTerm != 0 && p.RequiredTerm != r.leadership.leadingTerm {
			p.Done(nil, r.notLeaderError())
			continue
		}
		if refusal := r.screenProposal(p); refusal != nil {
			p.Done(refusal, nil)
			continue
		}
		kept = append(kept, r.stampProposal(p))
	}
	if !r.proposeToRaft(kept) {
		r.retryOwnProposals(kept)
	}
}

// retryOwnProposals handles proposals that raft has refused. It fails those of clients, and proposes those of the
// state machine again. These end expired leases, and a dead holder must not keep its lock for as long as clients fill
// the log.
func (r *Replica) retryOwnProposals(refused []Proposal) {
	err := r.proposalRefusal()
	var own []Proposal
	for _, p := range refused {
		if p.fromStateMachine {
			own = append(own, p)
		} else {
			p.Done(nil, err)
		}
	}
	if len(own) == len(refused) || !r.proposeToRaft(own) {
		failProposals(own, err)
	}
}

// proposeToRaft passes proposals to raft, which takes all of them or none.
func (r *Replica) proposeToRaft(proposals []Proposal) (taken bool) {
	if len(proposals) == 0 {
		return true
	}
	entries := make([]raftpb.Entry, 0, len(proposals))
	for _, p := range proposals {
		entries = append(entries, raftpb.Entry{Data: p.Data})
	}
	if r.rawNode.Step(raftpb.Message{Type: raftpb.MsgProp, From: r.id, Entries: entries}) != nil {
		return false // proposalRefusal returns the reason
	}
	for i, p := range proposals {
		// raft has set Index and Term in entries.
		r.pendingProposals.trackProposal(r.turn.startedAt, entries[i].Index, entries[i].Term, p.Done)
		r.admission.noteAppended(entries[i].Index, &p)
	}
	return true
}

// proposalRefusal returns the reason for which raft has refused proposals.
func (r *Replica) proposalRefusal() error {
	if r.rawNode.BasicStatus().LeadTransferee != 0 {
		return r.notLeaderError()
	}
	return ErrOverloaded
}

// handleReady takes the output of raft, turns it into writes and messages, and applies what is committed and durable.
// It takes no further Ready while a turn's worth of entries can be applied, which bounds the memory of a replay.
func (r *Replica) handleReady(now time.Duration) {
	for r.ready.held == nil && r.applicableCount() < r.config.ReplayBounds.AppliedPerTurn && r.rawNode.HasReady() {
		rd := r.rawNode.Ready()
		r.ready.stepped = steppedBacklog{}
		commitBefore := r.hardState.Commit
		if !raft.IsEmptyHardState(rd.HardState) {
			r.hardState = rd.HardState
		}
		if !raft.IsEmptySnap(rd.Snapshot) {
			r.beginInstall(now, rd)
			return
		}
		r.persistReady(now, rd, commitBefore)
		for _, m := range rd.Messages {
			r.sendOrHold(m)
		}
		for _, s := range rd.ReadStates {
			r.confirmReadIndex(s)
		}
		r.ready.unappliedEntries = append(r.ready.unappliedEntries, rd.CommittedEntries...)
		if hasConfChange(rd.CommittedEntries) {
			r.ready.held = &rd // Advance would make raft believe that the new members are in effect
		} else {
			r.rawNode.Advance(rd)
		}
	}
	if r.ready.held == nil && !r.rawNode.HasReady() {
		r.ready.stepped = steppedBacklog{} // raft has ignored the messages
	}
	r.applyCommitted(now)
}

// applicableCount returns the number of committed entries if the first of them can be
// applied now, otherwise 0.
func (r *Replica) applicableCount() int {
	if len(r.ready.unappliedEntries) == 0 || r.ready.unappliedEntries[0].Index > r.durability.commitLimit() {
		return 0
	}
	return len(r.ready.unappliedEntries)
}

// persistReady submits the changes of a Ready to the store. A commit index alone is not
// worth a write: it is stored with the next write, and after a crash the replica learns
// it again. For a membership change, applyEntry stores it. commitBefore is the commit
// index of the previous Ready.
func (r *Replica) persistReady(now time.Duration, rd raft.Ready, commitBefore uint64) {
	// If a new leader replaced the last entry of a held Ready, Advance had no effect on its entries,
	// and raft returns all of them again. The committed ones are unchanged and already submitted,
	// and the store refuses to overwrite them.
	for len(rd.Entries) > 0 && rd.Entries[0].Index <= commitBefore {
		rd.Entries = rd.Entries[1:]
	}
	r.log.appendEntries(rd.Entries)
	if !rd.MustSync {
		return
	}
	isVote := !raft.IsEmptyHardState(rd.HardState) && r.changesVote(rd)
	var onDurable func()
	if isVote {
		onDurable = r.timeOwnVote(now)
	}
	r.submitWrite(now, storage.GroupWrite{HardState: r.hardState, Entries: rd.Entries}, isVote, onDurable)
	if n := len(rd.Entries); n > 0 {
		r.durability.noteEntryTerm(rd.Entries[n-1].Term, commitBefore)
	}
}

// changesVote reports whether a Ready has another term or vote than the last write.
func (r *Replica) changesVote(rd raft.Ready) bool {
	submitted := &r.durability.submittedHardState
	return rd.HardState.Term != submitted.Term || rd.HardState.Vote != submitted.Vote
}

// submitWrite adds a write to the actions of the turn. With isVote, no message may overtake it (see sendOrHold).
// onDurable may be nil.
func (r *Replica) submitWrite(now time.Duration, write storage.GroupWrite, isVote bool, onDurable func()) {
	write.Group = uint64(r.group)
	r.durability.submittedHardState = write.HardState
	r.turn.actions.Writes = append(r.turn.actions.Writes, r.durability.submitWrite(now, write, isVote, onDurable))
	r.log.trimCache(r.durability.durableIndex)
}

// advanceHeldReady lets raft continue after a snapshot or a membership change is done.
func (r *Replica) advanceHeldReady() {
	rd := r.ready.held
	r.ready.held = nil
	r.rawNode.Advance(*rd)
	if m := r.ready.postponedSnapshot; m != nil {
		r.ready.postponedSnapshot = nil
		r.handleMessages(r.turn.startedAt, []raftpb.Message{*m})
	}
}

// sendOrHold sends a message, or holds it until the pending writes are durable. A message that left too early could
// promise a vote or an entry that a power loss then erases (R2).
//
// Unless a pending write changes Term or Vote, these messages overtake the writes, as they acknowledge no entries:
//   - the appends and heartbeats of a leader (raft thesis, section 10.2.1);
//   - the responses to heartbeats, so that a leader is confirmed while disks are slow;
//   - the MsgTimeoutNow of a leader with a hung disk, which could not hand over otherwise (R21).
func (r *Replica) sendOrHold(m raftpb.Message) {
	acknowledgesNothing := m.Type == raftpb.MsgApp || m.Type == raftpb.MsgHeartbeat ||
		m.Type == raftpb.MsgHeartbeatResp || m.Type == raftpb.MsgTimeoutNow && r.hasGivenUpTerm()
	mayOvertake := acknowledgesNothing && !r.durability.hasPendingVote()
	if mayOvertake || !r.durability.holdMessage(m) {
		r.sendMessage(m)
	}
}

// sendMessage adds a message to the actions of the turn, with the hints that lockd carries in unused fields. It lowers
// Commit to commitLimit, because raft counts a leader's own entries before they are durable (R2).
func (r *Replica) sendMessage(m raftpb.Message) {
	if r.hasGivenUpTerm() && m.To != r.rawNode.BasicStatus().LeadTransferee {
		return // raft steps down after an election timeout without responses
	}
	if m.To == raft.None {
		return // the response to the append of followCommitHint
	}
	switch m.Type {
	case raftpb.MsgPreVote, raftpb.MsgPreVoteResp:
		r.addCommitHint(&m)
	case raftpb.MsgTransferLeader:
		return // raft forwards a TransferLeader that came too late to the new leader; drop it
	case raftpb.MsgTimeoutNow:
		m.Commit = r.CommitIndex()
	case raftpb.MsgHeartbeatResp:
		// raft ignores Reject and RejectHint in this message; noteContact reads them.
		m.Reject = r.isLagging() || r.isDiskStalled()
		if r.isDiskStalled() {
			m.RejectHint = stalledHint
		}
	}
	m.Commit = min(m.Commit, r.durability.commitLimit())
	if !r.leadership.delayedCommits.delayIfEmpty(r.turn.startedAt, r.config.Heartbeat/10, m) {
		r.turn.actions.Messages = append(r.turn.actions.Messages, m)
	}
}

func hasConfChange(ents []raftpb.Entry) bool {
	return slices.ContainsFunc(ents, func(e raftpb.Entry) bool { return e.Type != raftpb.EntryNormal })
}

// applyCommitted applies committed entries up to commitLimit. Committed entries
// may not be durable yet: the other voters can commit an entry before the leader has
// written it, and in a group of one voter raft commits entries before the write.
//
// Some entries take 10 ms. After half a heartbeat interval, the others are left to the next
// turn, so that heartbeats and their responses leave in time.
func (r *Replica) applyCommitted(now time.Duration) {
	deadline := r.config.Now() + r.config.Heartbeat/2
	n := 0
	for n < len(r.ready.unappliedEntries) && n < r.config.ReplayBounds.AppliedPerTurn {
		e := &r.ready.unappliedEntries[n]
		if e.Index > r.durability.commitLimit() {
			break
		}
		if n > 0 && r.config.Now() >= deadline { // every turn applies at least one entry
			break
		}
		r.applyEntry(now, e)
		n++
	}
	r.ready.unappliedEntries = r.ready.unappliedEntries[n:]
	if len(r.ready.unappliedEntries) == 0 {
		r.ready.unappliedEntries = nil
		if r.ready.held != nil && !r.ready.isInstalling {
			r.advanceHeldReady()
		}
	}
}

// applyEntry applies the next entry, and completes the proposals whose outcome that decides.
func (r *Replica) applyEntry(now time.Duration, e *raftpb.Entry) {
	if e.Index != r.applied.Index+1 {
		panic(fmt.Sprintf("group %d: apply %d after %d", r.group, e.Index, r.applied.Index))
	}
	var result any
	switch {
	case e.Type != raftpb.EntryNormal:
		r.applyConfChange(e)
		// The commit index of this change must be durable. The removed node deletes its
		// replica. If this replica forgot the change in a crash, it would need that node
		// for a quorum.
		r.submitWrite(now, storage.GroupWrite{HardState: r.hardState}, true, nil)
	case len(e.Data) > 0:
		result = r.stateMachine.Apply(now, Entry{
			Index: e.Index, Term: e.Term, Data: e.Data, ProposedAt: r.pendingProposals.proposedAt(e.Index),
			DropsResult: len(r.pendingProposals.currentProposals)+len(r.pendingProposals.abandonedProposals) == 0,
		})
	}
	r.applied.Index, r.applied.Term = e.Index, e.Term
	r.snapshotSchedule.bytesSinceLast += uint64(e.Size())
	r.announceLeadership(now)
	var notDone error
	if len(r.pendingProposals.abandonedProposals) > 0 {
		notDone = r.notLeaderError()
	}
	r.pendingProposals.resolveApplied(e.Index, e.Term, result, notDone)
}

// applyConfChange applies a membership change. It skips an invalid one, at which raft would panic. All replicas skip
// the same changes, because the decision depends only on the log.
func (r *Replica) applyConfChange(e *raftpb.Entry) {
	c, err := decodeConfChange(e)
	if err != nil {
		panic(fmt.Sprintf("group %d: membership change at %d: %v", r.group, e.Index, err))
	}
	if _, err := changedMembers(r.members.confState, c); err == nil {
		before := r.Progress(r.turn.startedAt)
		r.setConfState(*r.rawNode.ApplyConfChange(c))
		r.tellRemovedMembers(before)
	}
	r.log.confChangeIndex = e.Index
	r.members.isUnconfirmed = r.leadership.leadingTerm != 0
}

// giveUpLeadership ends a leadership that raft continues. From then on, only the voter
// that is asked to take over gets messages of this replica.
func (r *Replica) giveUpLeadership(term uint64) {
	if best, _ := r.mostAdvancedVoter(); best != 0 {
		r.rawNode.TransferLeader(best)
	}
	r.leadership.givenUpTerm = term
}

// hasGivenUpTerm reports whether raft still leads in a term that giveUpLeadership has ended.
func (r *Replica) hasGivenUpTerm() bool {
	if r.leadership.givenUpTerm == 0 {
		return false
	}
	st := r.rawNode.BasicStatus()
	return st.RaftState == raft.StateLeader && st.Term == r.leadership.givenUpTerm
}

// Status returns the current status of this replica.
func (r *Replica) Status() ReplicaStatus {
	st := r.rawNode.BasicStatus()
	s := ReplicaStatus{
		Leader: NodeOf(st.Lead), Term: st.Term, IsLeading: r.leadership.isAnnounced,
		Voters: r.members.voters, Learners: r.members.learners, ReplicaIDs: r.members.raftIDs,
		IsChangingMembers: r.isChangingMembers(),
	}
	s.IsReplacement = !r.isMember(r.id) && r.isMember(r.raftIDOf(NodeOf(r.id)))
	if st.Lead == r.id && r.leadership.leadingTerm == 0 {
		s.Leader = 0 // this replica has given up its term, or is no longer a voter
	}
	return s
}

// AppliedIndex returns the index up to which entries are applied here.
func (r *Replica) AppliedIndex() uint64 { return r.applied.Index }

// CommitIndex returns the index up to which entries are known to be committed.
func (r *Replica) CommitIndex() uint64 { return r.rawNode.BasicStatus().Commit }

// LastContact returns when this replica last had a message from a leader or, if it leads, from a quorum.
func (r *Replica) LastContact() time.Duration { return r.contacts.last }

// QueuedProposalCount returns how many proposals wait to be appended.
func (r *Replica) QueuedProposalCount() int {
	return len(r.admission.waiting) + len(r.pendingProposals.queued)
}

// Stop fails all requests that wait. No turn may follow.
func (r *Replica) Stop(now time.Duration) {
	if r.leadership.leadingTerm != 0 {
		r.stepDown(now)
	}
	r.passWaiting(len(r.admission.waiting))
	failProposals(r.pendingProposals.queued, ErrStopped)
	r.pendingProposals.queued = nil
	r.refuseChanges(ErrStopped)
	r.failReads()
	r.pendingProposals.endAllAsUnknown()
}
