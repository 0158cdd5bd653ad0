package consensus

import (
	"runtime"
	"time"
)

// A round of replication costs each node messages, a write and an fsync, however few entries it has. A node that is
// short of CPU lets its clients' requests reach the groups a few at a time (overload.Turnstile). If each handful began
// a round, these rounds would take the CPU for which the other requests wait. So a group postpones its turn while there
// is such a backlog. That never leaves the CPU idle, because the group continues as soon as the backlog is gone.

// maxBacklogDelay bounds the delay of a turn, and thus of each step of a renewal or an election.
const maxBacklogDelay = 4 * time.Millisecond

// yieldBeforeTurn lets goroutines that are about to add to the inbox run first. Under load, turns become fewer and
// larger.
func (g *Group) yieldBeforeTurn() {
	policy := g.replica.admission.policy
	if policy == nil || policy.HasBacklog == nil {
		runtime.Gosched()
		return
	}
	yieldToBacklog(g.node.cfg.Heartbeat, g.node.cfg.Now, policy.HasBacklog, runtime.Gosched)
}

// yieldToBacklog yields once, and again while there is a backlog. The delay ends at the same moment for all groups of a
// node, so that they share their messages and their fsync.
func yieldToBacklog(heartbeat time.Duration, now func() time.Duration, hasBacklog func() bool, yield func()) {
	interval := min(heartbeat/10, maxBacklogDelay)
	until := now().Truncate(interval) + interval
	yield()
	for hasBacklog() && now() < until {
		yield()
	}
}
