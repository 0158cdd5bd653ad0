package consensus

import (
	"maps"
	"sync"

	"lockd/consensus/storage"
)

// PeerCommits has the last durable commit of each other node's store, as far as this node
// has heard of it. When two nodes connect, each tells the other this commit. A node that
// lacks it has a disk that went back to an earlier state, and must end
// (PeerRegistry.AcceptPeer).
//
// This detects a rollback only if some peer remembers a later commit. None does if the nodes that knew were rolled back
// too, if the copy was made less than about 50 ms before the node and its peers were killed, or if a peer heard of the
// commit only in the last seconds before it lost power. A group's only voter is not checked until a peer connects.
//
// PeerCommits may be used from any goroutine, and does no I/O: the caller stores the
// result of TakeUnpersisted.
type PeerCommits struct {
	mu             sync.Mutex
	commitsByNode  map[uint64]storage.StoreCommitID // by raft id
	hasUnpersisted bool

	persistSignal chan struct{} // has one token if TakeUnpersisted has new commits
}

// NewPeerCommits returns the commits that the store has kept.
func NewPeerCommits(store storage.Store) *PeerCommits {
	return &PeerCommits{commitsByNode: store.PeerCommits(), persistSignal: make(chan struct{}, 1)}
}

// RecordCommit records that a node's store has the durable commit c. Within one process,
// commit numbers only grow.
func (p *PeerCommits) RecordCommit(node uint64, c storage.StoreCommitID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if known := p.commitsByNode[node]; known.Boot == c.Boot && known.CommitNumber >= c.CommitNumber {
		return
	}
	p.commitsByNode[node], p.hasUnpersisted = c, true
	wakeLoop(p.persistSignal)
}

// LastCommitOf returns the last known commit of a node, or the zero value.
func (p *PeerCommits) LastCommitOf(node uint64) storage.StoreCommitID {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.commitsByNode[node]
}

// TakeUnpersisted returns all commits for storage.Store.SetPeerCommits, or nil if there
// is no new one since the last call.
func (p *PeerCommits) TakeUnpersisted() map[uint64]storage.StoreCommitID {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.hasUnpersisted {
		return nil
	}
	p.hasUnpersisted = false
	return maps.Clone(p.commitsByNode)
}
