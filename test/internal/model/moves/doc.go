// Package moves is a model of the move of a range of hashes between two groups. It covers
// every state that small systems can reach. Messages may be late, repeated, reordered or
// lost, the driver may be replaced at any step, and leases and transactions may involve
// both groups. The tests show that the rules of the protocol are sufficient, and which
// fault appears without each of them.
//
//	go test ./test/internal/model/moves                                      # seconds
//	go test ./test/internal/model/moves -v -run TestRulesAreNeeded           # with the traces
//	go test ./test/internal/model/moves -v -run Suffice -model.large         # larger systems, minutes
//
// # The model
//
// The system group has the records of up to three successive moves of one range, which
// group A owns at first. A move is open, then committed or cancelled, and it is over when
// all groups have finished it. The driver, which is the leader of the system group, sends
// Freeze, export, Import, Activate and Purge, or after a cancellation, Thaw and Discard.
// A new driver can replace it at any moment. It knows only the records, and repeats all
// requests. A message that any driver has sent can be applied at any later time, and more
// than once. The driver receives the response in the same step, or never.
//
// The state of group A and of group B contains the status of the range (active, absent,
// or frozen by a certain move), the greatest number of a move that ended there, and a
// staging area. The content of the range is a namespace that a client creates, the lock X
// in it, the lease L, which has its home there, and the record of a transaction of L.
// Outside the range, group A has the lock Y and the lease K with a transaction; they
// never move. So when L acquires Y, or K acquires X, one group is involved at one time
// and two groups at another. The groups exchange Drop, Prepare, Finish and status
// queries. Routers may have an old ring, so clients can reach either group at any time. M
// is a competing client that acquires the same locks.
//
// Every state is checked for these properties:
//   - One owner: the two groups never both accept commands for the range, and the range
//     is always active, frozen, or staged for an Activate that will follow.
//   - Content: the valid content has all grants that clients were told of and have not
//     released, and no grant that they have released.
//   - Tokens: a later grant of X has a greater token.
//   - End of a lease: an ended lease is granted no locks. When its end is complete, it
//     has no locks in any group.
//   - Time: L expires only if its client had a full TTL to renew it, and the range was
//     active during all of that time.
//
// A state is quiet if only chosen steps lead to other states: steps of clients, failures
// and late messages. In a quiet state, every move is over, one group has the range
// active, and there is no frozen range, staging area, ending lease, pending transaction
// or intent. Steps that are not chosen always come to an end (TestComesToRest). So the
// system recovers from every state, even if all messages were lost.
//
// # Simplifications
//
// There are two groups and one range, which is never split. A move of another range only
// leaves its number. A log is a register that changes at once. The proposal and the
// application of an Expire are one step: if a Freeze is applied between them, the Expire
// is refused. An acquire that involves two groups is one step, unless the configuration
// has UsesTransactions; package twopc models transactions in detail. Routers, reads,
// idempotency keys, lock-delays and queues with several waiting leases are left out.
//
// # Concurrent moves
//
// The product opens moves together if they share no group. Any two moves of the model share
// both groups, so here OneMoveAtATime allows exactly what the product allows. Moves between
// other groups do not change the results for the range and its content:
//   - They have no state in common with this move. Each step of a move changes its own record
//     or one of its own two groups. A commit changes the ring only for its own ranges, and
//     groups do not rely on the ring (OwnState). So their steps commute with those of the model.
//   - Their numbers leave gaps, which do not matter, because numbers are only compared.
//   - They can hold the other half of a lease or transaction: K or Y. That half is then in a
//     third group before, during and after this move, and acts on the range only by messages.
//     While it is frozen it refuses them and sends none, which the model has as late and
//     lost messages.
//
// The last point is an argument, and no result of the search, because K and Y never move here.
// TestMoves in package lease runs that case on the real state machine, with random schedules.
// Nor does the model have work that needs all ranges at rest, such as the reset of a lost group.
// TestOverlappingActivities in package systemgroup covers that.
//
// # Results
//
// The number of states with all rules:
//
//	an empty range, three moves             1,765 states
//	a lock in the second chunk              2,466
//	a namespace is created                  1,324
//	tokens                                 17,899
//	tokens, three moves                    63,215
//	a lease inside                          5,957
//	a lease outside                        25,421
//	a lease and its timer                  11,948
//	a lease inside that waits              11,036
//	a lease outside that waits             26,404
//	a transaction of a lease inside        15,907
//	a transaction of a lease outside       19,940
//	leases inside and outside             123,367
//
// The larger systems have up to 4,262,340 states. Without one of the rules, the fault
// appears after at most 9,421 states and 23 steps.
//
// Without most of the rules, a state is wrong: there are two owners, content is lost, or
// an ended lease has a lock. Without the others, only a quiet state is wrong: a move is
// never over, a range stays frozen, a staging area stays, or a Drop or a transaction is
// not continued. Those are the rules about one move at a time and about its end, the
// remembered numbers of Purge, Thaw, Discard and moves of other ranges, fixed chunks, the
// moments of commit and purge, and the work that Activate and Thaw continue. The rule
// that Activate counts the chunks is only a second protection: as long as the other rules
// are kept, the model finds no fault without it (TestChunkCountIsRedundant).
package moves
