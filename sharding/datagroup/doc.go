// Package datagroup is the state machine of a data group: the locks and leases of some namespaces,
// and what only a leader does with them.
//
// A Shard is a node's replica of a group. It applies each log entry to a lease.State. While it leads,
// a shardLeader has the timers, the waiting requests, and both sides of transactions over several
// groups. On every replica, an EventFeed has the recent events.
//
// Rules kept here; docs/design/protocol.md explains those with an R:
//  1. Only a leader measures time. After an election or a move, a timer starts from its
//     checkpoint (R25), or in full if it has none. It ends by an entry of the leader's
//     term (R-time).
//  2. A keepalive is answered only if the lease is alive after the leadership was
//     confirmed (R5), and if no Expire of the lease is open (R6).
//  3. The leader ends a wait with a Cancel in the log, and answers when that entry is
//     applied. The waits of an unreachable process end in the same way (R13).
//  4. A grant that did not reach its client is taken back, unless a retry can ask for
//     it (R13).
//
// All decisions follow from events and the time, which is an argument. A Shard belongs to the
// goroutine of its group, except its EventFeed, its Metrics and the methods that say otherwise.
//
// # Files
//
// A file's prefix is its subject. Read the files of the first row first, in that order.
//
//	shard.go, leader.go, timer.go, wait.go
//	timer_*         remaining times and the age of idempotency keys, across leaders and moves
//	wait_*          queued or blocked acquires, and grants that did not reach their client
//	lease_*         renewals, long leases, and leases with locks in other groups
//	transaction_*   both sides of two-phase commit
//	proposal_*      what the leader refuses, reorders or changes before it appends an entry
//	leader_*        the leader's own entries, requests and tasks, its part in moves, and checks for tests
//	read*, event_*  reads, lists, blocking reads, and recent changes and events
//	shard_*         backups, the results of batches, and the size of the state
//	metrics*        the metrics of a group, its jobs and its named locks
package datagroup
