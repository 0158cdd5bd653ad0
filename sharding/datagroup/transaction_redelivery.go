package datagroup

import (
	"time"

	"lockd/consensus"
	"lockd/lease"
)

// A Finish or a Drop is retried until it is acknowledged, and its group can be down or closed for a day. If each one
// were retried on its own, the traffic would grow with the number of ended leases. So those that have failed wait in a
// backlog for their group, which retries one at a time, and sends all others when that one succeeds (R38).

// maxRetryDoublings keeps the longest pause short, because it delays the release of locks after an outage.
const maxRetryDoublings = 2

// retryPause returns the pause before a retry, given the number of retries that have failed already.
func retryPause(failedRetries int) time.Duration {
	return transactionRetryPause << min(failedRetries, maxRetryDoublings)
}

// delivery is a command that must reach the group of a namespace.
type delivery struct {
	namespace string
	// send makes one attempt, and calls done with its outcome unless the leadership ends.
	send func(done func(error))
}

// backlog has the deliveries that wait for one group. While it exists, one retry is scheduled or in flight.
type backlog struct {
	waiting       []delivery
	failedRetries int
}

// deliver sends a command until it is acknowledged.
func (c *coordinator) deliver(d delivery) {
	if c.leader.shard.requests.Topology().IsClosed(c.destination(d)) {
		c.addToBacklog(d)
		return
	}
	d.send(func(err error) {
		if err != nil {
			c.addToBacklog(d)
		}
	})
}

func (c *coordinator) destination(d delivery) consensus.GroupID {
	return c.leader.groupForHash(lease.HashNamespace(d.namespace))
}

// groupForHash returns 0 while this node has no topology.
func (l *shardLeader) groupForHash(hash uint64) consensus.GroupID {
	t := l.shard.requests.Topology()
	if t == nil || t.Ring == nil {
		return 0
	}
	return t.Ring.GroupForHash(hash)
}

func (c *coordinator) addToBacklog(d delivery) {
	group := c.destination(d)
	if b := c.backlogs[group]; b != nil {
		b.waiting = append(b.waiting, d)
		return
	}
	c.backlogs[group] = &backlog{waiting: []delivery{d}}
	c.leader.scheduleTask(retryPause(0), func() { c.retryBacklog(group) })
}

// retryBacklog retries the first delivery. They take turns, so that a frozen range does not block the others forever.
func (c *coordinator) retryBacklog(group consensus.GroupID) {
	b := c.backlogs[group]
	d := b.waiting[0]
	b.waiting = b.waiting[1:]
	d.send(func(err error) {
		if err != nil {
			b.waiting = append(b.waiting, d)
		}
		if err != nil && c.destination(d) == group {
			b.failedRetries++
			c.leader.scheduleTask(retryPause(b.failedRetries), func() { c.retryBacklog(group) })
			return
		}
		// The group is back, or the ring has changed and the deliveries must be divided again.
		delete(c.backlogs, group)
		for _, next := range b.waiting {
			c.deliver(next)
		}
	})
}
