package api

import (
	"fmt"
	"net/url"
	"slices"
	"time"
)

// Cluster is the answer of GET /v1/cluster: the cluster as one node knows it.
type Cluster struct {
	ID      string  `json:"id"`
	Version string  `json:"version"`
	Node    string  `json:"node"`   // the name of the node that answered
	Format  uint64  `json:"format"` // the newest format that all nodes support
	Nodes   []Node  `json:"nodes"`
	Groups  []Group `json:"groups"`
	Epoch   uint64  `json:"epoch"` // the version of the hash ring
	Moves   []Move  `json:"moves"`
	// Insecure: the node that answered accepts other machines without encryption or without access control, or
	// its cluster is secured but lets anyone take every lock.
	Insecure bool `json:"insecure,omitzero"`
	// CreateUntil is set while the responding node's create-until lasts. If the nodes lose their data before that time,
	// they create a second cluster.
	CreateUntil Time `json:"create_until,omitzero"`
	// Closures say where no lock is granted now, and until when.
	Closures []Closure `json:"closures,omitempty"`
	// TTLBoundMillis is for how long a reset closes a group by default: the longest TTL ever used, rounded up.
	// It is 0 if the node does not report it.
	TTLBoundMillis int64 `json:"ttl_bound_ms,omitzero"`
	// Tolerance is the result of ToleratedFailures at the responding node, for programs in other languages. It is nil
	// if the node does not report it.
	Tolerance *int `json:"tolerated_failures,omitzero"`

	// The following lists can be some seconds old, and lack the nodes that do not report. A caller that may not read
	// all locks gets only the tables that are full or nearly full, and only the names that it may read.

	// Tables has every table that is full or nearly full, and the fullest one of each name. The fullest comes first.
	Tables []TableUsage `json:"tables,omitempty"`
	// LargestNamespaces has up to ten, the largest first.
	LargestNamespaces []NamespaceSize `json:"largest_namespaces,omitempty"`
	// OldestHolds has one lock each of up to ten namespaces, the oldest hold first.
	OldestHolds []OldestHold `json:"oldest_holds,omitempty"`
}

// Closure is a time after a restore or a reset in which no lock is granted, because the holders of lost locks may
// still work. A change of the system group's leader can prolong it by a minute, and time without a leader is added.
type Closure struct {
	// Group replaces a lost group. It is 0 after a restore, which closes all groups.
	Group           uint64 `json:"group,omitzero"`
	ClosedForMillis int64  `json:"closed_for_ms"`
	Until           Time   `json:"until"` // by the clock of the responding node
	// Waiting is set while the time does not run yet, because other groups have not ended the affected leases.
	Waiting bool `json:"waiting,omitzero"`
}

// Summary describes the closure in sentences, for people.
func (c Closure) Summary() string {
	end := "until about " + c.Until.UTC().Format("2006-01-02 15:04:05 UTC")
	if c.Group == 0 {
		return "After a restore, no lock is granted " + end + "."
	}
	text := fmt.Sprintf("After a reset, no lock is granted in group %d %s.", c.Group, end)
	if c.Waiting {
		text += " That time starts only when all other groups have ended the leases that lost locks."
	}
	return text
}

// ToleratedFailures returns how many more nodes may fail, whichever they are, before a group loses
// its majority. It is negative if a group has none now.
//
// A voter that is behind, has lost its data or lacks a link cannot stand in for another. But it is not gone either, so
// such voters alone never make the result negative.
func (c *Cluster) ToleratedFailures() int {
	working, dependable := c.margins()
	return min(working, max(dependable, 0))
}

// margins returns how many voters the weakest group has beyond a majority. working counts those that are up with a
// responding disk, and dependable those of them that have their data and their links, and keep up.
func (c *Cluster) margins() (working, dependable int) {
	nodes := make(map[string]Node, len(c.Nodes))
	for _, n := range c.Nodes {
		nodes[n.Name] = n
	}
	working, dependable = len(c.Nodes), len(c.Nodes)
	for _, g := range c.Groups {
		var workingVoters, dependableVoters int
		for _, voter := range g.Replicas {
			n := nodes[voter] // a voter that is no member any more is not up
			if !n.Up || n.DiskStalled {
				continue
			}
			workingVoters++
			keepsUp := !g.ProgressUnknown && !slices.Contains(g.Behind, voter)
			if keepsUp && !n.DataLost && !n.LinkBroken {
				dependableVoters++
			}
		}
		majority := len(g.Replicas)/2 + 1
		working, dependable = min(working, workingVoters-majority), min(dependable, dependableVoters-majority)
	}
	return working, dependable
}

// Node is a member of the cluster.
type Node struct {
	Name       string    `json:"name"`
	Listen     string    `json:"listen"`
	PeerListen string    `json:"peer_listen"`
	Up         bool      `json:"up"`
	Role       string    `json:"role"` // in the system group: "voter" or "learner"
	State      NodeState `json:"state"`
	Version    string    `json:"version"` // "" until the node has reported it
	// DiskStalled: the node is up, but waits for its disk. It counts as failed.
	DiskStalled bool `json:"disk_stalled,omitzero"`
	// DataLost: the node runs, but files of its data directory were deleted or replaced. It counts as no spare.
	DataLost bool `json:"data_lost,omitzero"`
	// LinkBroken: the node is up, but reaches fewer nodes than another one does. It counts as no spare.
	LinkBroken bool `json:"link_broken,omitzero"`
	// ClockOffsetMillis is how far the node's time of day is ahead of that of a majority whose clocks agree, or behind
	// if negative. It is 0 if that is less than a minute, or unknown.
	ClockOffsetMillis int64 `json:"clock_offset_ms,omitzero"`
	// Zone names the nodes that can fail together. It is empty if the node has reported none.
	Zone string `json:"zone,omitzero"`
	// SilentSince is the latest time since which the node has not responded to the leader of the system group. A new
	// leader counts from its election. It is zero if the node responds, or if that leader could not be queried.
	SilentSince Time `json:"silent_since,omitzero"`
	// NextStep says in a sentence what the cluster will do about a silent node. It is set together with SilentSince.
	NextStep string `json:"next_step,omitzero"`
}

// NodeState is the state that the cluster wants a node to be in, whether the
// node is up or not.
type NodeState string

// The states of a node.
const (
	NodeJoining  NodeState = "joining" // has not received its replicas and votes yet
	NodeActive   NodeState = "active"
	NodeDraining NodeState = "draining" // gives its replicas away, or has done so
	NodeLeaving  NodeState = "leaving"  // is removed once it is drained
)

// Group is a raft group. Group 0 is the system group.
type Group struct {
	ID         uint64   `json:"id"`
	Leader     string   `json:"leader"`   // the name of a node, "" if none is known
	Replicas   []string `json:"replicas"` // the nodes of the voting replicas
	Learners   []string `json:"learners"` // the nodes of the replicas that do not vote yet
	Term       uint64   `json:"term"`
	Applied    uint64   `json:"applied"`
	Namespaces int      `json:"namespaces"` // that have locks or leases
	Weight     uint64   `json:"weight"`     // the group's share of the ring; 0 for the system group
	// Behind has the Replicas that do not keep up with the leader.
	Behind []string `json:"behind,omitempty"`
	// ProgressUnknown: the leader has not responded in time, so any replica may be behind.
	ProgressUnknown bool `json:"progress_unknown,omitzero"`
}

// GroupLeader is the answer of POST /v1/cluster/groups/{id}/leader.
type GroupLeader struct {
	Group  uint64 `json:"group"`
	Leader string `json:"leader"`
}

// NamespaceLocation is the answer of GET /v1/cluster/ring: where a namespace lives.
type NamespaceLocation struct {
	Namespace string `json:"namespace"`
	Group     uint64 `json:"group"`
	Leader    string `json:"leader"`
	Epoch     uint64 `json:"epoch"`
}

// GroupNotReady explains why a node is not ready to serve one of its groups.
type GroupNotReady struct {
	Group  uint64 `json:"group"`
	Reason string `json:"reason"`
}

// Move is a move of namespaces from one group to another that is under way.
type Move struct {
	Number   uint64    `json:"move"`
	From     uint64    `json:"from"`
	To       uint64    `json:"to"`
	State    MoveState `json:"state"`
	Ranges   int       `json:"ranges"` // of the hashes of namespaces
	Progress Progress  `json:"progress"`
	Change   string    `json:"change,omitzero"` // the id of the change that needs the move
}

// MoveState is the step that a move has reached.
type MoveState string

// The states of a move. The ring names the new group from MoveActivating on;
// before that, the move can still be cancelled.
const (
	MoveImporting  MoveState = "importing"
	MoveActivating MoveState = "activating"
	MoveCancelling MoveState = "cancelling"
)

// Progress counts finished units of work. Total may grow, and is 0 until it is
// known.
type Progress struct {
	Done  uint64       `json:"done"`
	Total uint64       `json:"total"`
	Unit  ProgressUnit `json:"unit"`
}

// ProgressUnit is the unit that a Progress counts.
type ProgressUnit string

// The units of progress: changes of groups and moves count namespaces, changes
// of nodes count replicas.
const (
	NamespaceUnits ProgressUnit = "namespaces"
	ReplicaUnits   ProgressUnit = "replicas"
)

// Transactions is the answer of GET /v1/cluster/transactions. The groups are
// asked one after the other, so it is not a snapshot of one moment.
type Transactions struct {
	Transactions []Transaction `json:"transactions"` // by id
	Intents      []Intent      `json:"intents"`      // by namespace and lock
}

// Transaction is a multi-lock across groups that is undecided, or committed and
// not yet acknowledged by all participants.
type Transaction struct {
	ID      string           `json:"transaction"`
	LeaseID string           `json:"lease_id"`
	State   TransactionState `json:"state"`
	Round   string           `json:"round,omitzero"` // how a pending transaction asks for its locks
	Locks   []LockName       `json:"locks"`          // in the order asked for
	// WaitingFor lists the namespaces that have not voted, or, once the
	// transaction is committed, have not acknowledged the commit.
	WaitingFor []string `json:"waiting_for"`
	AgeMillis  *int64   `json:"age_ms,omitzero"` // under the present leader; nil if not known
}

// TransactionState tells whether a transaction is decided.
type TransactionState string

// The states of a transaction that is in flight.
const (
	TransactionPending   TransactionState = "pending"
	TransactionCommitted TransactionState = "committed"
)

// LockName is the full name of a lock.
type LockName struct {
	Namespace string `json:"namespace"`
	Lock      string `json:"lock"`
}

// Path returns the path of the lock in the REST API.
func (l LockName) Path() string {
	return "/v1/namespaces/" + url.PathEscape(l.Namespace) + "/locks/" + url.PathEscape(l.Lock)
}

// Intent is a lock that is reserved for a transaction, or the first lock of a
// namespace that a transaction waits for.
type Intent struct {
	Transaction string `json:"transaction"`
	LeaseID     string `json:"lease_id"`
	LockName
	AgeMillis *int64 `json:"age_ms,omitzero"` // under the present leader; nil if not known
}

// Time is a wall-clock time for people, in RFC 3339, UTC and milliseconds. No decision of
// lockd depends on it.
type Time struct{ time.Time }

// MarshalJSON implements json.Marshaler.
func (t Time) MarshalJSON() ([]byte, error) {
	return t.UTC().AppendFormat(nil, `"2006-01-02T15:04:05.000Z07:00"`), nil
}
