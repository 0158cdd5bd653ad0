package routing

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/consensus"
	"lockd/lease"
	"lockd/sharding/ring"
	"lockd/sharding/shardpb"
)

// One keepalive can renew many leases, and each must be renewed by the leader of the group that stores it, its home.
// That leader may be unable to decide some of them: a lease's namespace is moving, or its expiry is still pending in
// the log (R6). This must not fail the others. So each lease gets its own result, and only those without one are sent
// again.

// NewKeepaliveResults returns one empty result for each lease.
func NewKeepaliveResults(ids []lease.ID) []lease.KeepaliveResult {
	out := make([]lease.KeepaliveResult, len(ids))
	for i, id := range ids {
		out[i].Lease = id
	}
	return out
}

// KeepaliveBatch has the leases of a keepalive that belong to one group.
type KeepaliveBatch struct {
	group   consensus.GroupID
	results []*lease.KeepaliveResult // of the leases without an answer
	state   state                    // 0 before the first response
	askedAt time.Duration            // when the last query was sent

	// Checks may be set in a batch of one lease. The renewal decides those whose locks are in the lease's group.
	Checks []*lease.LockCheck
	// InBackground lets the leader confirm the renewals with its next regular heartbeat (R5).
	InBackground bool
	// OnResults, if set, receives each result once, when it is final. roundTrip is the duration of the query that
	// returned the results, or 0 if the batch has failed. It is called on any goroutine, and must not block.
	OnResults func(results []*lease.KeepaliveResult, roundTrip time.Duration)
}

// SplitByGroup returns one batch for each group that is the home of some of the leases in out. The
// batches fill in out.
func SplitByGroup(ring *ring.Ring, out []lease.KeepaliveResult) (batches []*KeepaliveBatch) {
	for i := range out {
		group := ring.GroupForHash(out[i].Lease.HomeHash())
		at := slices.IndexFunc(batches, func(b *KeepaliveBatch) bool { return b.group == group })
		if at < 0 {
			at = len(batches)
			batches = append(batches, &KeepaliveBatch{group: group})
		}
		batches[at].results = append(batches[at].results, &out[i])
	}
	return batches
}

// Hash returns the hash of the first lease without an answer.
func (b *KeepaliveBatch) Hash() uint64 { return b.results[0].Lease.HomeHash() }

// Group returns the group for which the batch was made.
func (b *KeepaliveBatch) Group() consensus.GroupID { return b.group }

// Leases returns the leases without a result.
func (b *KeepaliveBatch) Leases() []lease.ID {
	ids := make([]lease.ID, len(b.results))
	for i, r := range b.results {
		ids[i] = r.Lease
	}
	return ids
}

// buildRequest implements job.
func (b *KeepaliveBatch) buildRequest(now time.Duration, _ Target) ReplicaRequest {
	b.askedAt = now
	ids := make([]byte, 0, len(b.results)*len(lease.ID{}))
	for _, r := range b.results {
		ids = append(ids, r.Lease[:]...)
	}
	query := &shardpb.KeepaliveQuery{Leases: ids, Locks: checkedLocks(b.Checks), InBackground: b.InBackground}
	return ReplicaRequest{Query: query}
}

// handleResponse implements job. It retries until every lease of the batch has a result.
func (b *KeepaliveBatch) handleResponse(now time.Duration, s *leaderSearch, r response) bool {
	if r.kind == result {
		r = newResponse(r.from, nil, b.takeAnswer(r.message, now-b.askedAt))
	}
	b.state = cmp.Or(b.state, updating)
	if err := r.errorFor(b.state.advance(now, s, r)); err != nil {
		b.FailRemaining(err)
	}
	if b.state == finished {
		return true
	}
	s.hash = b.Hash() // follow the first of the remaining leases
	return false
}

// FailRemaining sets the error of all leases that have no result yet.
func (b *KeepaliveBatch) FailRemaining(err error) {
	for _, r := range b.results {
		r.Err = err
	}
	b.report(b.results, 0)
	b.results = nil
}

func (b *KeepaliveBatch) report(results []*lease.KeepaliveResult, roundTrip time.Duration) {
	if b.OnResults != nil && len(results) > 0 {
		b.OnResults(results, roundTrip)
	}
}

// takeAnswer stores the results of a query, and keeps the leases without a result for
// the next query. It returns an error if there are any.
func (b *KeepaliveBatch) takeAnswer(answer proto.Message, roundTrip time.Duration) (left error) {
	a, ok := answer.(*shardpb.Renewals)
	if !ok || len(a.Renewals) != len(b.results) {
		return ErrUnexpectedResponse
	}
	results := b.results
	final := results[:0]
	b.results = nil
	for i, o := range a.Renewals {
		to := results[i]
		switch o.Outcome {
		case shardpb.Renewed_RENEWED:
			to.TTL, to.ExpiresIn = time.Duration(o.TtlMs)*time.Millisecond, time.Duration(o.ExpiresInMs)*time.Millisecond
			to.LostLocks, to.LostCount = o.Lost, int(o.LostCount)
			decideChecks(b.Checks, o.Holdings)
			final = append(final, to)
		case shardpb.Renewed_RENEWED_NOT_FOUND:
			to.Err = lease.ErrLeaseNotFound
			final = append(final, to)
		case shardpb.Renewed_RENEWED_EXPIRING:
			left = ErrExpiring
			b.results = append(b.results, to)
		default:
			left = lease.ErrWrongGroup
			b.results = append(b.results, to)
		}
	}
	b.report(final, roundTrip)
	return left
}
