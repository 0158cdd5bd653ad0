package consensus

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"lockd/consensus/storage"
	"lockd/consensus/transport"
)

// PeerRegistry decides which processes may talk to this node: the members of its cluster,
// each with the data directory that it had first. It is used by one goroutine at a time.
type PeerRegistry struct {
	store    storage.Store
	identity nodeIdentity
	// namesAreProven means that processes prove their names with certificates, but not
	// their raft ids.
	namesAreProven bool
	// hearsOfNewMembers is that of Config, and may be nil.
	hearsOfNewMembers func() bool
	// electionTimeout lengthens processSilenceTimeout on a slow network.
	electionTimeout time.Duration
	// heardClusterID is the cluster id that a member has sent, while identity has none.
	heardClusterID string
	members        map[NodeID]Peer   // replaced, never changed
	removedNodes   map[NodeID]string // the former names of removed nodes
	// newestNodeID is the greatest raft id that SetMembers has got. It does not count
	// members that acceptMember has added.
	newestNodeID NodeID
	// firstSeenStoreIDs caches the data directories that other nodes had when they first
	// connected. The store has them too.
	firstSeenStoreIDs map[NodeID]string
	refusedBy         map[NodeID]bool

	bootHistory   bootHistory
	lost          lostCommits
	peerProcesses map[NodeID]*peerProcess
	// connectedProcesses are the last hellos of the processes that are connected to this one.
	// Their addresses are newer than those of any list of members.
	connectedProcesses map[NodeID]transport.Hello
}

// OpenPeerRegistry reads the identity of the store, or creates it at the first start.
// boot is a random number of this process, not 0. cluster is the id of the cluster that
// the node has joined, empty if it is not known. members and removed hold until
// SetMembers.
func OpenPeerRegistry(store storage.Store, name string, id NodeID, boot uint64, cluster string, members map[NodeID]Peer, removed map[NodeID]string) (*PeerRegistry, error) {
	me, err := loadIdentity(store, name, id, boot)
	if err != nil {
		return nil, err
	}
	r := &PeerRegistry{
		store: store, identity: me, firstSeenStoreIDs: make(map[NodeID]string), refusedBy: make(map[NodeID]bool),
		lost: make(lostCommits), peerProcesses: make(map[NodeID]*peerProcess), connectedProcesses: make(map[NodeID]transport.Hello),
	}
	if err := r.SetClusterID(cmp.Or(me.ClusterID, cluster)); err != nil {
		return nil, err
	}
	if r.bootHistory, err = openBootHistory(store, boot); err != nil {
		return nil, err
	}
	if _, err := storage.LoadRecord(store, lostCommitsKey, &r.lost); err != nil {
		return nil, err
	}
	r.SetMembers(members, removed)
	return r, nil
}

// Hello returns the hello of this node. The caller adds the boot number, addresses,
// version and formats, and the commit from PeerCommits.
func (r *PeerRegistry) Hello() transport.Hello {
	return transport.Hello{ClusterID: r.identity.ClusterID, Name: r.identity.Name, Node: uint64(r.identity.Node), StoreID: r.identity.StoreID}
}

// Members returns the members of the last SetMembers, and those that AcceptPeer has added
// since. The caller must not change the map.
func (r *PeerRegistry) Members() map[NodeID]Peer { return r.members }

// SetClusterID stores the id of the cluster. It returns an error if the store has another
// one.
func (r *PeerRegistry) SetClusterID(id string) error {
	switch r.identity.ClusterID {
	case id:
		return nil
	case "":
		r.identity.ClusterID = id
		return storage.SaveRecord(r.store, identityKey, r.identity)
	}
	return fmt.Errorf("this data directory belongs to cluster %s, not to %s", r.identity.ClusterID, id)
}

// SetMembers replaces the members of the cluster; nil keeps them. removed has the former
// names of the removed nodes, by raft id. It returns the nodes to which links must be
// closed.
func (r *PeerRegistry) SetMembers(members map[NodeID]Peer, removed map[NodeID]string) (gone []NodeID) {
	for id := range members {
		r.newestNodeID = max(r.newestNodeID, id)
	}
	for id := range removed {
		r.newestNodeID = max(r.newestNodeID, id)
	}
	if members == nil {
		members = r.members
	}
	old := r.members
	r.members, r.removedNodes = maps.Clone(members), maps.Clone(removed)
	maps.DeleteFunc(r.members, func(id NodeID, _ Peer) bool { _, ok := removed[id]; return ok })
	for _, h := range r.connectedProcesses {
		r.useAddress(h)
	}
	for id := range old {
		if _, ok := r.members[id]; !ok {
			gone = append(gone, id)
		}
	}
	maps.DeleteFunc(r.refusedBy, func(id NodeID, _ bool) bool { _, ok := r.members[id]; return !ok })
	maps.DeleteFunc(r.peerProcesses, func(id NodeID, _ *peerProcess) bool { _, ok := r.members[id]; return !ok })
	return gone
}

// AcceptPeer returns an error if a process must not talk to this node. A raft id belongs
// to the data directory with which it was first seen. A node with other data has
// forgotten its votes and acknowledgements, and must join under a new id (R21).
//
// changed is true for a member that is new to this node or has a new address: from now on,
// it is reached at h.PeerListen. A *LostCommitsError means that the fault is with this
// node, which must end.
func (r *PeerRegistry) AcceptPeer(now time.Duration, h transport.Hello) (changed bool, err error) {
	if changed, err = r.checkIdentity(now, h); err != nil {
		return changed, err
	}
	// The address counts even if the check fails, which may last until this node has dialed the peer.
	changed = r.useAddress(h) || changed
	if err := r.checkOwnCommits(h); err != nil {
		return changed, err
	}
	if r.identity.ClusterID == "" && h.ClusterID != "" {
		r.heardClusterID = h.ClusterID
	}
	return changed, nil
}

// locatePeer takes the address of a process that was met by chance, if it is a member. changed is
// as for AcceptPeer, which still decides whether the two nodes talk.
func (r *PeerRegistry) locatePeer(now time.Duration, h transport.Hello) (changed bool, err error) {
	if h.ClusterID == "" || r.identity.ClusterID == "" {
		return false, transport.ErrNotKnownYet // names and raft ids are the same in many clusters
	}
	if changed, err = r.checkIdentity(now, h); err != nil {
		return changed, err
	}
	return r.useAddress(h) || changed, nil
}

// checkIdentity returns an error unless a process is the only one of a member, and has its data.
// changed is true if the member is new to this node.
func (r *PeerRegistry) checkIdentity(now time.Duration, h transport.Hello) (changed bool, err error) {
	if h.ClusterID != "" && r.identity.ClusterID != "" && h.ClusterID != r.identity.ClusterID {
		return false, fmt.Errorf("node %q is of cluster %s, node %q of cluster %s: check their addresses and --data-dir",
			h.Name, h.ClusterID, r.identity.Name, r.identity.ClusterID)
	}
	if h.Node == uint64(r.identity.Node) {
		return false, fmt.Errorf("two nodes have raft id %d: %q and %q; check --name and --cluster", h.Node, h.Name, r.identity.Name)
	}
	if changed, err = r.acceptMember(h); err != nil {
		return false, err
	}
	known, err := r.loadOrRecordStoreID(h)
	if err != nil {
		return changed, err
	}
	if known != h.StoreID {
		return changed, fmt.Errorf("node %q (raft id %d) was part of this cluster with another data directory; what it acknowledged then is not in this one. Start it with its old data, or remove it and then let it join with --join", h.Name, h.Node)
	}
	// This check comes before checkOwnCommits: a process with a copied data directory
	// must not end this node.
	return changed, r.refuseDuplicateProcess(now, h)
}

// useAddress stores the address that a member has sent, and reports whether it is another one.
func (r *PeerRegistry) useAddress(h transport.Hello) (changed bool) {
	p := r.members[NodeID(h.Node)]
	if p.Addr == "" || h.PeerListen == "" || p.Addr == h.PeerListen {
		return false
	}
	p.Addr = h.PeerListen
	r.members = maps.Clone(r.members)
	r.members[NodeID(h.Node)] = p
	return true
}

// checkOwnCommits returns a *LostCommitsError if a peer has heard of a commit that is
// missing in this node's store. After a restart on the same disk, that peer may be down.
// So this node accepts no other peer before it has asked that one again.
func (r *PeerRegistry) checkOwnCommits(h transport.Hello) error {
	peer, heard := NodeID(h.Node), storage.StoreCommitID{CommitNumber: h.HeardCommit, Boot: h.HeardBoot}
	known, found := r.lost[peer]
	lost := &LostCommitsError{NodeName: r.identity.Name, PeerName: h.Name, CommitNumber: h.HeardCommit}
	switch {
	case h.MayBeMisdirected: // heard may be of another store: it neither proves a loss nor refutes one
	case found && known == heard:
		return lost
	case r.bootHistory.lacksCommit(heard, r.store.LastSyncedCommit()):
		r.lost[peer] = heard
		return errors.Join(lost, storage.SaveRecord(r.store, lostCommitsKey, r.lost))
	case found: // another process had sent the commit under the peer's name
		delete(r.lost, peer)
		if err := storage.SaveRecord(r.store, lostCommitsKey, r.lost); err != nil {
			return fmt.Errorf("%w: %w", transport.ErrNotKnownYet, err)
		}
	}
	for _, reporter := range slices.Sorted(maps.Keys(r.lost)) {
		if p, member := r.members[reporter]; member {
			return fmt.Errorf("node %q reported commits that the disk of node %q does not have, and must connect first: %w", p.Name, r.identity.Name, transport.ErrNotKnownYet)
		}
	}
	return nil
}

// loadOrRecordStoreID returns the data directory to which a raft id belongs: the one that
// the cluster knows, or else the one that the node had when it first connected here,
// which may be now.
func (r *PeerRegistry) loadOrRecordStoreID(h transport.Hello) (string, error) {
	if p := r.members[NodeID(h.Node)]; p.StoreID != "" {
		return p.StoreID, nil
	}
	if known, ok := r.firstSeenStoreIDs[NodeID(h.Node)]; ok {
		return known, nil
	}
	key := "peer/" + strconv.FormatUint(h.Node, 10)
	raw, err := r.store.NodeRecord(key)
	if err == nil && raw == nil {
		raw = []byte(h.StoreID)
		err = r.store.SetNodeRecord(key, raw)
	}
	if err != nil { // the fault is with this node's disk, not with the peer
		return "", fmt.Errorf("peer %d: %w: %w", h.Node, transport.ErrNotKnownYet, err)
	}
	r.firstSeenStoreIDs[NodeID(h.Node)] = string(raw)
	return string(raw), nil
}

// acceptMember returns an error if a process is not a member of the cluster. newcomer is
// true if it was not known as a member until now.
func (r *PeerRegistry) acceptMember(h transport.Hello) (newcomer bool, err error) {
	if _, ok := r.removedNodes[NodeID(h.Node)]; ok {
		return false, errors.New(describeRemoval(h.Name, NodeID(h.Node)))
	}
	mine := h.ClusterID != "" && h.ClusterID == cmp.Or(r.identity.ClusterID, r.heardClusterID)
	switch p, ok := r.members[NodeID(h.Node)]; {
	case ok && p.Name == h.Name:
		return false, nil
	case ok:
		return false, fmt.Errorf("raft id %d is that of node %q here, not of %q: all first nodes of a cluster need the same --cluster", h.Node, p.Name, h.Name)
	case mine && NodeID(h.Node) > r.newestNodeID && h.PeerListen != "" && !r.awaitsWordOnName(h.Name):
		// Raft ids only grow, so the node has joined since this node last got the list of
		// members. The new node may be the only one that can tell.
		r.members = maps.Clone(r.members)
		r.members[NodeID(h.Node)] = Peer{Name: h.Name, Addr: h.PeerListen}
		return true, nil
	case mine:
		return false, fmt.Errorf("node %q (raft id %d) is not a member that node %q knows: %w", h.Name, h.Node, r.identity.Name, transport.ErrNotKnownYet)
	case h.ClusterID != "" && r.identity.ClusterID == "":
		// A node exits if most peers refuse it for good. Nodes that have lost their disks must not do that to a survivor.
		return false, fmt.Errorf("node %q belongs to cluster %s, but node %q has no cluster's data; if it has lost its "+
			"data, stop it, and replace it or restore from the survivors: %w",
			h.Name, h.ClusterID, r.identity.Name, transport.ErrNotKnownYet)
	case r.identity.ClusterID == "":
		return false, fmt.Errorf("node %q (raft id %d) is not among the %d first nodes that the data of node %q names: "+
			"all first nodes of a cluster need the same --cluster, and the data of a node counts, not its flags",
			h.Name, h.Node, len(r.members), r.identity.Name)
	}
	return false, fmt.Errorf("node %q (raft id %d) is no member of the cluster of %d whose data node %q has; the "+
		"data of a node counts, not its --cluster. A node without data must join that cluster",
		h.Name, h.Node, len(r.members), r.identity.Name)
}

// describeRemoval returns the refusal of a removed node. That node recognizes it by the text, so every release must use
// the same.
func describeRemoval(name string, id NodeID) string {
	return fmt.Sprintf("node %q (raft id %d) was removed from the cluster: "+
		"to be part of it again, it joins with an empty data directory", name, id)
}

// IsNoticeOfRemoval reports whether a member refuses this node because the cluster has removed it. A removal is
// committed and final, so one member's word is enough. The others may all have been replaced since.
func (r *PeerRegistry) IsNoticeOfRemoval(by NodeID, reason string) bool {
	_, isMember := r.members[by]
	return isMember && reason == describeRemoval(r.identity.Name, r.identity.Node)
}

// awaitsWordOnName reports whether a process with a new raft id is refused until SetMembers confirms it. That is so if
// a member or a removed node has its name: such a node could use its certificate under a new id, and so return after
// its removal. But a node that hears of no new members must take the process at its word, because its leader may be
// one that has rejoined.
func (r *PeerRegistry) awaitsWordOnName(name string) bool {
	if !r.namesAreProven || r.hearsOfNewMembers != nil && !r.hearsOfNewMembers() {
		return false
	}
	for _, p := range r.members {
		if p.Name == name {
			return true
		}
	}
	return slices.Contains(slices.Collect(maps.Values(r.removedNodes)), name)
}

// ProcessConnected records that a process has connected to this one, and so does not refuse it.
// changed is true if SetMembers has brought back an older address since AcceptPeer: from now on,
// the node is reached at h.PeerListen again.
func (r *PeerRegistry) ProcessConnected(h transport.Hello) (changed bool) {
	delete(r.refusedBy, NodeID(h.Node))
	r.connectedProcesses[NodeID(h.Node)] = h
	return r.useAddress(h)
}

// RefusedByPeer records that a node refuses this one. isNew is false if that was known.
// wrong is true if the fault is with this node, which must end: it has never been part of
// a cluster, or a majority of the other members refuse it. A single peer may itself be a
// stranger that has got the address of a member. See also IsNoticeOfRemoval.
func (r *PeerRegistry) RefusedByPeer(by NodeID) (wrong, isNew bool) {
	isNew = !r.refusedBy[by]
	r.refusedBy[by] = true
	others := len(r.members) - 1
	return r.identity.ClusterID == "" || len(r.refusedBy) > max(others/2, 1), isNew
}

// peerProcess is the process of another node that last answered a ping of this node.
type peerProcess struct {
	boot uint64
	// lastAliveAt is when this node sent the last ping that the process has answered.
	lastAliveAt time.Duration
	// duplicateBoot is the boot number of a second process with the same data, which
	// connected while the first one may still have been alive. duplicateSince is when it
	// first connected.
	duplicateBoot  uint64
	duplicateSince time.Duration
}

// processSilenceTimeout is the least time for which a process must leave pings unanswered
// before another process with the same data may replace it. If its connections have closed,
// it is replaced at once.
const processSilenceTimeout = time.Second

// refuseDuplicateProcess refuses a process while another one with the same data is alive.
// One of the two runs on a copy of the data directory, and together they would vote
// twice. The second process may also be the successor of one that has crashed, so at
// first it is only asked to try again. It is a duplicate for certain when the first
// process answers a ping that was sent after the second one connected.
func (r *PeerRegistry) refuseDuplicateProcess(now time.Duration, h transport.Hello) error {
	p := r.peerProcesses[NodeID(h.Node)]
	if p == nil || p.boot == h.Boot {
		return nil
	}
	if p.duplicateBoot != h.Boot {
		p.duplicateBoot, p.duplicateSince = h.Boot, now
	}
	switch {
	case p.lastAliveAt > p.duplicateSince:
		return fmt.Errorf("node %q (raft id %d) runs already, and this process has a copy of its data directory: stop one of the two", h.Name, h.Node)
	case now-p.lastAliveAt < max(processSilenceTimeout, 2*r.electionTimeout):
		return fmt.Errorf("node %q (raft id %d) answered as another process a moment ago: %w", h.Name, h.Node, transport.ErrNotKnownYet)
	}
	return nil
}

// PingAnswered records that a process has answered the ping that was sent at sentAt.
func (r *PeerRegistry) PingAnswered(sentAt time.Duration, by transport.Hello) {
	id := NodeID(by.Node)
	if _, member := r.members[id]; !member {
		return
	}
	if p := r.peerProcesses[id]; p == nil || p.boot != by.Boot {
		r.peerProcesses[id] = &peerProcess{boot: by.Boot}
	}
	r.peerProcesses[id].lastAliveAt = sentAt
}

// ProcessDisconnected records that the connections of a process have closed.
func (r *PeerRegistry) ProcessDisconnected(boot uint64) {
	maps.DeleteFunc(r.peerProcesses, func(_ NodeID, p *peerProcess) bool { return p.boot == boot })
	maps.DeleteFunc(r.connectedProcesses, func(_ NodeID, h transport.Hello) bool { return h.Boot == boot })
}
