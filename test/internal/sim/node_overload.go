package sim

import (
	"time"

	"lockd/internal/overload"
)

var _ overload.Machine = (*checkedMachine)(nil)

// OverloadPolicy implements overload.Machine. In one of five runs the window has room for one entry, and whatever waits
// behind it is overdue, so that a few clients are enough for an overload (R35). Runs with long turns keep the
// real window: they check that waits end in time, and a Cancel does not pass the queue, which would never drain.
func (m *checkedMachine) OverloadPolicy() *overload.Policy {
	machine, ok := m.StateMachine.(overload.Machine)
	if !ok {
		return nil
	}
	policy := machine.OverloadPolicy()
	isUrgent := policy.IsUrgent
	policy.IsUrgent = func(query any) bool { return isUrgent(query.(linearizableQuery).query) }
	if cfg := &m.node.sim.cfg; cfg.Seed%5 == 4 && cfg.turnDuration == 0 {
		policy.WindowBytes, policy.MaxAge = 1, 0
	}
	return policy
}

// RunScan implements overload.Host. A scan takes long enough for entries and elections to overtake it.
func (n *simulatedNode) RunScan(scan func()) {
	n.sim.eventCounts["scans"]++
	n.afterFunc(time.Duration(n.sim.eventCounts["scans"]%8)*5*time.Millisecond, scan)
}

// NoteShed implements overload.Host.
func (n *simulatedNode) NoteShed(uint64, overload.Kind, int) { n.sim.eventCounts["requests shed"]++ }

// HasBacklog implements overload.Host. It only delays a Group's turns, and the simulator schedules those itself.
func (n *simulatedNode) HasBacklog() bool { return false }
