package datagroup

import (
	"bytes"
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// A move transfers a range of namespaces to another group: the range is frozen in the old group, copied, and then
// activated in the new one. The old group's leader exports the frozen range. It can no longer complete the requests and
// transactions that are open there, so it fails the requests, which their senders repeat, and forgets the transactions.
// The leader that activates the range continues its waits and transactions as after an election (R23).

// exportedRange is a frozen range in its encoded form.
type exportedRange struct {
	moveNumber     uint64
	chunks         [][]byte // the encoded state
	checksum       uint64
	requiredFormat uint64
}

// exportChunk returns a chunk of the range that is frozen for a move, or an empty ExportedChunk if
// there is no such range or chunk. For move 0, which does not exist, it only tells whether
// the group is initialized.
func (l *shardLeader) exportChunk(q *shardpb.ExportedChunkQuery) queryReply {
	if l.isUninitialized() {
		return queryReply{err: routing.ErrUninitializedGroup}
	}
	if state := l.shard.State; len(q.RecordsOf) > 0 {
		records := state.RecordsToCopy(&leasepb.Move{Number: q.Move, Ranges: q.RecordsOf}, l.term, q.ChunkIndex)
		return queryReply{message: &shardpb.ExportedChunk{Records: records, Format: state.Format()}}
	}
	if l.exportedRange.moveNumber != q.Move {
		l.exportedRange = exportedRange{}
		frozen := l.shard.State.FrozenRange(q.Move)
		if frozen == nil {
			return queryReply{message: &shardpb.ExportedChunk{}}
		}
		var b bytes.Buffer
		if err := frozen.Encode(&b); err != nil {
			panic("encode the frozen range: " + err.Error())
		}
		l.exportedRange = exportedRange{moveNumber: q.Move, chunks: slices.Collect(slices.Chunk(b.Bytes(), lease.MaxChunkBytes)), checksum: xxhash.Sum64(b.Bytes()), requiredFormat: frozen.Format()}
	}
	chunks := l.exportedRange.chunks
	if q.ChunkIndex >= uint64(len(chunks)) {
		return queryReply{message: &shardpb.ExportedChunk{}}
	}
	return queryReply{message: &shardpb.ExportedChunk{
		Chunk: chunks[q.ChunkIndex], ChunkCount: uint64(len(chunks)), Checksum: l.exportedRange.checksum, Format: l.exportedRange.requiredFormat,
	}}
}

// countInRanges counts the records in ranges. With q.MaxRecords it counts only the first part of
// the ranges, as large as one move may take.
func (s *Shard) countInRanges(q *shardpb.CountQuery) *shardpb.Count {
	p := s.State.NextMoveBatch(q.Ranges, cmp.Or(int(q.MaxRecords), math.MaxInt))
	return &shardpb.Count{
		Namespaces: uint64(p.NamespaceCount), Ranges: p.Ranges, Records: uint64(p.RecordCount),
		CopiesAhead: p.CopiesAhead, RecordedHolds: uint64(p.HoldCount),
	}
}

// followMove updates the leader after a step of a move. Requests that waited for a range
// which left the group fail, and their senders ask again. Transactions of an activated
// range are continued here.
func (l *shardLeader) followMove(now time.Duration, cmd *leasepb.Command) {
	l.exportedRange = exportedRange{}
	for _, id := range sortedTransactions(l.coordinator.outcomePromises) {
		if !l.shard.State.OwnsHash(id.HomeHash) {
			for _, d := range l.coordinator.outcomePromises[id] {
				d.Settle(nil, lease.ErrWrongGroup)
			}
			delete(l.coordinator.outcomePromises, id)
		}
	}
	for _, id := range sortedTransactions(l.coordinator.transactionAttempts) {
		attempt := l.coordinator.transactionAttempts[id]
		if attempt.early != nil { // its entry has yet to give the caller a result
			attempt.proposeAcquire(nil)
		} else if !l.shard.State.OwnsHash(id.HomeHash) {
			for _, p := range attempt.participants {
				p.openPrepare.recall()
			}
			delete(l.coordinator.transactionAttempts, id)
		}
	}
	for _, id := range sortedLeases(l.coordinator.blockedOnTermination) {
		if !l.shard.State.OwnsHash(id.HomeHash()) {
			for _, blocked := range l.coordinator.blockedOnTermination[id] {
				blocked.promise.Settle(nil, routing.ErrLeaderChanged)
			}
			delete(l.coordinator.blockedOnTermination, id)
		}
	}
	maps.DeleteFunc(l.coordinator.terminatingLeases, func(id lease.ID, _ bool) bool { return !l.shard.State.OwnsHash(id.HomeHash()) })
	maps.DeleteFunc(l.coordinator.postponedEmptyReports, func(id lease.ID, _ []lease.EmptyRemoteLease) bool { return !l.shard.State.OwnsHash(id.HomeHash()) })
	l.participant.unblockSettled(now, slices.Collect(maps.Values(l.participant.intentResolvers)))
	l.participant.startResolvers()
	if came := activatedRanges(cmd); came != nil {
		l.waiting.adoptWaitingAttempts(now)
		l.coordinator.resumeTransactions(func(hash uint64) bool { return lease.InRanges(came, hash) })
	}
}

// activatedRanges returns the ranges that a command activates, or nil.
func activatedRanges(cmd *leasepb.Command) []*leasepb.HashRange {
	return cmp.Or(cmd.GetActivate().GetMove(), cmd.GetThaw().GetMove()).GetRanges()
}

func sortedTransactions[V any](m map[lease.TransactionID]V) []lease.TransactionID {
	return slices.SortedFunc(maps.Keys(m), lease.TransactionID.Compare)
}

func sortedLeases[V any](m map[lease.ID]V) []lease.ID {
	return slices.SortedFunc(maps.Keys(m), func(a, b lease.ID) int { return bytes.Compare(a[:], b[:]) })
}
