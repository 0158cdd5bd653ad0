// Package early is a model of early transactions: multi-locks that create their one-shot lease, and whose Prepares
// precede their record. Ordinary transactions are in package twopc.
//
//	go test ./test/internal/model/early -v           # with the traces
//	go test -tags slow ./test/internal/model/early   # larger systems too
//
// # The protocol
//
// The home's leader notes a fresh number and a ticket in memory, and sends the Prepares. It then proposes the Acquire,
// which begins the transaction and, if it has the votes, commits it. The leader delays the Finish. Meanwhile a release
// that names the token of the intent finishes it, and the participant's report (R11) replaces the acknowledgement.
// Each condition is a [Rule], which a test leaves out.
//
// # The model
//
// A client requests the lock x in the home namespace and the lock y in another one, under the lease L. A second copy of
// the request has the same lease, or the lease K. Their early transactions are T1 and T2; T3 and T4 are ordinary ones.
// The home begins in group A, and y in group B. A [Config] adds releases, a withdrawal, a rival, expiry, changes of
// leader, moves, backups and the reset of y's group. Messages may be late, repeated or lost.
//
// Every state is checked:
//   - A lock has one holder, and its tokens grow. A key is granted once, and never after its withdrawal.
//   - A granted lock keeps its holder or intent until a release or a Drop. Only the Drop carries the lock-delay (R14).
//   - Every holder was granted by a commit, and the end of its lease would release it.
//   - A restore has both locks or neither, unless the client has released one.
//   - A quiet state has no intent, no transaction and no ended lease. Unless messages are lost, it has no one-shot
//     lease without a lock either.
//
// # Limits of the protocol
//
// Like ordinary transactions, early ones rely on lease ids never being used again (R3). If a duplicate of a forgotten
// request created its lease a second time, a late Drop of the first could remove the new locks. A late report could not.
//
// A client that names a token which it was never granted can release the intent of a late Prepare. That is a grant and
// a release in one entry, and takes no lock from anybody.
//
// # Simplifications
//
// Logs are registers, and timers expire at any moment, so the length of the Finish's delay does not matter. There are
// no queues, shared locks, reads, registrations or trims, and only one remote lock. A cancellation is a withdrawal. A
// lost group responds to nothing. Backups are not combined with moves.
package early
