package consensus

import (
	"encoding/binary"
	"slices"
	"time"

	"go.etcd.io/etcd/raft/v3"
)

// Query is a read of a group's state machine.
type Query struct {
	MachineQuery any           // argument of StateMachine.Query
	ReceivedAt   time.Duration // when the node got the query
	// AllowStale allows an answer from a replica that does not lead or is behind.
	AllowStale bool
	// Done is called exactly once, with the answer of the state machine, or with
	// *NotLeaderError, ErrOverloaded or ErrStopped. It runs on the group's goroutine,
	// unless the query is refused before it gets there.
	Done func(answer any, err error)
}

// pendingReads are the linearizable queries that wait for a confirmation.
type pendingReads struct {
	queuedQueries []Query
	currentRound  *readIndexRound
	readContexts  readContexts
	// isRoundDue is false while all queuedQueries may wait for the next tick.
	isRoundDue bool
	// confirmedQueries have passed their round, and wait for a turn with time to spare (R35).
	confirmedQueries []Query
}

// awaitsContext reports whether a heartbeat response with this context can confirm the current round.
func (p *pendingReads) awaitsContext(context []byte) bool {
	rd := p.currentRound
	return rd != nil && !rd.isConfirmed && slices.Contains(rd.requestContexts, string(context))
}

// readIndexRound is one confirmation of the leadership (R5) for all queries that were
// waiting when it began. A quorum must acknowledge a heartbeat with a context that was
// never used before.
type readIndexRound struct {
	queries         []Query
	term            uint64
	requestContexts []string      // one for each request of this round
	requestedAt     time.Duration // when the last request was sent
	isConfirmed     bool
	readIndex       uint64 // set when confirmed; the queries run when this index is applied
}

// readContexts makes ReadIndex contexts that are unique across nodes, groups and restarts
// (R21).
type readContexts struct {
	node, boot, group, counter uint64
}

func (c *readContexts) nextContext() []byte {
	c.counter++
	b := make([]byte, 0, 32)
	for _, v := range [...]uint64{c.node, c.boot, c.group, c.counter} {
		b = binary.BigEndian.AppendUint64(b, v)
	}
	return b
}

// answerReads starts a round if one is due and none is under way, and answers the queries of a round
// that is confirmed and applied.
func (r *Replica) answerReads(now time.Duration) {
	if r.leadership.leadingTerm == 0 {
		r.failReads()
		return
	}
	if !r.leadership.isAnnounced {
		return // raft confirms reads only after an entry of the leader's term is applied (R5)
	}
	r.finishRound(now)
	switch rd := r.pendingReads.currentRound; {
	case rd == nil && len(r.pendingReads.queuedQueries) > 0 && r.pendingReads.isRoundDue:
		r.requestReadIndex(now, &readIndexRound{term: r.leadership.leadingTerm, queries: r.pendingReads.queuedQueries})
		r.pendingReads.queuedQueries = nil
	case rd != nil && !rd.isConfirmed && now-rd.requestedAt > 2*r.config.Heartbeat:
		r.requestReadIndex(now, rd) // raft may drop a request without an error, and the network may lose its messages
	}
	r.answerConfirmed(now)
}

// requestReadIndex asks raft for a confirmation. All queries of the round have arrived
// before.
func (r *Replica) requestReadIndex(now time.Duration, rd *readIndexRound) {
	ctx := r.pendingReads.readContexts.nextContext()
	rd.requestContexts, rd.requestedAt = append(rd.requestContexts, string(ctx)), now
	r.pendingReads.currentRound = rd
	r.rawNode.ReadIndex(ctx)
	r.handleReady(now) // send the heartbeats in this turn; a single voter is confirmed at once
	r.finishRound(now)
}

// confirmReadIndex records that a quorum has confirmed this leadership. An answer to any
// request of the round counts, because all were sent after the queries arrived. If only
// the last one counted, slow answers would always come too late.
//
// The queries do not wait for entries beyond commitLimit, or a hung disk would stop all
// renewals. No replica had applied those when the queries arrived: this leader has applied
// all entries of earlier terms, has sent no commit index beyond the limit (R2), and the
// confirmation shows that there was no later leader. They are like entries whose
// acknowledgements are still on their way.
func (r *Replica) confirmReadIndex(s raft.ReadState) {
	if rd := r.pendingReads.currentRound; rd != nil && rd.term == r.leadership.leadingTerm && slices.Contains(rd.requestContexts, string(s.RequestCtx)) {
		rd.readIndex, rd.isConfirmed = min(s.Index, r.durability.commitLimit()), true
	}
}

func (r *Replica) finishRound(now time.Duration) {
	rd := r.pendingReads.currentRound
	if rd == nil || !rd.isConfirmed || r.applied.Index < rd.readIndex || !r.isVoter() {
		return
	}
	r.pendingReads.currentRound = nil
	r.contacts.last = now
	for _, q := range rd.queries {
		if policy := r.admission.policy; policy != nil && !policy.IsUrgent(q.MachineQuery) {
			r.pendingReads.confirmedQueries = append(r.pendingReads.confirmedQueries, q)
			continue
		}
		q.Done(r.stateMachine.Query(now, q.ReceivedAt, q.MachineQuery), nil)
	}
}

// answerConfirmed responds to the queries that are not urgent, for half a heartbeat interval at most. The others stay
// for the next turn, and then see a later state, which is as linearizable.
func (r *Replica) answerConfirmed(now time.Duration) {
	queries := r.pendingReads.confirmedQueries
	if len(queries) == 0 || !r.isVoter() {
		return
	}
	count, limit := 0, r.config.Now()+r.config.Heartbeat/2
	for ; count < len(queries) && (count == 0 || r.config.Now() < limit); count++ {
		q := &queries[count]
		q.Done(r.stateMachine.Query(now, q.ReceivedAt, q.MachineQuery), nil)
	}
	r.pendingReads.confirmedQueries = withoutFirst(queries, count)
}

// queueRead queues a linearizable query, or returns false if too many wait. Other queries cannot take the room of
// urgent ones.
func (r *Replica) queueRead(q Query) bool {
	bound := r.admission.queryBound(q.MachineQuery) - len(r.pendingReads.confirmedQueries)
	return appendWithin(&r.pendingReads.queuedQueries, bound, q)
}

// maxPatientQueries make a round so cheap for each that waiting for more would only hold up their connections.
const maxPatientQueries = 256

// scheduleRound decides whether the query that was just queued needs a round before the next tick.
//
// A round of its own wakes every replica, which is most of the cost of a renewal. At a tick it is almost free, because
// its messages share the frames of the regular heartbeats of all groups (R15).
func (r *Replica) scheduleRound(now time.Duration, q Query) {
	reads, policy := &r.pendingReads, r.admission.policy
	if reads.isRoundDue && len(reads.queuedQueries) > 1 {
		return // an earlier query needs it
	}
	isPatient := policy != nil && policy.Patience != nil && policy.Patience(now, q.MachineQuery) >= r.config.Heartbeat
	isRoundCheap := len(r.members.voters) == 1 || len(reads.queuedQueries) >= maxPatientQueries
	reads.isRoundDue = !isPatient || isRoundCheap
}

func (r *Replica) failReads() {
	failed := append(r.pendingReads.confirmedQueries, r.pendingReads.queuedQueries...)
	if r.pendingReads.currentRound == nil && len(failed) == 0 {
		return
	}
	r.pendingReads.confirmedQueries = nil
	if r.pendingReads.currentRound != nil {
		failed = append(r.pendingReads.currentRound.queries, failed...)
	}
	r.pendingReads.queuedQueries, r.pendingReads.currentRound = nil, nil
	err := r.notLeaderError()
	for _, q := range failed {
		q.Done(nil, err)
	}
}
