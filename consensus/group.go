package consensus

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/raft/v3/raftpb"

	"lockd/consensus/storage"
	"lockd/consensus/transport"
)

// Bounds of a group's inbox. Messages beyond the bound are dropped, as if the network had
// lost them; proposals and queries fail with ErrOverloaded.
const (
	maxQueuedMessages = 8192
	maxQueuedRequests = 65536
	maxQueuedChanges  = 64
	maxQueuedTicks    = 2 // more would let a slow loop start an election
)

// ReplicaStatus is the status of a replica at one moment.
type ReplicaStatus struct {
	Leader NodeID // 0: not known
	Term   uint64
	// IsLeading is set while this replica leads and StateMachine.StartLeading was called.
	IsLeading bool
	// Voters and Learners are the members in the configuration that this replica has
	// applied. They are empty until it has its first snapshot. While several members change
	// together, Voters has the old and the new ones.
	Voters, Learners []NodeID
	ReplicaIDs       []uint64 // the ReplicaID of each voter and learner
	// IsReplacement is set while the member on this node is an earlier replica, whose log this one continues.
	IsReplacement bool
	// IsChangingMembers is set while a MemberChange is under way, as far as this replica
	// knows. The leader refuses another one until then.
	IsChangingMembers bool
}

// Equal reports whether two statuses of one replica are the same. IsReplacement follows from ReplicaIDs.
func (s ReplicaStatus) Equal(o ReplicaStatus) bool {
	return s.Leader == o.Leader && s.Term == o.Term && s.IsLeading == o.IsLeading &&
		s.IsChangingMembers == o.IsChangingMembers && slices.Equal(s.Voters, o.Voters) &&
		slices.Equal(s.Learners, o.Learners) && slices.Equal(s.ReplicaIDs, o.ReplicaIDs)
}

// Group runs this node's replica of one raft group. Its goroutine, runLoop, owns the Replica and the StateMachine, so
// neither needs a lock.
//
// Other goroutines never call them. They add proposals, queries, messages and ticks to the inbox, and wake the loop.
// The loop takes the whole inbox, runs one turn of the Replica, and hands the messages to the transport and the writes
// to the store. Whatever arrives meanwhile forms the next turn, so batches grow with the load. Results return through
// callbacks, which usually run on the loop and must not block. After each turn, the loop publishes the status and the
// indexes in atomic fields.
//
// All methods may be called from any goroutine, and do not block.
type Group struct {
	id         GroupID
	node       *Node
	replica    *Replica
	startedAt  time.Duration
	wakeSignal chan struct{}
	loopEnded  chan struct{}
	// sendBuffer is reused by each turn.
	sendBuffer []transport.GroupMessage

	mu            sync.Mutex
	inbox         ReplicaInbox
	idleState     IdleState // after the last turn; only the loop writes it
	stopRequested bool      // the loop must end after its next turn
	// statusWatchers are called once each, when the status changes next.
	statusWatchers map[*func()]struct{}
	isStopped      bool
	// postedReports are the tasks of postReport that are in the inbox.
	postedReports map[peerReport]struct{}

	observeApply func(time.Duration) // gets the duration of turns that applied entries

	queuedProposalCount atomic.Int64 // proposals that left the inbox and are not appended yet
	publishedStatus     atomic.Pointer[ReplicaStatus]
	// publishedProgress is the progress at the last tick. progressBuffer is used to build
	// the next one.
	publishedProgress atomic.Pointer[[]PeerProgress]
	progressBuffer    []PeerProgress
	paceTracker       *paceTracker
	publishedIndexes  struct{ applied, commit atomic.Uint64 }
	lastContact       atomic.Int64 // Replica.LastContact
	groupMetrics      GroupMetrics

	backgroundWork sync.WaitGroup // goroutines and writes that the loop has started
}

// GroupMetrics has the group's metrics since the process started.
type GroupMetrics struct {
	Proposals     atomic.Uint64
	SnapshotBytes atomic.Uint64 // size of the newest snapshot
	LogBytes      atomic.Uint64 // size of the entries that were applied since then
}

func newGroup(n *Node, r *Replica) *Group {
	g := &Group{
		id: r.group, node: n, replica: r, startedAt: n.Now(),
		observeApply:   func(time.Duration) {},
		wakeSignal:     make(chan struct{}, 1),
		loopEnded:      make(chan struct{}),
		statusWatchers: make(map[*func()]struct{}),
		postedReports:  make(map[peerReport]struct{}),
		paceTracker:    newPaceTracker(r.config.Heartbeat, r.config.ElectionTimeout),
	}
	st := r.Status()
	g.publishedStatus.Store(&st)
	return g
}

// ID returns the group's id.
func (g *Group) ID() GroupID { return g.id }

// Propose queues p for the log. p.Done is called exactly once.
func (g *Group) Propose(p Proposal) {
	if err := g.addToInbox(func(in *ReplicaInbox) bool {
		return appendWithin(&in.Proposals, maxQueuedRequests-int(g.queuedProposalCount.Load()), p)
	}); err != nil {
		p.Done(nil, err)
	}
}

// ChangeMember queues a change of the members.
func (g *Group) ChangeMember(c MemberChangeRequest) {
	if err := g.addToInbox(func(in *ReplicaInbox) bool {
		return appendWithin(&in.MemberChanges, maxQueuedChanges, c)
	}); err != nil {
		c.Done(err)
	}
}

// Query sends a linearizable query to the state machine. done gets the result, or a
// *NotLeaderError if this replica does not lead.
func (g *Group) Query(q any, done func(any, error)) { g.enqueueQuery(q, false, done) }

// QueryStale queries the state of this replica, which may be out of date. It needs no
// leader.
func (g *Group) QueryStale(q any, done func(any, error)) { g.enqueueQuery(q, true, done) }

func (g *Group) enqueueQuery(q any, stale bool, done func(any, error)) {
	query := Query{MachineQuery: q, ReceivedAt: g.node.Now(), AllowStale: stale, Done: done}
	if err := g.addToInbox(func(in *ReplicaInbox) bool {
		return appendWithin(&in.Queries, g.replica.admission.queryBound(q), query)
	}); err != nil {
		done(nil, err)
	}
}

// TransferLeader asks another replica to take over, if this one leads. Status shows
// whether it did. If Progress shows that the other one cannot lead immediately, nothing happens,
// and the error is ErrCannotTakeOver.
func (g *Group) TransferLeader(to NodeID) error {
	if !CanTakeOver(g.Progress(), to) {
		return ErrCannotTakeOver
	}
	g.postReport(peerReport{reportTransferWanted, to}, func(now time.Duration) { g.replica.TransferLeader(now, to) })
	return nil
}

// Status returns the last published status of this replica.
func (g *Group) Status() ReplicaStatus { return *g.publishedStatus.Load() }

// Progress returns the progress of the other members at the last tick, in the order of
// their ids, or nil if this replica does not lead. The caller must not change it.
func (g *Group) Progress() []PeerProgress {
	if p := g.publishedProgress.Load(); p != nil {
		return *p
	}
	return nil
}

// AppliedIndex returns the index up to which this replica has applied entries.
func (g *Group) AppliedIndex() uint64 { return g.publishedIndexes.applied.Load() }

// CommitIndex returns the index up to which this replica knows entries to be committed.
func (g *Group) CommitIndex() uint64 { return g.publishedIndexes.commit.Load() }

// SinceLastContact returns for how long this replica has had no message from a leader or, if it leads, from a quorum.
// Before its first contact, that is the age of the node.
func (g *Group) SinceLastContact() time.Duration {
	return g.node.Now() - time.Duration(g.lastContact.Load())
}

// Uptime returns for how long this replica has been running in this process.
func (g *Group) Uptime() time.Duration { return g.node.Now() - g.startedAt }

// RefusedMessages returns the number of invalid raft messages that this replica has
// refused since the process started.
func (g *Group) RefusedMessages() uint64 { return g.replica.RefusedMessages() }

// Metrics returns the group's metrics.
func (g *Group) Metrics() *GroupMetrics { return &g.groupMetrics }

// OnStatusChange calls f once, on another goroutine, when Status changes next. After cancel, which
// may be called more than once, only a call that is on its way can still come.
func (g *Group) OnStatusChange(f func()) (cancel func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.statusWatchers[&f] = struct{}{}
	return func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		delete(g.statusWatchers, &f)
	}
}

// PostTask calls f on the group's goroutine, even if the group's queues are full. f must
// be short. A stopped group does not call it.
func (g *Group) PostTask(f func(now time.Duration)) {
	// The error is ignored: a stopped group needs no events.
	_ = g.addToInbox(func(in *ReplicaInbox) bool {
		in.PostedTasks = append(in.PostedTasks, f)
		return true
	})
}

// peerReport is an event about another node that can recur without limit.
type peerReport struct {
	kind peerReportKind
	node NodeID
}

type peerReportKind int

const (
	reportUnreachable peerReportKind = iota
	reportDisconnected
	reportTransferWanted
	reportLinked
)

// postReport is PostTask, unless the same report is in the inbox already. Reports would otherwise
// pile up while the loop waits for a read from a hung disk.
func (g *Group) postReport(report peerReport, f func(now time.Duration)) {
	_ = g.addToInbox(func(in *ReplicaInbox) bool { // as in PostTask
		if _, isPosted := g.postedReports[report]; !isPosted {
			g.postedReports[report] = struct{}{}
			in.PostedTasks = append(in.PostedTasks, f)
		}
		return true
	})
}

// postMessage drops the message if the inbox is full or the group has stopped. raft tolerates lost messages.
func (g *Group) postMessage(m *raftpb.Message) {
	now := g.node.Now()
	g.mu.Lock()
	if g.isStopped || len(g.inbox.Messages) >= maxQueuedMessages {
		g.mu.Unlock()
		return
	}
	needsTurn := g.inbox.AddMessage(now, m, g.idleState)
	g.mu.Unlock()
	if needsTurn {
		wakeLoop(g.wakeSignal)
	} else if m.Type == raftpb.MsgHeartbeat {
		g.lastContact.Store(int64(now)) // or stale reads would seem up to a tick older than they are
	}
}

// setIdleState is called after each turn. Messages that arrived during the turn were judged by the former state.
func (g *Group) setIdleState(state IdleState) {
	if state == g.idleState {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.idleState = state
	if len(g.inbox.Messages) > 0 {
		wakeLoop(g.wakeSignal)
	}
}

func (g *Group) postTick() {
	_ = g.addToInbox(func(in *ReplicaInbox) bool {
		in.Ticks = min(in.Ticks+1, maxQueuedTicks)
		return true
	})
}

func (g *Group) postDurableWrite(seq uint64) {
	_ = g.addToInbox(func(in *ReplicaInbox) bool {
		in.LastDurableWrite = max(in.LastDurableWrite, seq)
		return true
	})
}

// addToInbox calls add with the inbox and wakes the loop. If add returns false, the error
// is ErrOverloaded.
func (g *Group) addToInbox(add func(*ReplicaInbox) bool) error {
	g.mu.Lock()
	switch {
	case g.isStopped:
		g.mu.Unlock()
		return ErrStopped
	case !add(&g.inbox):
		g.mu.Unlock()
		return ErrOverloaded
	}
	g.mu.Unlock()
	wakeLoop(g.wakeSignal)
	return nil
}

// appendWithin appends an item to a queue, or returns false if the queue has reached its bound.
func appendWithin[T any](queue *[]T, bound int, item T) bool {
	if len(*queue) >= bound {
		return false
	}
	*queue = append(*queue, item)
	return true
}

// wakeLoop sends a signal to a loop through a channel with room for one.
func wakeLoop(signal chan<- struct{}) {
	select {
	case signal <- struct{}{}:
	default: // the loop has a signal already
	}
}

// runLoop is the group's goroutine. It runs the turns of the replica and carries out
// their actions.
func (g *Group) runLoop() {
	defer close(g.loopEnded)
	defer g.node.failOnPanic(g.id)
	wakeup := time.NewTimer(time.Hour)
	defer wakeup.Stop()
	var in ReplicaInbox
	for {
		select {
		case <-g.wakeSignal:
		case <-wakeup.C:
		}
		g.yieldBeforeTurn()
		var isLastTurn bool
		in, isLastTurn = g.swapInbox(in)
		now := g.node.Now()
		out := g.runTurn(now, &in)
		g.performActions(out)
		if isLastTurn {
			g.replica.Stop(now)
			return
		}
		g.publishStatus()
		g.setIdleState(out.Idle)
		g.groupMetrics.LogBytes.Store(g.replica.snapshotSchedule.bytesSinceLast)
		if in.Ticks > 0 {
			g.publishProgress(now)
		}
		g.replica.reuseLists(out)
		if out.HasMoreWork {
			wakeLoop(g.wakeSignal)
		}
		if out.NextWakeup != 0 {
			wakeup.Reset(max(0, out.NextWakeup-now))
		}
	}
}

// runTurn adds to the inbox what the node knows about its own health, and has the replica process it.
func (g *Group) runTurn(now time.Duration, in *ReplicaInbox) *ReplicaActions {
	in.ResumedAt = g.node.standstillDetector.DetectStandstill(now)
	in.DiskStallTime = g.node.DiskStallTime()
	g.groupMetrics.Proposals.Add(uint64(len(in.Proposals)))
	appliedBefore := g.replica.applied.Index
	out := g.replica.ProcessInbox(now, in)
	if g.replica.applied.Index > appliedBefore {
		g.observeApply(g.node.Now() - now)
	}
	return out
}

// swapInbox returns the inbox, and replaces it with an empty one that reuses the slices of used. They are cleared, so
// that they do not keep the data of completed requests alive.
func (g *Group) swapInbox(used ReplicaInbox) (in ReplicaInbox, isLastTurn bool) {
	clear(used.Messages)
	clear(used.Proposals)
	clear(used.MemberChanges)
	clear(used.Queries)
	clear(used.PostedTasks)
	g.mu.Lock()
	defer g.mu.Unlock()
	in = g.inbox
	clear(g.postedReports)
	g.inbox = ReplicaInbox{
		Messages: used.Messages[:0], Proposals: used.Proposals[:0], MemberChanges: used.MemberChanges[:0],
		Queries: used.Queries[:0], PostedTasks: used.PostedTasks[:0], arrivals: used.arrivals[:0],
	}
	return in, g.stopRequested
}

// performActions carries out the actions of a turn. Messages leave before the write
// begins, so that followers and this node write at the same time.
func (g *Group) performActions(out *ReplicaActions) {
	g.node.sendMessages(g, out.Messages)
	g.node.storeWriter.submitWrites(g, out.Writes)
	if request := out.TakeSnapshot; request != nil {
		g.backgroundWork.Go(func() { g.takeSnapshot(request) })
	}
	if meta := out.InstallSnapshot; meta != nil {
		g.backgroundWork.Go(func() { g.installSnapshot(*meta) })
	}
}

// takeSnapshot writes a snapshot. Like installSnapshot, it runs beside the loop, which must keep sending heartbeats.
func (g *Group) takeSnapshot(request *SnapshotRequest) {
	meta := request.Meta
	if err := WriteSnapshot(g.node.store, g.id, &meta, request.State); err != nil {
		g.node.reportFatal(err)
		return
	}
	g.groupMetrics.SnapshotBytes.Store(meta.SizeBytes)
	g.node.log.Info().Uint64("group", uint64(g.id)).Uint64("index", meta.Index).Uint64("bytes", meta.SizeBytes).
		Msg("snapshot taken")
	g.PostTask(func(now time.Duration) { g.replica.SnapshotWritten(now, meta) })
}

func (g *Group) installSnapshot(meta storage.SnapshotMeta) {
	install, err := ReadSnapshot(g.node.store, g.id, meta, g.replica.stateMachine)
	if err != nil {
		g.node.reportFatal(err)
		return
	}
	g.node.log.Info().Uint64("group", uint64(g.id)).Uint64("index", meta.Index).Uint64("bytes", meta.SizeBytes).
		Msg("snapshot installed")
	g.PostTask(func(now time.Duration) { g.replica.SnapshotRestored(now, meta, install) })
}

// publishStatus makes the state after a turn visible to other goroutines.
func (g *Group) publishStatus() {
	g.publishedIndexes.applied.Store(g.replica.AppliedIndex())
	g.publishedIndexes.commit.Store(g.replica.CommitIndex())
	g.lastContact.Store(int64(g.replica.LastContact()))
	g.queuedProposalCount.Store(int64(g.replica.QueuedProposalCount()))
	old, s := g.publishedStatus.Load(), g.replica.Status()
	if s.Equal(*old) {
		return
	}
	g.publishedStatus.Store(&s)
	if s.IsLeading && !old.IsLeading {
		g.node.log.Info().Uint64("group", uint64(g.id)).Uint64("term", s.Term).Msg("leading")
	}
	g.notifyStatusWatchers()
}

// notifyStatusWatchers calls the watchers on another goroutine: there may be thousands, and each may send a request.
func (g *Group) notifyStatusWatchers() {
	g.mu.Lock()
	watchers := slices.Collect(maps.Keys(g.statusWatchers))
	clear(g.statusWatchers)
	g.mu.Unlock()
	if len(watchers) == 0 {
		return
	}
	g.backgroundWork.Go(func() {
		for _, f := range watchers {
			(*f)()
		}
	})
}

func (g *Group) publishProgress(now time.Duration) {
	g.progressBuffer = g.replica.appendProgress(now, g.progressBuffer[:0])
	g.paceTracker.tick(g.replica.leadership.leadingTerm, g.progressBuffer)
	if slices.Equal(g.progressBuffer, g.Progress()) {
		return
	}
	p := slices.Clone(g.progressBuffer)
	g.publishedProgress.Store(&p)
}

// stop ends the loop, and fails the requests that are left in the inbox.
func (g *Group) stop() {
	g.mu.Lock()
	g.stopRequested = true
	g.mu.Unlock()
	wakeLoop(g.wakeSignal)
	<-g.loopEnded
	g.mu.Lock()
	g.isStopped = true
	left := g.inbox
	g.inbox = ReplicaInbox{}
	g.mu.Unlock()
	left.FailRequests()
}

// FailRequests fails all requests in the inbox with ErrStopped. It is for the inbox of a replica that has stopped.
func (in *ReplicaInbox) FailRequests() {
	failProposals(in.Proposals, ErrStopped)
	for _, c := range in.MemberChanges {
		c.Done(ErrStopped)
	}
	for _, q := range in.Queries {
		q.Done(nil, ErrStopped)
	}
}
