package routing

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"lockd/api"
	"lockd/consensus"
	"lockd/internal/access"
	"lockd/internal/formats"
	"lockd/internal/pki"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/ring"
	"lockd/sharding/shardpb"
)

// Topology is the cluster as the system group's log describes it: the nodes, the groups and
// the ring. A Topology is immutable; each change creates a new one.
type Topology struct {
	SystemLogIndex uint64 // index of the system group's log; a greater one is newer
	ClusterID      string
	LeaseKeys      *access.LeaseKeys
	RingEpoch      uint64 // version of the ring
	Ring           *ring.Ring
	Nodes          []*shardpb.Node  // in the order of their raft ids
	DataGroups     []*shardpb.Group // in the order of their numbers
	// LastGroupID is the greatest number that a data group ever had. A group with a lower
	// number that is not in DataGroups was removed forever.
	LastGroupID  uint64
	SystemGroup  *shardpb.Group
	RemovedNodes []*shardpb.Node // nodes that were removed from the cluster
	// ReplicationFactor is the wanted number of replicas of a data group.
	ReplicationFactor int
	ActiveMoves       []*shardpb.Move   // not yet finished
	PendingChanges    []*shardpb.Change // queued or running, in their order
	// ClusterFormat is the newest format that every node supports, in the log and in
	// messages. A node must not send fields of a later format.
	ClusterFormat uint64
	// AccessPolicy says who may do what. It is decoded from Access.
	AccessPolicy *access.Policy
	Access       *shardpb.Access
	// Authorities sign the certificates of the nodes. The first one signs new ones. It is
	// empty if the cluster has none.
	Authorities []*pki.Authority
	// IsEncrypted: every node has a certificate of an authority, and refuses connections
	// without TLS.
	IsEncrypted bool
	// LongestTTL is at least the TTL of each lease that was ever made, if CountedAllTTLs is
	// set. Otherwise, leases from before format 3 can have a longer one.
	LongestTTL     time.Duration
	CountedAllTTLs bool
	GrantPauses    GrantPauses
}

// GrantPauses are the pauses that were not over when this node learned of them, which was at
// LearnedAt by its own clock.
type GrantPauses struct {
	Open      []*shardpb.GrantPause
	LearnedAt time.Duration
}

// AcceptsCommands reports whether a node that routes by t may send commands. t may be nil. A cluster that an older
// release has left would apply them by its old rules, until the leader of its system group has raised the format.
func (t *Topology) AcceptsCommands() bool { return t != nil && t.ClusterFormat >= formats.Oldest }

// Node returns a node of the cluster, or nil.
func (t *Topology) Node(id consensus.NodeID) *shardpb.Node {
	for _, n := range t.Nodes {
		if n.Id == uint64(id) {
			return n
		}
	}
	return nil
}

// IsRemoved reports whether a node has left the cluster. A displaced one may still be a voter (R46).
func (t *Topology) IsRemoved(id consensus.NodeID) bool {
	return slices.ContainsFunc(t.RemovedNodes, func(n *shardpb.Node) bool { return n.Id == uint64(id) })
}

// PendingChange returns a change of a node that is queued or running, or nil.
func (t *Topology) PendingChange(kind shardpb.ChangeKind, node uint64) *shardpb.Change {
	for _, c := range t.PendingChanges {
		if c.Kind == kind && c.Node == node {
			return c
		}
	}
	return nil
}

// Group returns a data group, or nil.
func (t *Topology) Group(id consensus.GroupID) *shardpb.Group {
	for _, g := range t.DataGroups {
		if g.Group == uint64(id) {
			return g
		}
	}
	return nil
}

// NodeName returns the name of a member, or "". A displaced member can remain in its groups for a while (R46), and
// gets a name that no node can have.
func (t *Topology) NodeName(id consensus.NodeID) string {
	if n := t.Node(id); n != nil {
		return n.Name
	}
	hasReplica := func(g *shardpb.Group) bool { return slices.Contains(g.GetReplicas(), uint64(id)) }
	i := slices.IndexFunc(t.RemovedNodes, func(n *shardpb.Node) bool { return n.Id == uint64(id) })
	if i >= 0 && (hasReplica(t.SystemGroup) || slices.ContainsFunc(t.DataGroups, hasReplica)) {
		return t.RemovedNodes[i].Name + " (displaced)"
	}
	return ""
}

// IsJoining reports whether a member has yet to get its first replicas and votes. Whoever stops an old node before
// then may cost groups their majority. A founder has no nonce, and never counts as joining.
func (t *Topology) IsJoining(id consensus.NodeID) bool {
	n := t.Node(id)
	return len(n.GetNonce()) > 0 && (n.AwaitsShare || t.PendingChange(shardpb.ChangeKind_CHANGE_ADD_NODE, n.Id) != nil)
}

// TopologyCache stores the present Topology. It may be used from any goroutine.
type TopologyCache struct {
	published atomic.Pointer[Topology]

	mu      sync.Mutex
	changed chan struct{}
}

// NewTopologyCache returns a cache without a Topology.
func NewTopologyCache() *TopologyCache { return &TopologyCache{changed: make(chan struct{})} }

// Current returns the present Topology, or nil before this node knows one.
func (cache *TopologyCache) Current() *Topology { return cache.published.Load() }

// Watch returns the present Topology, and a channel that is closed when a newer one
// is published.
func (cache *TopologyCache) Watch() (*Topology, <-chan struct{}) {
	cache.mu.Lock()
	defer cache.mu.Unlock()
	return cache.published.Load(), cache.changed
}

// Publish replaces the present Topology.
func (cache *TopologyCache) Publish(t *Topology) {
	cache.mu.Lock()
	defer cache.mu.Unlock()
	cache.published.Store(t)
	cache.wakeLocked()
}

// Wake closes the channels of Watch although the Topology stays, for watchers that derive something from it.
func (cache *TopologyCache) Wake() {
	cache.mu.Lock()
	defer cache.mu.Unlock()
	cache.wakeLocked()
}

func (cache *TopologyCache) wakeLocked() {
	close(cache.changed)
	cache.changed = make(chan struct{})
}

// CheckGrantPauses returns an error if an acquire asks for a lock that is not granted yet.
func (t *Topology) CheckGrantPauses(now time.Duration, a *leasepb.Acquire) error {
	for _, l := range a.GetLocks() {
		if err := t.checkGrantPause(now, l.Namespace); err != nil {
			return err
		}
	}
	return nil
}

func (t *Topology) checkGrantPause(now time.Duration, namespace string) error {
	for _, p := range t.GrantPauses.Open {
		if !lease.InRanges(p.Ranges, lease.HashNamespace(namespace)) {
			continue
		}
		left := time.Duration(p.LeftMs)*time.Millisecond - (now - t.GrantPauses.LearnedAt)
		return &api.UnavailableError{RetryAfter: max(time.Second, left.Round(time.Second)), Reason: fmt.Sprintf(
			"after a restore or a reset, the last locks in %s may be missing; "+
				"none is granted there until any such holder must have stopped", namespace)}
	}
	return nil
}

// IsClosed tells whether a new group must not serve its ranges yet.
func (t *Topology) IsClosed(group consensus.GroupID) bool {
	return t != nil && slices.ContainsFunc(t.GrantPauses.Open, func(p *shardpb.GrantPause) bool { return p.Group == uint64(group) })
}

// Member is a node of the cluster, with the address under which this node reaches it.
type Member struct {
	ID       consensus.NodeID `json:"id"` // raft id; 0: not yet assigned
	Name     string           `json:"name"`
	PeerAddr string           `json:"peer"` // address for other nodes
	// StoreID is the id of the node's data directory; "" until the system group knows it.
	StoreID string `json:"store,omitempty"`
}
