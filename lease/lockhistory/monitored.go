package lockhistory

import (
	"iter"

	"github.com/tidwall/btree"
)

// MonitoredJobs are the monitored jobs of a Table at one moment. They never change, and any goroutine may read them.
type MonitoredJobs struct {
	locks *btree.BTreeG[*Lock]
	// Evicted is Table.EvictedJobs.
	Evicted uint64
}

// MonitoredJobs costs O(1). It returns the same pointer until one of the jobs changes.
func (t *Table) MonitoredJobs() *MonitoredJobs {
	if t.monitoredView == nil {
		t.monitoredView = &MonitoredJobs{locks: t.monitoredLocks.Copy(), Evicted: t.EvictedJobs}
	}
	return t.monitoredView
}

// Len returns the number of jobs.
func (m *MonitoredJobs) Len() int { return m.locks.Len() }

// All yields the jobs in order of hash, namespace and name.
func (m *MonitoredJobs) All() iter.Seq[*Lock] { return m.locks.Scan }

// Has reports whether a lock is among the jobs.
func (m *MonitoredJobs) Has(name Name) bool {
	_, found := m.locks.Get(&Lock{Name: name})
	return found
}

// FirstRun is a current holder that will make its lock a monitored job when it ends. No Table knows it yet.
type FirstRun struct {
	Name
	AcquiredAtMs int64
	OverdueAfter string // as in Runs
}
