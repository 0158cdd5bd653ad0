package consensus

import (
	"errors"
	"fmt"
	"strconv"

	"lockd/consensus/storage"
	"lockd/consensus/transport"
	"lockd/internal/misconfig"
)

// nodeIdentity names the node and the cluster to which a data directory belongs.
type nodeIdentity struct {
	Name      string `json:"name"`
	Node      NodeID `json:"node"`
	StoreID   string `json:"store"`             // random number of the process that created the data directory
	ClusterID string `json:"cluster,omitempty"` // empty until the cluster has an id
}

const identityKey = "identity"

// loadIdentity reads the identity from the store, or creates it at the first start. It
// refuses a data directory of another node.
func loadIdentity(store storage.Store, name string, id NodeID, boot uint64) (nodeIdentity, error) {
	var me nodeIdentity
	found, err := storage.LoadRecord(store, identityKey, &me)
	switch {
	case err != nil:
		return nodeIdentity{}, err
	case !found:
		me = nodeIdentity{Name: name, Node: id, StoreID: strconv.FormatUint(boot, 36)}
		return me, storage.SaveRecord(store, identityKey, me)
	case me.Name != name || me.Node != id:
		return nodeIdentity{}, misconfig.Errorf("this data directory belongs to node %q (raft id %d), not to %q (raft id %d): "+
			"start it under its own name, or give this node another --data-dir", me.Name, me.Node, name, id)
	}
	return me, nil
}

// StoredNodeID returns the raft id of the node to which a data directory belongs.
func StoredNodeID(store storage.Reader) (NodeID, error) {
	var me nodeIdentity
	found, err := storage.LoadRecord(store, identityKey, &me)
	if err == nil && !found {
		err = errors.New("the data directory belongs to no node yet")
	}
	return me.Node, err
}

// bootHistory lists the processes that have written to a store; the last one is this
// process. It shows whether the store still has a commit of which a peer has heard. The
// commit number alone does not show that: if the disk went back to an earlier state,
// later processes write new commits with the same numbers as the lost ones.
type bootHistory []bootRecord

// bootRecord marks where the commits of one process begin.
type bootRecord struct {
	Boot            uint64 `json:"boot"`
	PrecedingCommit uint64 `json:"after"` // the last commit before those of this process
}

const (
	bootHistoryKey = "lineage"
	// maxBootRecords bounds a bootHistory. After as many further starts, a loss of
	// commits may go unnoticed.
	maxBootRecords = 100

	lostCommitsKey = "lost-commits"
)

// openBootHistory reads the history of a store and adds this process to it.
func openBootHistory(store storage.Store, boot uint64) (history bootHistory, err error) {
	if _, err := storage.LoadRecord(store, bootHistoryKey, &history); err != nil {
		return nil, err
	}
	history = append(history, bootRecord{Boot: boot, PrecedingCommit: store.LastSyncedCommit()})
	history = history[max(0, len(history)-maxBootRecords):]
	return history, storage.SaveRecord(store, bootHistoryKey, history)
}

// lacksCommit reports whether c, which was durable once, is missing in the store. synced
// is the store's last durable commit. Even a commit of this very process can be missing,
// if a virtual machine went back to a snapshot of its memory and disk.
func (history bootHistory) lacksCommit(c storage.StoreCommitID, synced uint64) bool {
	if c == (storage.StoreCommitID{}) {
		return false
	}
	for i, record := range history {
		switch {
		case record.Boot != c.Boot:
		case i+1 < len(history):
			return c.CommitNumber > history[i+1].PrecedingCommit
		default:
			return c.CommitNumber > synced
		}
	}
	return c.CommitNumber > history[0].PrecedingCommit // c is older than the history
}

// lostCommits are the commits that were found missing in this node's store, by the raft
// id of the peer that has heard of them. They are stored because a supervisor may restart
// the node until its bootHistory no longer shows the loss. The node must not take part
// even then.
type lostCommits map[NodeID]storage.StoreCommitID

// LostCommitsError is returned by PeerRegistry.AcceptPeer when a peer has heard of a
// commit that is missing in this node's store: the disk went back to an earlier state.
// This node has lost votes and entries that other nodes count on, and must end.
type LostCommitsError struct {
	NodeName, PeerName string
	CommitNumber       uint64
}

func (e *LostCommitsError) Error() string {
	return fmt.Sprintf("the data directory of node %q went back to an earlier state: node %q has heard of its commit %d, which is not there. "+
		"It was restored from a copy, or another process runs on a copy of it. Start node %q with its newest data; "+
		"if they are lost, remove it from the cluster, and let it join again with an empty data directory", e.NodeName, e.PeerName, e.CommitNumber, e.NodeName)
}

// Is makes the error an ErrNotKnownYet for the transport. The fault is with this node, so
// the peer must not be told that it was refused.
func (e *LostCommitsError) Is(target error) bool { return target == transport.ErrNotKnownYet }
