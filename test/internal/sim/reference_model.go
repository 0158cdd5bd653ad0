package sim

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"sort"
	"time"

	"github.com/cespare/xxhash/v2"
	"go.etcd.io/etcd/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/datagroup"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
	"lockd/test/internal/history"
)

// referenceModel applies every committed entry once, in order, and reports violations of
// the promises and rules.
type referenceModel struct {
	sim            *Sim
	groupRecords   map[consensus.GroupID]*groupRecord
	leaseLifetimes map[lease.ID]*leaseLifetime
	runningTimers  map[lease.TimerID]runningTimer
	recordPromises map[lease.TimerID]time.Duration // until when each key and lane must be kept
	lockHistories  map[lockName]*lockHistory
	grantRecords   map[grantKey]*grantRecord
	minimumHolds   map[lockName]*holdsOfLock // has the locks for which a client has requested one
	// acquiresByOwner are the acquires of the clients. newestReadings has the reading with the
	// greatest index for each lock.
	acquiresByOwner map[string]*trackedAcquire
	newestReadings  map[lockName]lockReading
	// ignoredKeys has the hashes of the keys that clients will withdraw. They ignore the grants under these keys.
	ignoredKeys map[string]bool
	// stuckIntents are unresolved intents that checkIntentsResolved has found, and that
	// are still there.
	stuckIntents map[string]bool
	// earlyRounds are those of which a group has applied an entry.
	earlyRounds map[lease.TransactionID]*earlyRoundRecord
	batchReference
	placeReference
	machineReference
	// supersedingCount is the number of superseding requests that were queued or granted.
	supersedingCount int

	// topology is that of the newest entry of the system group.
	topology      *routing.Topology
	followedMoves map[uint64]*followedMove
	// openChanges are the changes that are queued (false) or have begun (true).
	openChanges map[uint64]bool
	// frozenByEntry is the state that the entry being applied has frozen, nil if none.
	frozenByEntry *lease.State
	// appliedCommand is the command of the entry that is being applied.
	appliedCommand *leasepb.Command
	// intentsBeforeEntry are the intents that the group had before that entry.
	intentsBeforeEntry map[grantKey]bool
	// lastDisturbedAt is when a fault was last seen that can delay a leader or hide a closed connection from it.
	lastDisturbedAt time.Duration
	// newestNodeID is the greatest raft id that a node was given.
	newestNodeID consensus.NodeID
	// lastMoveStepAt is when a group last applied a step of a move.
	lastMoveStepAt time.Duration
}

// groupRecord is the committed log of one group, and the state that results from it.
type groupRecord struct {
	id             consensus.GroupID
	fullState      *lease.State // stays empty for the system group
	entries        []entryRecord
	stepsByIndex   map[uint64]protocolStep // by the index of the entry
	lastEventIndex uint64
	leadersByTerm  map[uint64]consensus.NodeID
	raftSafety     *raftSafety
	lastLeaderAt   time.Duration // when a replica last became the leader
	requestCount   int           // commands and linearizable queries that have reached a leader
	commitCount    int           // of transactions
	heldUntil      time.Duration // until when the leader probably holds commits back for a backup
}

type entryRecord struct {
	index          uint64
	hash           uint64 // of the term and the data
	stateHash      uint64 // of the state after the entry; 0: not computed
	firstAppliedAt time.Duration
}

// stateCompareInterval is the number of entries between two comparisons of whole states.
const stateCompareInterval = 32

func newReferenceModel(s *Sim) *referenceModel {
	return &referenceModel{
		sim: s, groupRecords: make(map[consensus.GroupID]*groupRecord),
		leaseLifetimes: make(map[lease.ID]*leaseLifetime), runningTimers: make(map[lease.TimerID]runningTimer), lockHistories: make(map[lockName]*lockHistory),
		grantRecords: make(map[grantKey]*grantRecord), acquiresByOwner: make(map[string]*trackedAcquire), newestReadings: make(map[lockName]lockReading), followedMoves: make(map[uint64]*followedMove), openChanges: make(map[uint64]bool),
		ignoredKeys: make(map[string]bool), batchReference: newBatchReference(),
		recordPromises: make(map[lease.TimerID]time.Duration), placeReference: newPlaceReference(),
		earlyRounds: make(map[lease.TransactionID]*earlyRoundRecord), machineReference: newMachineReference(),
		minimumHolds: make(map[lockName]*holdsOfLock),
	}
}

func (w *referenceModel) groupRecord(id consensus.GroupID) *groupRecord {
	r := w.groupRecords[id]
	if r == nil {
		r = &groupRecord{id: id, fullState: lease.New(), stepsByIndex: make(map[uint64]protocolStep), leadersByTerm: make(map[uint64]consensus.NodeID)}
		r.raftSafety = newRaftSafety()
		r.fullState.SetRecordBudget(w.sim.recordBudget())
		r.fullState.SetLaneBudget(w.sim.laneBudget())
		w.groupRecords[id] = r
	}
	return r
}

// recordOf returns the record of a key, and adds an empty one if there is none.
func recordOf[K comparable, V any](records map[K]*V, key K) *V {
	if records[key] == nil {
		records[key] = new(V)
	}
	return records[key]
}

// noteLeader reports a second leader of the same term.
func (w *referenceModel) noteLeader(n *simulatedNode, id consensus.GroupID, term uint64) {
	w.sim.eventCounts["leaders"]++
	r := w.groupRecord(id)
	r.lastLeaderAt = w.sim.now
	if o, ok := r.leadersByTerm[term]; ok {
		w.sim.reportViolation("group %d: nodes %d and %d lead term %d", id, o, n.id, term)
	}
	r.leadersByTerm[term] = n.id
}

// checkedMachine passes every entry that a replica applies to the reference model.
type checkedMachine struct {
	consensus.StateMachine
	node           *simulatedNode
	group          consensus.GroupID
	appliedEntries int // the number of entries of the groupRecord that this replica has applied
}

// noteRestored is called when the replica has loaded the state of an index.
func (m *checkedMachine) noteRestored(index uint64) {
	r := m.node.sim.reference.groupRecord(m.group)
	m.appliedEntries = sort.Search(len(r.entries), func(i int) bool { return r.entries[i].index > index })
}

// Apply implements consensus.StateMachine.
func (m *checkedMachine) Apply(now time.Duration, e consensus.Entry) any {
	w := m.node.sim.reference
	r := w.groupRecord(m.group)
	m.node.traceEvent("apply", uint64(m.group)<<48|e.Index, xxhash.Sum64(e.Data), func() string { return describeEntry(m.group, e.Data) })
	if term, known := m.node.disk.store.DurableTerm(uint64(m.group), e.Index); known && term != e.Term {
		m.node.sim.reportViolation("R2: node %d applies entry %d of term %d of group %d, but its disk has an entry of term %d at that index", m.node.id, e.Index, e.Term, m.group, term)
	}
	if g := m.node.hostedGroups[m.group]; g != nil {
		g.observeAppliedEntry(e)
	}
	isNew := m.appliedEntries == len(r.entries)
	w.checkOrAddEntry(m, r, e)
	result := m.StateMachine.Apply(now, e)
	if isNew && m.group == routing.SystemGroup {
		w.applySystemEntry(m.node, r, e, result)
	}
	if at := r.stepsByIndex[e.Index]; at.name != "" && m.node.hostedGroups[m.group] != nil && m.node.hostedGroups[m.group].status.IsLeading {
		m.node.sim.noteStepApplied(m.node, at)
	}
	m.appliedEntries++
	if m.group != routing.SystemGroup && m.appliedEntries%stateCompareInterval == 0 {
		w.compareState(m, r)
	}
	return result
}

// linearizableQuery must see all entries that any node had applied when the query
// arrived.
type linearizableQuery struct {
	query      any
	receivedAt time.Duration
}

// Query implements consensus.StateMachine.
func (m *checkedMachine) Query(now, received time.Duration, query any) any {
	q, ok := query.(linearizableQuery)
	if !ok {
		return m.StateMachine.Query(now, received, query)
	}
	r := m.node.sim.reference.groupRecord(m.group)
	r.requestCount++
	if m.appliedEntries < len(r.entries) && r.entries[m.appliedEntries].firstAppliedAt <= q.receivedAt {
		m.node.sim.reportViolation("S6, R5: node %d answers a query of %s for group %d without entry %d, which another node had applied before the query",
			m.node.id, q.receivedAt, m.group, r.entries[m.appliedEntries].index)
	}
	return m.StateMachine.Query(now, received, q.query)
}

// ExpectQuery implements consensus.StateMachine.
func (m *checkedMachine) ExpectQuery(received time.Duration, query any) {
	if q, ok := query.(linearizableQuery); ok {
		query = q.query
	}
	m.StateMachine.ExpectQuery(received, query)
}

// checkSentMessage reports a message that promises a term, a vote or entries that are not
// on the sender's disk (R2).
func (w *referenceModel) checkSentMessage(n *simulatedNode, id consensus.GroupID, m raftpb.Message) {
	disk := n.disk.store.DurableState(uint64(id))
	wrong := ""
	switch m.Type {
	case raftpb.MsgVote:
		if disk.HardState.Term < m.Term || disk.HardState.Term == m.Term && disk.HardState.Vote != m.From {
			wrong = "requests votes in a term that is not on its disk"
		}
	case raftpb.MsgVoteResp:
		if !m.Reject && (disk.HardState.Term < m.Term || disk.HardState.Term == m.Term && disk.HardState.Vote != m.To) {
			wrong = "gives a vote that is not on its disk"
		}
	case raftpb.MsgAppResp:
		if !m.Reject && m.Index > 0 && n.disk.copiedCommit == 0 {
			n.disk.acknowledgedAs[id] = consensus.ReplicaID(m.From)
		}
		// An acknowledgement of an earlier term can name entries that the disk has
		// replaced since. It does no harm: a quorum without these entries has elected the
		// later leader, so the old leader never counts a quorum for them.
		if !m.Reject && m.Index > disk.LastIndex && m.Term >= disk.HardState.Term {
			wrong = "acknowledges entries that are not on its disk"
		}
	case raftpb.MsgApp, raftpb.MsgHeartbeat:
		if m.Commit > disk.LastIndex {
			wrong = "sends a commit index above the last entry on its disk"
		}
	}
	if wrong != "" {
		w.sim.reportViolation("R2: node %d %s: %s; on disk are %+v and entries up to %d", n.id, wrong, describeMessage(m), disk.HardState, disk.LastIndex)
	}
}

// checkOrAddEntry compares an entry with the one that another replica has applied at the
// same position. A new entry is added and applied to the reference state.
func (w *referenceModel) checkOrAddEntry(m *checkedMachine, r *groupRecord, e consensus.Entry) {
	hash := xxhash.Sum64(fmt.Appendf(bytes.Clone(e.Data), "/%d", e.Term))
	if m.appliedEntries < len(r.entries) {
		if o := r.entries[m.appliedEntries]; o.index != e.Index || o.hash != hash {
			w.sim.reportViolation("group %d: node %d applies at index %d another entry than a replica applied at %d before", m.group, m.node.id, e.Index, o.index)
		}
		return
	}
	if n := len(r.entries); n > 0 && r.entries[n-1].index >= e.Index {
		w.sim.reportViolation("group %d: node %d applies %d after %d", m.group, m.node.id, e.Index, r.entries[n-1].index)
		return
	}
	entry := entryRecord{index: e.Index, hash: hash, firstAppliedAt: w.sim.now}
	if m.group != routing.SystemGroup {
		w.applyNewEntry(r, e)
		if (len(r.entries)+1)%stateCompareInterval == 0 {
			entry.stateHash = hashState(r.fullState.Snapshot())
			if err := r.fullState.Check(); err != nil {
				w.sim.reportViolation("group %d at %d: %v", r.id, e.Index, err)
			}
		}
	}
	r.entries = append(r.entries, entry)
	w.sim.eventCounts["entries"]++
}

// compareState compares the whole state of a replica with the reference state.
func (w *referenceModel) compareState(m *checkedMachine, r *groupRecord) {
	want := r.entries[m.appliedEntries-1].stateHash
	if got := hashState(m.StateMachine.Snapshot()); got != want {
		w.sim.reportViolation("group %d: the state of node %d at index %d differs from that of the reference model", m.group, m.node.id, r.entries[m.appliedEntries-1].index)
	}
	w.sim.eventCounts["states compared"]++
	if sh := m.node.clusterCore.FindShard(m.group); sh != nil {
		if err := sh.CheckLeader(); err != nil {
			w.sim.reportViolation("node %d: %v", m.node.id, err)
		}
	}
}

func hashState(s interface{ Encode(io.Writer) error }) uint64 {
	h := xxhash.New()
	if err := s.Encode(h); err != nil {
		panic(err)
	}
	return h.Sum64()
}

func describeEntry(group consensus.GroupID, data []byte) string {
	var cmd proto.Message = &leasepb.Command{}
	if group == routing.SystemGroup {
		cmd = &shardpb.SystemCommand{}
	}
	if err := proto.Unmarshal(data, cmd); err != nil {
		return err.Error()
	}
	return fmt.Sprint(cmd)
}

// applyNewEntry applies an entry to the reference state and checks its effects.
func (w *referenceModel) applyNewEntry(r *groupRecord, e consensus.Entry) {
	cmd, err := lease.DecodeCommand(e.Data)
	if err != nil {
		w.sim.reportViolation("group %d: entry %d: %v", r.id, e.Index, err)
		return
	}
	var mayExpire []lease.ID
	for _, raw := range cmd.GetExpire().GetLeases() {
		if id := lease.ID(raw); hasLiveLease(r.fullState, id) {
			mayExpire = append(mayExpire, id)
		}
	}
	if c := cmd.GetCreateLease(); c != nil {
		w.leaseLifetime(lease.IDFromBytes(c.Lease)).lockDelay = time.Duration(c.New.GetLockDelayMs()) * time.Millisecond
	}
	if cmd.GetEndLease() != nil {
		w.noteEndOfLease(r, cmd)
	}
	if c := cmd.GetEndLease(); c != nil && c.Forced {
		w.noteForcedEnd(r, c)
	}
	for _, l := range cmd.GetNoteLostLocks().GetLocks() {
		w.noteLoss(grantKey{lockName{l.Lock.Namespace, l.Lock.Lock}, lease.IDFromBytes(l.Lease), l.Token})
	}
	w.sim.pastHolds.noteEntry(cmd)
	w.appliedCommand, w.intentsBeforeEntry = cmd, intentsOf(r.fullState)
	move := moveOfCommand(cmd)
	pending := make(map[lease.TransactionID]*lease.Transaction)
	for n := range r.fullState.Transactions {
		pending[n] = r.fullState.Transaction(n)
	}
	if c := w.followedMoves[move.GetNumber()]; c != nil && c.frozenState != nil {
		for n := range c.frozenState.Transactions { // the entry can activate or thaw them
			pending[n] = c.frozenState.Transaction(n)
		}
	}
	wasFrozen := move != nil && r.fullState.FrozenRange(move.Number) != nil
	blocked := blockedLocks(r.fullState, cmd.GetBatch())
	w.appliedTerm = e.Term
	cancelled := r.findCancelledWait(cmd.GetCancel())
	o := r.fullState.Apply(e.Index, e.Term, cmd)
	w.checkBatchEntry(r, cmd.GetBatch(), &o, blocked)
	w.checkMoveStep(r, wasFrozen, cmd, &o)
	if isCommit(cmd, &o) {
		r.commitCount++
	}
	w.followTransactions(pending, cmd, &o)
	w.followEarlyRounds(r, cmd, &o)
	w.checkSingleLocks(r, cmd, &o)
	w.noteResolvedIntents()
	switch name := operationName(cmd); {
	case isEarlyCommit(cmd, &o):
		r.stepsByIndex[e.Index] = protocolStep{name: earlyCommitStep}
	case w.precedesRecord(cmd.GetPrepare()):
		step := protocolStep{name: earlyPrepareStep}
		if home := w.groupOwning(cmd.GetPrepare().Transaction.HomeHash); home != nil {
			step.group = home.id
		}
		r.stepsByIndex[e.Index] = step
		w.sim.proposeDuplicate(r.id, bytes.Clone(e.Data), 0)
	case cmd.GetAcquire() != nil && len(o.TransactionsToCoordinate) > 0:
		r.stepsByIndex[e.Index] = protocolStep{name: "begin"}
	case slices.Contains(transactionSteps, name):
		r.stepsByIndex[e.Index] = protocolStep{name: name}
		w.sim.proposeDuplicate(r.id, bytes.Clone(e.Data), 0)
	case cmd.GetCopyRecords() != nil:
		w.sim.proposeDuplicate(r.id, bytes.Clone(e.Data), 0.1)
	case move != nil:
		if o.Result.Code == leasepb.Code_OK {
			r.stepsByIndex[e.Index] = protocolStep{name: name, move: move.Number}
		}
		w.sim.proposeDuplicate(r.id, bytes.Clone(e.Data), 0.1)
	}
	if a := cmd.GetAcquire(); a != nil && (o.Result.Code == leasepb.Code_OK || o.Result.Code == leasepb.Code_QUEUED) && w.holdsAnyOf(lease.IDFromBytes(o.Result.Lease), a) {
		w.leaseLifetime(lease.IDFromBytes(o.Result.Lease)).lastJoinedAt = w.sim.now
	}
	if f := cmd.GetForceRelease(); f != nil && f.LockDelayMs != nil && *f.LockDelayMs == 0 && o.Result.Code == leasepb.Code_OK && !o.Result.More {
		if l := w.lockHistories[lockName{f.Lock.Namespace, f.Lock.Lock}]; l != nil {
			l.lockDelays = nil
		}
		w.waiveHolds(lockName{f.Lock.Namespace, f.Lock.Lock}, "force", func(*minimumHold) bool { return true })
	}
	w.followLosses(cmd, &o)
	w.followPlaces(r, cmd, &o, cancelled)
	w.noteDelayedIntents(r.fullState)
	for i := range o.Events {
		w.checkEvent(r, &o.Events[i])
	}
	w.checkPlacesTaken(o.Events)
	w.followRanks(r, cmd, &o)
	w.checkAlternatives(r.fullState, o.Events)
	w.noteOpenedSlots(r.fullState)
	w.checkClosedLocks(r)
	if f := cmd.GetForceRelease(); f != nil && o.Result.More && slices.ContainsFunc(o.Events, func(e lease.Event) bool { return e.Type == leasepb.EventType_EVENT_FORCED }) {
		w.lockHistories[lockName{f.Lock.Namespace, f.Lock.Lock}].partlyForcedAt = w.sim.now
	}
	w.frozenByEntry = nil
	for i := range o.Timers {
		w.noteTimerChange(r, &o.Timers[i])
	}
	w.checkRecordLifetimes(r, cmd, &o)
	for _, c := range cmd.GetCheckpointTimers().GetLeases() {
		timer := lease.TimerID{Kind: lease.TimerLease, Lease: lease.IDFromBytes(c.Lease)}
		w.noteCheckpoint(r, timer, time.Duration(c.RemainingMs)*time.Millisecond)
	}
	for _, c := range cmd.GetCheckpointTimers().GetLockDelays() {
		lock := c.LockDelay.Lock
		timer := lease.TimerID{
			Kind: lease.TimerLockDelay, Namespace: lock.Namespace, Lock: lock.Lock, Number: c.LockDelay.Index,
		}
		w.noteCheckpoint(r, timer, time.Duration(c.RemainingMs)*time.Millisecond)
	}
	if len(o.Events) == 0 {
		switch {
		case o.Result.Code == leasepb.Code_QUEUED && o.Result.Attempt.SendCount == 1:
			w.sim.eventCounts["attempts that joined a queue entry"]++
			w.leaseLifetime(lease.IDFromBytes(cmd.GetAcquire().GetLease())).lastJoinedAt = w.sim.now
		case o.Result.Code == leasepb.Code_QUEUED:
			w.sim.eventCounts["attempts repeated"]++
		case cmd.GetCancel() != nil && o.Result.Cancelled:
			w.sim.eventCounts["attempts that left a shared queue entry"]++
		}
	}
	for _, id := range mayExpire {
		if !hasLiveLease(r.fullState, id) {
			w.checkExpiry(id)
		}
	}
	for _, t := range pending { // at the end, because an Activate can carry out their grants
		if home := w.stateOwningHash(t.ID.HomeHash); t.Committed && home != nil && home.Transaction(t.ID) == nil {
			w.checkForgottenTransaction(t)
		}
	}
	if o.ActiveRangesChanged {
		w.checkMovedLocks(cmd)
	}
}

// noteForcedEnd records for how long the locks of a lease stay taken that another client
// ends.
func (w *referenceModel) noteForcedEnd(r *groupRecord, c *leasepb.EndLease) {
	view, alive := r.fullState.Lease(lease.IDFromBytes(c.Lease))
	if !alive {
		return
	}
	l := w.leaseLifetime(lease.IDFromBytes(c.Lease))
	l.endedByForce, l.forcedDelay = true, time.Duration(max(view.TtlMs, view.PromisedMs))*time.Millisecond
	if time.Duration(view.TtlMs)*time.Millisecond > history.MaxOrdinaryTTL {
		// The locks must stay closed for as long as the client was told that it may work, whatever that was.
		l.forcedDelay = max(history.LongLeaseValidity, l.promisedUntil-w.sim.now)
	}
	if c.LockDelayMs != nil {
		l.forcedDelay = time.Duration(*c.LockDelayMs) * time.Millisecond
	}
}

// followTransactions records the effects of an entry on the transactions that have their
// home in its group.
func (w *referenceModel) followTransactions(pending map[lease.TransactionID]*lease.Transaction, cmd *leasepb.Command, o *lease.Outcome) {
	s := w.sim
	s.eventCounts["transactions begun"] += len(o.TransactionsToCoordinate)
	if d := cmd.GetDecide(); d != nil && o.Result.Code == leasepb.Code_OK {
		s.eventCounts["transactions: "+d.Verdict.String()]++
		t := pending[lease.TransactionID{HomeHash: d.Transaction.HomeHash, Number: d.Transaction.Number}]
		if d.Verdict == leasepb.Verdict_VERDICT_COMMIT {
			w.noteCommit(t.Lease, t.Owner, d.Locks)
			return
		}
	}
	if isEarlyCommit(cmd, o) {
		a := cmd.GetAcquire()
		w.noteCommit(lease.IDFromBytes(a.Lease), a.OneShot.Owner, a.EarlyRound.Votes)
		return
	}
	for _, n := range o.DecidedTransactions {
		if d := cmd.GetDecide(); d != nil && d.Detail != datagroup.WithdrawnDetail {
			continue // the request may still use its whole wait
		}
		if moveOfCommand(cmd) != nil {
			continue // the move restarts the transaction with a new number
		}
		w.noteStoppedWait(pending[n].Lease, pending[n].Owner)
	}
	s.eventCounts["drop commands"] += min(1, len(cmd.GetRemoteLeasesDropped().GetAcks()))
	s.eventCounts["remote leases without locks"] += len(o.EmptyRemoteLeases)
	if len(o.DecidedTransactions) > 0 && cmd.GetEndLease() != nil || cmd.GetExpire() != nil {
		s.eventCounts["leases that ended during a transaction"] += len(o.DecidedTransactions)
	}
}

// noteCommit records that the voted locks must be granted, unless the lease ends first.
func (w *referenceModel) noteCommit(of lease.ID, owner string, votes []*leasepb.PreparedLock) {
	for _, v := range votes {
		k := grantKey{lockName{v.Namespace, v.Lock}, of, v.Token}
		if known := w.grantRecord(k); !known.wasGranted {
			known.isDecided = true
			w.beginHold(k, w.sim.trackedAcquire(owner))
			isSettled := func() bool { return known.wasGranted || w.leaseLifetime(of).endedAt != 0 }
			w.expectWithinSecond("grants that reached other groups", k, isSettled)
		}
	}
}

// checkSingleLocks reports a transaction or an intent for a single lock. An intent refuses all other clients,
// even of a shared lock. All leases of a simulation are from format 6, so no old record can require one.
func (w *referenceModel) checkSingleLocks(r *groupRecord, cmd *leasepb.Command, o *lease.Outcome) {
	for _, id := range o.TransactionsToCoordinate {
		if t := r.fullState.Transaction(id); t != nil && len(t.Locks) == 1 {
			w.sim.reportViolation("R29: acquire %s of a single lock begins transaction %s", t.Owner, id)
		}
	}
	if a := cmd.GetPrepare().GetAcquire(); a != nil && w.sim.trackedAcquire(a.Owner).isForSingleLock {
		w.sim.reportViolation("R29: acquire %s of a single lock is prepared", a.Owner)
	}
}

// checkForgottenTransaction is called when the record of a committed transaction is
// removed. Participants can no longer ask for the outcome, so each grant was carried out
// or its lease has ended.
func (w *referenceModel) checkForgottenTransaction(t *lease.Transaction) {
	w.countOmittedFinishes(t.ID)
	for i, r := range t.Locks {
		name := lockName{r.Namespace, r.Lock}
		if known := w.grantRecord(grantKey{name, t.Lease, t.Tokens[i]}); known.isDecided && !known.wasGranted && w.leaseLifetime(t.Lease).endedAt == 0 {
			w.sim.reportViolation("S5: the record of transaction %s is deleted, but its grant of %v was never carried out", t.ID, name)
		}
	}
}

// expectWithinSecond reports a violation unless done returns true within a second. It is
// used for effects in another group, and only in runs without faults.
func (w *referenceModel) expectWithinSecond(effect string, k grantKey, done func() bool) {
	s := w.sim
	if !s.cfg.WithoutFaults || s.cfg.startFaults != nil || s.cfg.turnDuration > 0 {
		return
	}
	s.scheduleAfter(time.Second, func() {
		if !done() && s.now-w.lastMoveStepAt < time.Second {
			w.expectWithinSecond(effect, k, done) // a frozen range serves no requests (R7)
			return
		}
		s.eventCounts[effect]++
		if !done() {
			s.reportViolation("%s: %+v did not within a second", effect, k)
		}
	})
}

// checkGroupsEmpty returns an error if a data group still stores more than idempotency
// keys, the records of lanes, ranks and histories.
func (w *referenceModel) checkGroupsEmpty() error {
	for id := range w.groupRecords {
		if id == routing.SystemGroup || w.topology.Group(id) == nil { // checkRemovedGroup has checked a removed one
			continue
		}
		st := w.groupRecords[id].fullState.Stats()
		st.IdempotencyKeys, st.KeyBytes, st.Bytes, st.Lanes, st.LaneBytes, st.HistoryBytes = 0, 0, 0, 0, 0, 0
		st.KeptRunBytes = 0
		if st != w.statsOfRanks(w.groupRecords[id].fullState) {
			return fmt.Errorf("group %d is not empty: %+v", id, st)
		}
	}
	return nil
}
