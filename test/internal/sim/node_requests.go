package sim

import (
	"context"
	"errors"
	"slices"
	"time"

	"lockd/api"
	"lockd/sharding/routing"
)

// wakeupDelay is the longest time until a goroutine that waits for an answer continues.
const wakeupDelay = 20 * time.Microsecond

// runRequest runs a leader request as sharding.Router does, and calls done when it has ended.
// The error is that of routing.RequestRunner. cancel tells that the client has disconnected.
func (n *simulatedNode) runRequest(e *routing.LeaderRequest, done func(error)) (cancel func()) {
	boot := n.bootID
	var r *routing.RequestRunner
	r = n.clusterCore.NewRunner(func(err error) {
		if errors.Is(err, api.ErrOutcomeUnknown) {
			n.sim.reportViolation("node %d routes a request to group %d, which is not in its topology", n.id, e.Group())
		}
		n.scheduleAfter(n.sim.randomDuration(0, wakeupDelay), func() {
			n.openRequests = slices.DeleteFunc(n.openRequests, func(o *routing.RequestRunner) bool { return o == r })
			done(err)
		})
	})
	n.openRequests = append(n.openRequests, r)
	r.Start(e)
	return func() {
		if n.bootID == boot {
			r.Notify(routing.RequestEvent{Cancelled: context.Canceled})
		}
	}
}

// simulatedTimer implements routing.Timer with the clock of a node.
type simulatedTimer struct {
	node     *simulatedNode
	onExpiry func()
	setting  int // number of times that it was set or stopped
}

func (n *simulatedNode) afterFunc(d time.Duration, f func()) routing.Timer {
	t := &simulatedTimer{node: n, onExpiry: f}
	t.Reset(d)
	return t
}

// Reset implements routing.Timer.
func (t *simulatedTimer) Reset(d time.Duration) bool {
	t.setting++
	setting := t.setting
	t.node.scheduleAfter(t.node.trueTimeUntil(t.node.localClock()+d), func() {
		if t.setting == setting {
			t.onExpiry()
		}
	})
	return true
}

// Stop implements routing.Timer.
func (t *simulatedTimer) Stop() bool {
	t.setting++
	return true
}
