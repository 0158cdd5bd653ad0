// Package datagroup is the state machine of a data group: the locks and leases of some namespaces,
// and what only a leader does with them.
//
// A Shard is a node's replica of a group. It applies each log entry to a lease.State. While it leads,
// a shardLeader has the timers, the waiting requests, and both sides of transactions over several
// groups. On every replica, an EventFeed has the recent events.
//
// Rules kept here; docs/design/protocol.md explains those with an R:
//  1. Only a leader measures time. A timer starts in full with the leader's term, or with
//     the move that brings it, and ends by an entry of that term (R-time).
//  2. A keepalive is answered only if the lease is alive after the leadership was
//     confirmed (R5), and if no Expire of the lease is open (R6).
//  3. The leader ends a wait with a Cancel in the log, and answers when that entry is
//     applied. The waits of an unreachable process end in the same way (R13).
//  4. A grant that did not reach its client is taken back, unless a retry can ask for
//     it (R13).
//
// All decisions follow from events and the time, which is an argument. A Shard belongs to the
// goroutine of its group, except its EventFeed and Metrics.
//
// # Files
//
// A file's prefix is its subject. Read the files of the first row first, in that order.
//
//	shard.go, leader.go, timer.go, wait.go
//	timer_*            the remaining time of leases and lock-delays, across leaders and moves
//	wait_*             queued acquires, and grants that did not reach their client
//	lease_*            renewals, and leases with locks in other groups
//	transaction_*      both sides of two-phase commit
//	proposal_*         what the leader refuses or changes before it appends an entry
//	leader_*           the leader's own entries and requests
//	read*, event_*     reads, blocking reads and recent events
//	shard_*, metrics*  backups, sizes and metrics
package datagroup
