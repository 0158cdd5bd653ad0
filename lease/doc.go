// Package lease is the replicated state machine of one raft group. It stores the group's
// leases, its locks with their holders and queues, transactions, idempotency keys, and the
// records of lanes (batch_lane.go).
//
// The package is pure: Apply depends only on the state and the log entry. It has no
// clock, and knows neither raft nor HTTP nor the other groups. Apply returns timers
// (Outcome.Timers) to its caller. The group's leader measures them, and proposes the
// entries that end a lease, a wait, a lock-delay, an idempotency key or the record of a lane.
//
// # Files
//
// A file's prefix is its subject. Read the eight files of the first row first, in that order: they are a whole lock
// service. Each later row adds to it.
//
//	state.go, command.go, lease.go, lock.go, lock_entry.go, acquire.go, release.go, lease_end.go
//	acquire_*, lock_*, slot*  queues, and the kinds of locks
//	result.go, timer*         what Apply returns: results and errors, and the timers for the leader
//	command_*                 the kinds of commands, and the leader's check before it proposes one
//	state_*                   the group's ranges, the indexes and totals, and Check
//	key*, batch*              retries that take effect once
//	lease_*, txn*, release_*  leases and locks in different groups
//	move*                     ranges that change their group
//	limit_*                   what a full or busy group refuses
//	snapshot*, restore*       the encoding of the state, and recovery
//	view*                     reads and reports, which change nothing
//	history*                  past holds; the last runs of closed locks count in a node's memory budget
//	old_*                     the rules of earlier formats
//
// Five mechanisms span many files. Each is explained whole above its main type: queues at queuedRequest
// (acquire_queue.go), keys and retries at keyRecord (key_record.go), batches at batch (batch.go), transactions at
// transaction (txn.go), and moves at rangeMove (move.go).
//
// # Records
//
// Only Apply and a restore (restore.go) change records. A Snapshot shares them with the State, so a record is either
// copied by the function named here before it is changed, or replaced as a whole.
//
//	record         file              changed through  on behalf of
//	lease          lease.go          mutableLease     its client; the leader's Expire; its home group, if remote
//	lockRecord     lock.go           mutableLock      whatever changes its entries, intent or lock-delays
//	lockEntry      lock_entry.go     replacement      acquires, releases, Cancel, the end of its lease
//	queuedRequest  acquire_queue.go  replacement      acquires that wait or join, Cancel, the grant
//	lockDelay      lock_delay.go     replacement      the end of a holder; a grant with a hold; the leader's EndLockDelay
//	lockRank       lock_rank.go      replacement      acquires with a rank, ClearRank; the leader's EndLockDelay
//	transaction    txn.go            replacement      a multi-lock; the coordinator's Decide and Finished
//	intent         txn_prepare.go    replacement      the coordinator's Prepare and Finish
//	endedLease     lease_end.go      replacement      the end of a lease, until other groups have dropped it
//	keyRecord      key_record.go     setKeyRecord     the events in key_states.go
//	laneRecord     batch_lane.go     replacement      batches; the leader's AgeRecords
//
// The indexes and totals in state_derived.go follow from the records, and are rebuilt from a snapshot.
//
// # The way of a command
//
//  1. State.Apply (state.go) raises the group's format if the command names a newer one.
//  2. applyOperation validates the operation (command.go), and checks its term and that the group owns its namespaces.
//  3. A command with a key or a number looks up its record (key.go). A retry usually ends here.
//  4. The operation's apply method changes the records: see applyAcquire (acquire.go) and releaseLocks
//     (release.go). It notes which locks may have become available.
//  5. endEntry grants those locks to their queues, within the entry's budget (limit_work.go).
//  6. The Outcome has the result, the events, the timers, and the results of requests that waited.
//
// # Earlier releases
//
// To read the current rules, skip the files named old_*.go, and take each followsOldRule as false. old_formats.go says
// how to change a rule.
//
// # Invariants
//
// State keeps these rules, and Check verifies them:
//  1. a lock is granted only if its mode and limit allow one more holder;
//  2. every holder and queue entry belongs to an existing lease, and a lease has at most
//     one of them per lock;
//  3. the tokens granted for one lock strictly increase, and none is above the group's
//     counter;
//  4. a queue is in order of arrival, and a request that can be granted does not wait,
//     unless an entry ran out of its budget (limit_work.go);
//  5. a request for several locks gets all of them or none, or one of its alternatives: while it
//     waits, it is in the queue of each lock that its lease does not hold;
//  6. a lock without holders, queue, intent, rank and lock-delay has no record, and a one-shot
//     lease ends when it neither holds a lock nor waits for one;
//  7. an idempotency key is pending exactly while its request is not finished;
//  8. all locks, and the home namespaces of all leases except remote ones, lie in the
//     hash ranges that are active in the group;
//  9. a hash is active, frozen by one move, staged by one move, or not in the group;
//  10. a slot belongs to one holder, intent or lock-delay at most (slot.go).
//
// Moves of hash ranges add and remove namespaces (move.go). The records of a frozen range
// are kept apart from all others, so that no command can reach them.
//
// Apply refuses a command that cannot be carried out, and returns a Code. It accepts
// every command that DecodeCommand returns: a malformed one is refused as INVALID, the
// same on every replica. Apply panics only if the state contradicts itself.
//
// All methods of State must be called by one goroutine. Any goroutine may encode a
// Snapshot while Apply runs.
package lease
