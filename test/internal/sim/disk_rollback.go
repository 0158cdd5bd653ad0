package sim

import (
	"time"

	"lockd/consensus"
	"lockd/consensus/storage"
	"lockd/consensus/storage/memstore"
)

// This file starts a machine on an earlier copy of its disk, as from a snapshot of its
// volume. The node has then lost votes and acknowledgements, so the others must refuse
// it. Later the machine gets its newest data back.
//
// Only a node that has heard of a lost commit can detect the loss. The simulator connects
// the machine only with such nodes (simulatedNetwork.exchangeHellos). With the others
// alone it could lose acknowledged changes.

// revertDisk restarts the node on an earlier copy of its disk. This needs groups that can
// lose a voter: the only voter of a group could lose its commits unnoticed.
func (n *simulatedNode) revertDisk(copied *memstore.Store) {
	if n.isOutOfService || n.disk.copiedCommit > 0 || !n.sim.canLoseVoter() {
		return
	}
	n.crashProcess("its disk is reverted to an old copy")
	n.disk.newestStore, n.disk.store, n.disk.copiedCommit = n.disk.store, copied, copied.LastSyncedCommit()
	n.disk.clearFaults()
	n.startProcess()
	n.sim.endFaultLater(8*time.Second, n.restoreNewestDisk)
}

// restoreNewestDisk restarts the node on its newest data.
func (n *simulatedNode) restoreNewestDisk() {
	if n.disk.copiedCommit == 0 {
		return
	}
	n.crashProcess("its newest data is restored")
	n.disk.store, n.disk.newestStore, n.disk.copiedCommit = n.disk.newestStore, nil, 0
	if n.sim.healedAt == 0 {
		n.startProcess()
	}
}

// handleLostCommits is called when a peer has proved that this disk lost commits. Only a
// reverted disk may do that.
func (n *simulatedNode) handleLostCommits(err *consensus.LostCommitsError) {
	if n.disk.copiedCommit == 0 {
		n.sim.reportViolation("node %s has lost no commit, but a peer reports lost commits: %v", n.name, err)
		return
	}
	n.sim.eventCounts["detected disk rollbacks"]++
	n.failProcess(err) // the next process starts on the same copy
}

// notePingAnswered records that a peer has answered a ping, and the last commit that its
// disk has synced.
func (n *simulatedNode) notePingAnswered(by *simulatedNode) {
	n.peerRegistry.PingAnswered(n.localClock(), by.newHelloFor(n))
	n.peerCommits.RecordCommit(uint64(by.id), storage.StoreCommitID{CommitNumber: by.disk.store.LastSyncedCommit(), Boot: by.bootID})
	if commits := n.peerCommits.TakeUnpersisted(); commits != nil {
		if err := n.disk.store.SetPeerCommits(commits); err != nil {
			n.failProcess(err)
		}
	}
}
