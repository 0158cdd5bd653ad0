// Package badraft makes invalid raft messages for tests. A replica must ignore each of
// them, as if the network had lost it.
package badraft

import (
	"math"
	"math/rand/v2"

	"go.etcd.io/etcd/raft/v3/raftpb"
)

// unreachableIndex is greater than any index in the log of a test.
const unreachableIndex = 1 << 40

// localMessageTypes are types that lockd sends to no other node. The last two do not exist.
var localMessageTypes = []raftpb.MessageType{
	raftpb.MsgHup, raftpb.MsgBeat, raftpb.MsgProp, raftpb.MsgUnreachable, raftpb.MsgSnapStatus, raftpb.MsgCheckQuorum,
	raftpb.MsgTransferLeader, raftpb.MsgReadIndex, raftpb.MsgReadIndexResp, raftpb.MsgPreVoteResp + 1, -1,
}

// DistortMessage turns a message of a replica into an invalid one. It does not change the
// entries and the snapshot of m, which the two messages may share.
func DistortMessage(rng *rand.Rand, m raftpb.Message) raftpb.Message {
	switch m.Type {
	case raftpb.MsgApp:
		if rng.IntN(2) == 0 {
			distortEntries(rng, &m)
			return m
		}
	case raftpb.MsgHeartbeat:
		if rng.IntN(2) == 0 {
			m.Commit = unreachableIndex
			return m
		}
	case raftpb.MsgSnap:
		if rng.IntN(2) == 0 {
			distortSnapshot(rng, &m)
			return m
		}
	}
	switch rng.IntN(7) {
	case 0:
		m.Term = 0
	case 1: // above the greatest term and step that package consensus accepts
		m.Term = 1<<48 + rng.Uint64N(math.MaxUint64-1<<48) + 1<<21
	case 2:
		m.Term = math.MaxUint64
	case 3:
		m.Index = math.MaxUint64 - rng.Uint64N(3)
	case 4:
		m.Commit = math.MaxUint64 - rng.Uint64N(3)
	case 5:
		m.To += 1 + rng.Uint64N(9)
	default:
		m.Type = localMessageTypes[rng.IntN(len(localMessageTypes))]
	}
	return m
}

func distortEntries(rng *rand.Rand, m *raftpb.Message) {
	e := raftpb.Entry{Index: m.Index + 1, Term: m.Term}
	switch rng.IntN(7) {
	case 0:
		e.Index += 1 + rng.Uint64N(9)
	case 1:
		e.Index = m.Index
	case 2:
		e.Term = m.Term + 1
	case 3:
		e.Type, e.Data = raftpb.EntryConfChange, []byte{0xff}
	case 4:
		e.Type = raftpb.EntryConfChange
		e.Data, _ = (&raftpb.ConfChange{Type: 17, NodeID: 1}).Marshal() // numbers can always be encoded
	case 5:
		e.Type, e.Data = raftpb.EntryConfChangeV2, []byte{0xff}
	default:
		m.LogTerm = 0
	}
	m.Entries = []raftpb.Entry{e}
}

func distortSnapshot(rng *rand.Rand, m *raftpb.Message) {
	meta := &m.Snapshot.Metadata
	switch rng.IntN(5) {
	case 0:
		m.Snapshot.Data = []byte{1, 2, 3}
	case 1:
		meta.Index = math.MaxUint64
	case 2:
		meta.Term = m.Term + 1
	case 3:
		meta.ConfState.Voters = nil
	default:
		meta.ConfState.Learners = meta.ConfState.Voters
	}
}
