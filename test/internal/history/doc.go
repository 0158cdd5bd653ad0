// Package history records the operations of lockd's clients, and checks that lockd has
// kept its promises.
//
// An Operation is one call of a client, or one line of an event stream, with the times of
// the call and of the answer on one clock. CheckLocks takes the operations of a run and
// checks each lock. It first looks for contradictions that need no search, and reports
// the broken rule with the few operations that show it. Then porcupine searches for an
// order of the operations on the lock that explains all answers.
//
// This search is short, because each grant has a token and the tokens of a lock only
// grow. So the order of all known grants is known, and only the time at which each hold
// ended is open:
//
//   - The search contains a grant with a lost answer only if a read, an event, a release
//     or a refusal shows it. The grant then happened between the call and the first
//     operation that shows it. An unseen grant can only have kept other clients away. A
//     refusal shows the grants that are its reason.
//   - All operations that may have ended one hold (lost releases, a revocation, a forced
//     release) and its expiry are one step of the search, because they have the same
//     effect. The step lasts from the earliest of them to the first operation that shows
//     the end.
//
// The check is sound: it never reports correct behaviour as a violation. It is not
// complete; the comments say which answers are not checked.
//
// The package is for tests. It imports no other package of lockd, and also accepts
// virtual times. An OperationLog and a FencedStore may be used by many goroutines; all
// other types are plain values.
package history
