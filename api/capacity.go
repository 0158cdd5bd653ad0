package api

// TableUsage says how full a table is. A table is a kind of record or resource that a group or a node has a limited
// number of, and of which it refuses new ones at the limit.
type TableUsage struct {
	// Table is "locks", "keys" or "lanes" in a group, and "memory", "connections" or "waits" on a node.
	Table string     `json:"table"`
	Group uint64     `json:"group,omitzero"` // 0 for the table of a node
	Node  string     `json:"node,omitzero"`  // "" for the table of a group
	Ratio float64    `json:"ratio"`          // of use to limit, from 0 to 1
	State TableState `json:"state"`
}

// TableState says whether a table needs attention.
type TableState string

// The states of a table.
const (
	TableOK         TableState = "ok"
	TableNearlyFull TableState = "nearly_full"
	TableFull       TableState = "full" // it refuses new work
)

// NamespaceSize says how much of its group a namespace uses.
type NamespaceSize struct {
	Namespace string `json:"namespace"`
	Group     uint64 `json:"group"`
	Bytes     int64  `json:"bytes"` // an estimate of what counts against --max-group-bytes
	Locks     int64  `json:"locks"`
	Leases    int64  `json:"leases"`
}

// OldestHold is the lock of a namespace that has had the same holder for the longest time.
type OldestHold struct {
	LockName
	HeldMillis int64 `json:"held_ms"`
}
