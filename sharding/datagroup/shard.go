package datagroup

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/consensus"
	"lockd/internal/overload"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/metrics"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// proposalRetryPause is the pause before a leader proposes a command again that its group
// has refused, because it was overloaded or about to change its leader.
const proposalRetryPause = 50 * time.Millisecond

// Config configures the data groups of a node.
type Config struct {
	ElectionTimeout time.Duration
	// EntryBudget is passed to lease.State.SetRecordBudget.
	EntryBudget int
	// LaneBudget is passed to lease.State.SetLaneBudget.
	LaneBudget int64
	// TransactionPhase, if set, is called by any goroutine with the duration of each
	// phase of a transaction.
	TransactionPhase func(phase string, took time.Duration)
	// HoldEnded, if set, is called by the goroutine of a group that this node leads when a lock
	// loses a holder, with the type of the event and the time since the grant. It must not block.
	HoldEnded func(namespace string, how leasepb.EventType, held time.Duration)
	// HoldExpired, if set, is called in the same way with the event of each expiry, which it must not keep.
	HoldExpired func(*lease.Event)
	// NamedLocks, if set, have metrics of their own.
	NamedLocks *NamedLocks
	// Host runs scans and counts refusals; sharding.Open sets it. Without one, scans run on the group's goroutine.
	Host overload.Host
}

// Shard is the state machine of a data group on this node. It joins the pure lease.State, which is the same on all
// replicas, to what needs a clock or a caller.
//
// Every replica applies each entry to State, and records the events for watchers. A replica that leads also has a
// shardLeader, which gets the outcome of each entry. It runs the timers, and keeps the calls of queued acquires open
// until a later entry grants them. It never changes State itself: when a lease expires, it proposes a command
// (CollectProposals), which returns through Apply on all replicas.
//
// A Shard belongs to the goroutine of its group. Other goroutines may read EventFeed and Metrics.
type Shard struct {
	id            consensus.GroupID
	initialRanges []*leasepb.HashRange // the ranges that the group owns when its log begins
	FirstCounter  uint64               // of a group that replaces a lost one (R16)
	ClusterID     string               // keeps the cache of another cluster out
	config        Config
	policy        *overload.Policy
	// requests sends the leader's requests to other groups.
	requests *routing.Requests

	State     *lease.State
	EventFeed *eventFeed
	leader    *shardLeader // nil unless this replica leads
	places    leftPlaces   // empty unless this replica leads
	Metrics   Metrics
	// lockSummaries has an element for each of Config.NamedLocks, which is nil unless this replica leads the lock.
	// Other goroutines read it.
	lockSummaries []atomic.Pointer[lease.LockSummary]
	// jobsSample is the result of JobsSample.
	jobsSample atomic.Pointer[metrics.JobsSample]
	// lastLedTerm is the last term that this replica has led since the process started, or 0.
	lastLedTerm uint64
	// hasNewFormat is the result of HasNewFormat.
	hasNewFormat bool
	// checkedCommands caches the commands that were decoded for a check, until Apply takes them. The key is the
	// address of the entry's first byte. That is safe because the data of an entry never change.
	checkedCommands map[*byte]*leasepb.Command
	checkedBytes    int // of their entries
	openScans       int // that Config.Host has not finished
}

// NewShard returns the replica of a data group that has applied no entry. The first leader claims the
// given ranges.
func NewShard(id consensus.GroupID, ranges []*leasepb.HashRange, c Config, r *routing.Requests) *Shard {
	s := &Shard{id: id, initialRanges: ranges, config: c, requests: r, State: lease.New(), EventFeed: newEventFeed()}
	s.policy = s.newOverloadPolicy()
	s.checkedCommands = make(map[*byte]*leasepb.Command)
	s.State.SetRecordBudget(c.EntryBudget)
	s.State.SetLaneBudget(c.LaneBudget)
	s.Metrics.LatestStats.Store(&lease.Stats{})
	s.Metrics.LatestUsage.Store(&lease.Usage{})
	s.lockSummaries = make([]atomic.Pointer[lease.LockSummary], len(c.NamedLocks.all()))
	return s
}

// Bounds for Shard.checkedCommands. Without them it would leak, because Apply never takes an entry that has arrived
// twice or was replaced by another leader.
const (
	maxCheckedCommands = 512
	maxCheckedBytes    = 1 << 20
)

// CheckEntry implements consensus.StateMachine. It keeps an entry that cannot be decoded out of the log, where it would
// stop the replica after every restart.
func (s *Shard) CheckEntry(data []byte) error {
	cmd, err := lease.DecodeCommand(data)
	if err != nil {
		return err
	}
	s.keepDecoded(data, cmd)
	return nil
}

// keepDecoded saves Apply from decoding a command again.
func (s *Shard) keepDecoded(data []byte, cmd *leasepb.Command) {
	if len(s.checkedCommands) == maxCheckedCommands || s.checkedBytes+len(data) > maxCheckedBytes {
		clear(s.checkedCommands)
		s.checkedBytes = 0
	}
	s.checkedCommands[&data[0]] = cmd
	s.checkedBytes += len(data)
}

// decodeProposal returns the command of a proposal, which a leader examines several times.
func (s *Shard) decodeProposal(data []byte) (*leasepb.Command, error) {
	if len(data) > 0 && s.checkedCommands[&data[0]] != nil {
		return s.checkedCommands[&data[0]], nil
	}
	cmd, err := lease.DecodeCommand(data)
	if err == nil {
		s.keepDecoded(data, cmd)
	}
	return cmd, err
}

// decodeEntry returns the command of an entry, and removes it from the cache. data must not be empty.
func (s *Shard) decodeEntry(data []byte) (*leasepb.Command, error) {
	if cmd := s.checkedCommands[&data[0]]; cmd != nil {
		s.forgetDecoded(data)
		return cmd, nil
	}
	return lease.DecodeCommand(data)
}

// forgetDecoded undoes keepDecoded.
func (s *Shard) forgetDecoded(data []byte) {
	delete(s.checkedCommands, &data[0])
	s.checkedBytes -= len(data)
}

// Apply implements consensus.StateMachine. On a leader, it returns the result of handleApplied, which may be one that
// is still to come. On other replicas, it returns a *leasepb.Result, which is nil if no request waits for it.
func (s *Shard) Apply(now time.Duration, e consensus.Entry) any {
	cmd, err := s.decodeEntry(e.Data)
	if err != nil {
		panic(routing.UndecodableEntry(e.Index, err))
	}
	isFirst, formatBefore := !s.State.IsInitialized(), s.State.Format()
	apply := s.State.Apply
	if s.leader == nil && e.DropsResult {
		apply = s.State.ApplyWithoutResult
	}
	outcome := apply(e.Index, e.Term, cmd)
	isFormatRaised := s.State.Format() != formatBefore
	if isFormatRaised && !isFirst {
		s.hasNewFormat = true
	}
	for i := range outcome.Events {
		s.EventFeed.recordEvent(now, &outcome.Events[i])
	}
	s.Metrics.statsOutdated = true
	if ranges := activatedRanges(cmd); outcome.ActiveRangesChanged && ranges != nil {
		s.EventFeed.noteMovedRanges(ranges, s.State.Counter())
	}
	s.observeNamedLocks(e.Term, &outcome, isFirst || isFormatRaised)
	if s.leader == nil {
		if outcome.Result != nil { // a former leader may still return it to a client, but has no timers
			markExpiriesUnknown(outcome.Result)
		}
		return outcome.Result
	}
	s.observeJobs(isFirst || outcome.ActiveRangesChanged)
	s.countEvents(outcome.Events)
	s.places.noteEntry(now, cmd, &outcome)
	return s.leader.handleApplied(now, e.ProposedAt, cmd, &outcome)
}

// StartLeading implements consensus.StateMachine. The new leader rebuilds its timers from State, and resumes the
// transactions that earlier leaders have left open.
func (s *Shard) StartLeading(now time.Duration, term uint64) {
	s.leader = newShardLeader(s, now, term)
	s.lastLedTerm = term
	s.publishNamedLocks()
	s.publishJobs()
	s.Metrics.oldestIntent.Store(0)
	s.leader.coordinator.resumeTransactions(func(uint64) bool { return true })
	s.leader.participant.startResolvers()
}

// StopLeading implements consensus.StateMachine. It fails the requests that wait here, so that their senders look for
// the next leader.
func (s *Shard) StopLeading() {
	s.places.forgetAll()
	l := s.leader
	s.leader = nil
	s.publishNamedLocks()
	s.jobsSample.Store(nil)
	l.failAllRequests()
}

// CollectProposals implements consensus.StateMachine. It returns the commands that the leader's timers and transactions
// need now, and when to call it again.
func (s *Shard) CollectProposals(now, resumed time.Duration) (proposals []consensus.Proposal, wake time.Duration) {
	if s.Metrics.statsOutdated {
		s.Metrics.statsOutdated = false
		s.publishStats()
	}
	if s.leader == nil {
		return nil, 0
	}
	return s.leader.collectProposals(now, resumed)
}

// ExpectQuery implements consensus.StateMachine: a lease does not expire while a keepalive
// that arrived in time waits for its confirmation.
func (s *Shard) ExpectQuery(received time.Duration, query any) {
	k, ok := query.(*shardpb.KeepaliveQuery)
	if !ok || s.leader == nil {
		return
	}
	for id := range slices.Chunk(k.Leases, len(lease.ID{})) {
		s.leader.timers.leaseTimers.expectRenewal(received, lease.ID(id))
	}
}

// queryReply is the reply to a query: a message, an error, or the promise of one of them.
type queryReply struct {
	message proto.Message
	err     error
	pending *routing.Promise
}

// settle passes the reply on to a promise, as soon as it is known.
func (r queryReply) settle(promise *routing.Promise) {
	if r.pending != nil {
		r.pending.Then(promise.Settle)
		return
	}
	promise.Settle(r.message, r.err)
}

// Query implements consensus.StateMachine. Its result is for routing.ReplicaCall.Applied.
func (s *Shard) Query(now, received time.Duration, query any) any {
	r := s.dispatchQuery(now, received, query)
	if r.pending != nil {
		return r.pending
	}
	return cmp.Or[any](r.err, r.message)
}

// dispatchQuery calls the handler of a query. A handler may use s.leader, unless its query can be sent as a stale one.
func (s *Shard) dispatchQuery(now, received time.Duration, query any) queryReply {
	switch q := query.(type) {
	case *shardpb.KeepaliveQuery:
		return queryReply{message: s.leader.renewLeases(now, received, q)}
	case *shardpb.HeldLocksQuery:
		return s.checkHeldLocks(now, q)
	case *shardpb.LockQuery:
		if q.Wait {
			return s.awaitLock(now, q)
		}
		return s.readLock(now, q)
	case *shardpb.HistoryQuery:
		return s.readHistory(q)
	case *shardpb.EventsQuery:
		return s.readEvents(now, q)
	case StaleLockQuery:
		if !s.ownsNamespace(q.Namespace) {
			return queryReply{err: lease.ErrWrongGroup}
		}
		return queryReply{message: s.State.LockAfter(q.Namespace, q.Lock, q.HoldersAfter)}
	case *shardpb.LeaseQuery:
		return s.readLease(now, q)
	case routing.CheckpointQuery:
		return s.leader.checkpoints.checkpointAll(now)
	case *shardpb.CheckpointQuery:
		return s.leader.checkpoints.checkpointRanges(now, q.Ranges)
	case *shardpb.ChangeTTL:
		return s.leader.changeTTL(now, received, q)
	case *shardpb.LocksQuery:
		return s.listLocks(now, q)
	case *shardpb.LeasesQuery:
		return s.listLeases(now, q)
	case *shardpb.NamespacesQuery:
		return s.listNamespaces(now, q)
	case *shardpb.JobsQuery:
		return s.listJobs(now, q)
	case *shardpb.WaitsQuery:
		return s.listWaits(now, q)
	case *shardpb.NewWorkQuery:
		return s.checkNewWork(q)
	case *shardpb.ConfirmLeaseQuery:
		return s.leader.confirmLease(now, q)
	case *shardpb.TransactionQuery:
		return s.leader.coordinator.answerStatusQuery(q)
	case *shardpb.IdleLeasesQuery:
		return s.leader.trimRegistrations(q)
	case *shardpb.RemoteLeaseQuery:
		return s.readRemoteLease(now, q)
	case *shardpb.TransactionsQuery:
		return queryReply{message: s.leader.inFlight(now)}
	case *shardpb.MembersQuery:
		// The caller adds the members.
		return queryReply{message: &shardpb.Members{Namespaces: uint64(s.State.Stats().Namespaces)}}
	case *shardpb.CountQuery:
		return queryReply{message: s.countInRanges(q)}
	case *shardpb.ExportedChunkQuery:
		return s.leader.exportChunk(q)
	case *shardpb.BackupQuery:
		return s.leader.answerBackupQuery(now, q)
	}
	return queryReply{err: fmt.Errorf("group %d does not implement the query %T", s.id, query)}
}

// Snapshot implements consensus.StateMachine.
func (s *Shard) Snapshot() consensus.Snapshot {
	s.hasNewFormat = false
	return s.State.Snapshot()
}

// HasNewFormat implements consensus.StateMachine.
func (s *Shard) HasNewFormat() bool { return s.hasNewFormat }

// Restore implements consensus.StateMachine. It decodes a snapshot beside the goroutine of the group, so only install
// may change the Shard.
func (s *Shard) Restore(r io.Reader) (install func(), err error) {
	state, err := lease.DecodeSnapshot(r)
	if err != nil {
		return nil, err
	}
	state.SetRecordBudget(s.config.EntryBudget)
	state.SetLaneBudget(s.config.LaneBudget)
	return func() {
		s.State = state
		s.Metrics.statsOutdated = true
		s.EventFeed.resetToIndex(state.Counter())
	}, nil
}

// ServeCommand proposes a command that another node has sent, and calls respond with the outcome.
// g is this replica. The caller calls cancel when the sender no longer needs the response, or when the
// link to the sender is lost.
func (s *Shard) ServeCommand(
	g routing.GroupClient, command []byte, term uint64, respond func(response proto.Message, err error),
) (cancel func(linkLost bool)) {
	c := &routing.ReplicaCall{Replica: g, Respond: respond}
	g.Propose(consensus.Proposal{Data: s.WithPlace(command), RequiredTerm: term, Done: c.Applied})
	return func(linkLost bool) {
		c.Cancel(linkLost, func(r *leasepb.Result, isAbandoned bool) {
			if s.leader != nil {
				s.leader.waiting.callerGone(command, r, isAbandoned)
			}
		})
	}
}
