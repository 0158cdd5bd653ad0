package api

import (
	"fmt"
	"strings"
	"time"
)

// ChangeRequest asks for a change of the cluster. Only Kind and the fields that
// belong to it are set.
type ChangeRequest struct {
	Kind  ChangeKind
	Node  string // the name of the node; for the kinds that concern nodes
	Group uint64 // for RemoveGroup
	Add   int    // for AddGroups: the number of new groups, at least 1
	// Replicas is the new number of replicas of each group, for SetReplicas. Weight is for SetWeight:
	// a node with twice the weight of another gets twice as many replicas.
	Replicas, Weight uint32
	// Force makes RemoveNode accept too few nodes, or too few that are up. It makes AddGroups and RemoveGroup move
	// namespaces of any size.
	Force bool
}

// ChangeKind is the kind of a change.
type ChangeKind string

// The kinds of changes. AddNode cannot be requested, because nodes join by themselves, and Repair
// neither: the cluster replaces a node that does not answer, and gives it replicas again when it has
// returned.
const (
	Repair      ChangeKind = "repair"
	AddNode     ChangeKind = "add_node"
	AddGroups   ChangeKind = "add_groups"
	RemoveGroup ChangeKind = "remove_group"
	RemoveNode  ChangeKind = "remove_node" // drains it first
	DrainNode   ChangeKind = "drain_node"
	UndrainNode ChangeKind = "undrain_node"
	SetReplicas ChangeKind = "set_replicas"
	SetWeight   ChangeKind = "set_weight"
	ResetGroup  ChangeKind = "reset_group" // requested by a GroupReset
)

// GroupReset asks for a new group in place of one that has lost its majority for good.
type GroupReset struct {
	Group uint64
	Lost  []string // names of nodes that never run again, and are removed
	// ClosedFor is the time for which the namespaces are not served; 0 means the longest TTL
	// in use.
	ClosedFor time.Duration
}

// Change is a change of the cluster, with its parameters and its progress.
type Change struct {
	ID         string      `json:"change"`
	Kind       ChangeKind  `json:"kind"`
	Node       string      `json:"node,omitzero"`
	Group      uint64      `json:"group,omitzero"`
	Add        int         `json:"add,omitzero"`
	Replicas   uint32      `json:"replicas,omitzero"`
	Weight     uint32      `json:"weight,omitzero"`
	Force      *bool       `json:"force,omitzero"` // set for RemoveNode, and for a forced change of the groups
	State      ChangeState `json:"state"`
	Progress   Progress    `json:"progress"`
	Detail     string      `json:"detail"` // for people: the present step, or the result
	StartedAt  Time        `json:"started_at,omitzero"`
	FinishedAt Time        `json:"finished_at,omitzero"`
}

// Title returns the kind of the change and its subject, for people.
func (c Change) Title() string {
	title := strings.TrimSpace(strings.ReplaceAll(strings.TrimSuffix(string(c.Kind), "_node"), "_", " ") + " " + c.Node)
	for _, number := range []uint64{c.Group, uint64(c.Add), uint64(c.Replicas), uint64(c.Weight)} {
		if number != 0 {
			title += fmt.Sprintf(" %d", number)
		}
	}
	if c.Force != nil && *c.Force {
		title += " by force"
	}
	return title
}

// ChangeState is the state of a change.
type ChangeState string

// The states of a change. One change runs at a time. The last three are final.
const (
	ChangeQueued    ChangeState = "queued"
	ChangeRunning   ChangeState = "running"
	ChangeDone      ChangeState = "done"
	ChangeFailed    ChangeState = "failed" // Detail has the reason, and the part that was done
	ChangeCancelled ChangeState = "cancelled"
)

// Ended reports whether the state is final.
func (s ChangeState) Ended() bool {
	return s == ChangeDone || s == ChangeFailed || s == ChangeCancelled
}

// ChangeAccepted is the answer to a ChangeRequest.
type ChangeAccepted struct {
	ID string `json:"change"`
}

// ChangeList is the answer of GET /v1/cluster/changes.
type ChangeList struct {
	Changes []Change `json:"changes"`
}

// MoveList is the answer of GET /v1/cluster/moves.
type MoveList struct {
	Moves []Move `json:"moves"`
}

// Plan is the answer to a change with dry_run: the effects that the change would have if
// it started now.
type Plan struct {
	Epoch      uint64           `json:"epoch"` // the version of the ring that the plan is based on
	Namespaces NamespaceCounts  `json:"namespaces"`
	Moves      []PlannedMove    `json:"moves"`    // by From, then To
	Replicas   []PlannedReplica `json:"replicas"` // by Group, then Node
	Leaders    []PlannedLeader  `json:"leaders"`  // by Group
	// LargeNamespaces are those for which the change is refused unless it is forced, the largest first.
	LargeNamespaces []LargeNamespace `json:"large_namespaces,omitempty"`
}

// LargeNamespace is a namespace whose move would pause its renewals for so long that holders can lose their locks.
type LargeNamespace struct {
	Namespace string `json:"namespace,omitzero"` // "" unless the caller may read all its locks
	Group     uint64 `json:"group"`
	Records   uint64 `json:"records"`        // its locks, leases and last runs of closed locks, and its keys if they are few
	Bytes     int64  `json:"bytes,omitzero"` // as in NamespaceSize; 0 if that is not known
}

// NamespaceCounts tells how many of all namespaces a plan moves.
type NamespaceCounts struct {
	Moved uint64 `json:"moved"`
	Total uint64 `json:"total"`
}

// PlannedMove is the number of namespaces that one group would hand to another.
type PlannedMove struct {
	From       uint64 `json:"from"`
	To         uint64 `json:"to"`
	Namespaces uint64 `json:"namespaces"`
}

// PlannedReplica is a replica that a node would get or lose.
type PlannedReplica struct {
	Group  uint64        `json:"group"`
	Node   string        `json:"node"`
	Action ReplicaAction `json:"action"`
}

// ReplicaAction tells whether a replica comes or goes.
type ReplicaAction string

// The actions of a PlannedReplica.
const (
	AddReplica    ReplicaAction = "add"
	RemoveReplica ReplicaAction = "remove"
)

// PlannedLeader is a leadership that would be handed over, by name of node.
type PlannedLeader struct {
	Group uint64 `json:"group"`
	From  string `json:"from"`
	To    string `json:"to"`
}
