// Package groupstats has the statistics that the state machine of a data group computes for metrics and the status.
package groupstats

// Usage says how full the tables of a group are. Each value is the part of a limit that is in use. From 1 on, the
// group refuses new records of that kind.
type Usage struct {
	Locks float64 // with leases and waits; small namespaces may take it beyond 1 (R36)
	Keys  float64 // by their number or their size, whichever is nearer to its limit
	Lanes float64
}

// Namespace describes the records of one namespace.
type Namespace struct {
	Name          string
	Leases, Locks int
	// Bytes estimates the namespace's part of lease.Stats.Bytes. It leaves out transactions, and assumes that all
	// holders of a lock are as large as the first, and likewise its waiters.
	Bytes int64
	// OldestLock has been held for the longest time, since OldestGrantUnixMs. Both are zero if no lock is held.
	OldestLock        string
	OldestGrantUnixMs int64
}
