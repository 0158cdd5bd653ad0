package consensus

import (
	"slices"
	"time"

	"go.etcd.io/etcd/raft/v3/raftpb"

	"lockd/consensus/storage"
)

// ReplicaWrite is a write that a replica submits to the store. The writes of one group
// are carried out in the order of their numbers.
type ReplicaWrite struct {
	WriteNumber uint64
	GroupWrite  storage.GroupWrite
	Sync        bool
}

type pendingWrite struct {
	writeNumber           uint64
	submittedAt           time.Duration
	firstIndex, lastIndex uint64 // of the written entries; 0 if there are none
	entryBytes            uint64
	changesVote           bool          // the write changes Term or Vote
	overtakenAfter        time.Duration // when another voter had entries that this write has not made durable; 0: not yet
	onDurable             func()        // called when the write has returned; may be nil
}

// durabilityTracker knows which part of a replica's log is durable, and holds back
// messages that must not leave before (R2). The replica reports each write to raft as
// durable at once, so that ticks, messages and further writes continue while the disk is
// busy.
type durabilityTracker struct {
	lastWriteNumber    uint64
	durableIndex       uint64 // the log is durable up to this index
	pendingWrites      []pendingWrite
	pendingBytes       uint64 // of the entries in pendingWrites
	heldMessages       []heldMessage
	submittedHardState raftpb.HardState // the latest that was submitted to the store
	submittedEntryTerm uint64           // the greatest term of a submitted entry
	pendingTermStarts  []termStart      // oldest first
}

// termStart is a pending write that contains the first entry of a term.
type termStart struct {
	writeNumber  uint64
	commitBefore uint64 // the commit index before raft had that entry
}

type heldMessage struct {
	awaitedWrite uint64 // number of the write that must return first
	message      raftpb.Message
}

// submitWrite gives a write its number and tracks it until completeWrites. then may be
// nil.
func (d *durabilityTracker) submitWrite(now time.Duration, part storage.GroupWrite, vote bool, then func()) ReplicaWrite {
	d.lastWriteNumber++
	write := pendingWrite{writeNumber: d.lastWriteNumber, submittedAt: now, changesVote: vote, onDurable: then}
	if n := len(part.Entries); n > 0 {
		write.firstIndex, write.lastIndex = part.Entries[0].Index, part.Entries[n-1].Index
		write.entryBytes = storage.SizeOf(part.Entries)
		d.pendingBytes += write.entryBytes
		d.durableIndex = min(d.durableIndex, write.firstIndex-1) // this write replaces the entries behind it
	}
	d.pendingWrites = append(d.pendingWrites, write)
	return ReplicaWrite{
		WriteNumber: d.lastWriteNumber, GroupWrite: part, Sync: vote || write.lastIndex > 0 || part.Snapshot != nil,
	}
}

// noteEntryTerm records the term of the last entry in the latest write. commitBefore is the commit
// index before raft had the entries of that write.
func (d *durabilityTracker) noteEntryTerm(term, commitBefore uint64) {
	if term > d.submittedEntryTerm {
		d.submittedEntryTerm = term
		d.pendingTermStarts = append(d.pendingTermStarts, termStart{d.lastWriteNumber, commitBefore})
	}
}

// commitLimit returns the index up to which raft's commit index may be applied or sent (R2).
//
// raft counts a leader's own entries as soon as they are appended, so its commit index can rest on
// a copy that is not written yet. Lowering it to durableIndex is enough if the entry there is of
// the leader's term: a quorum then has that entry on disk. It is not enough for an entry of an
// earlier term, which a later leader can replace even though a quorum has it (Figure 8 of the Raft
// paper). So until the first entry of a term is durable, the commit index stays where it was
// before that entry. Followers need not wait, but they lose nothing by following the same rule.
func (d *durabilityTracker) commitLimit() uint64 {
	if len(d.pendingTermStarts) > 0 {
		return min(d.durableIndex, d.pendingTermStarts[0].commitBefore)
	}
	return d.durableIndex
}

// completeWrites records that all writes up to number seq have returned. It sends the
// messages that no longer have to wait.
func (d *durabilityTracker) completeWrites(seq uint64, send func(raftpb.Message)) {
	n := 0
	for ; n < len(d.pendingWrites) && d.pendingWrites[n].writeNumber <= seq; n++ {
		write := d.pendingWrites[n]
		d.pendingBytes -= write.entryBytes
		if write.lastIndex > 0 {
			d.durableIndex = write.lastIndex
		}
		if write.onDurable != nil {
			write.onDurable()
		}
	}
	d.pendingWrites = append(d.pendingWrites[:0], d.pendingWrites[n:]...)
	for _, write := range d.pendingWrites {
		if write.lastIndex > 0 {
			d.durableIndex = min(d.durableIndex, write.firstIndex-1)
		}
	}
	d.pendingTermStarts = slices.DeleteFunc(d.pendingTermStarts, func(s termStart) bool { return s.writeNumber <= seq })
	for n = 0; n < len(d.heldMessages) && d.heldMessages[n].awaitedWrite <= seq; n++ {
		send(d.heldMessages[n].message)
	}
	d.heldMessages = slices.Delete(d.heldMessages, 0, n)
}

func (d *durabilityTracker) hasPendingVote() bool {
	return slices.ContainsFunc(d.pendingWrites, func(o pendingWrite) bool { return o.changesVote })
}

// holdMessage keeps m until all writes submitted so far have returned. If there are none,
// it returns false and does not keep m.
//
// raft tolerates the loss of any message but a MsgSnap (R21), of which there is one per follower.
// So a heartbeat or its response replaces an earlier one, and other messages beyond the bound are
// dropped.
func (d *durabilityTracker) holdMessage(m raftpb.Message) bool {
	if len(d.pendingWrites) == 0 {
		return false
	}
	if m.Type == raftpb.MsgHeartbeat || m.Type == raftpb.MsgHeartbeatResp {
		d.heldMessages = slices.DeleteFunc(d.heldMessages, func(h heldMessage) bool {
			return h.awaitedWrite == d.lastWriteNumber && h.message.Type == m.Type && h.message.To == m.To
		})
	}
	if len(d.heldMessages) < maxBacklogMessages || m.Type == raftpb.MsgSnap {
		d.heldMessages = append(d.heldMessages, heldMessage{awaitedWrite: d.lastWriteNumber, message: m})
	}
	return true
}

// oldestEntryWrite returns the oldest pending write that has entries, or nil.
func (d *durabilityTracker) oldestEntryWrite() *pendingWrite {
	for i := range d.pendingWrites {
		if d.pendingWrites[i].lastIndex > 0 {
			return &d.pendingWrites[i]
		}
	}
	return nil
}
