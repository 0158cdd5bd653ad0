// Package twopc is a model of lockd's two-phase commit. It covers every state that small
// systems can reach. Messages may be late, repeated, reordered or lost, leaders may
// change, and leases may end at any moment. The tests show that the rules of the protocol
// are sufficient, and that each of them is necessary: without it, a fault appears, and
// the test prints a shortest sequence of steps to it.
//
//	go test ./test/internal/model/twopc                                # a few seconds
//	go test ./test/internal/model/twopc -v -run TestRulesAreNeeded     # with the traces
//	go test ./test/internal/model/twopc -v -model.large -timeout 1h    # larger systems, 2 GB, minutes
//
// # The model
//
// The home group has the lease L in its log, with its list of remote namespaces, and the
// records of up to two transactions of L, named T1 and T2. They overlap, or one is a
// retry of the other. The participants P1 and P2 have one lock each. Their logs contain
// the grant of L, the grant of a competing client M, an intent and the queued
// transactions. L may end at any time, by its client or by its TTL.
//
// The messages are Prepare and the vote; Decide, which is a proposal for the log of the
// home group; Finish and Drop with their acknowledgements; and the status query. The
// answers "committed" and "no record" have the same effect as the Finish of a commit or
// an abort, and are the same message here. After the answer "pending", the participant
// asks again.
//
// A message stays in a set after it is sent. It can be delivered at any time, more than
// once, or never. A new leader of the home group does not know which transactions are
// driven; it aborts them or continues them. One step loses all messages at once, so that
// recovery depends on the logs alone. So the model covers a leader that defers Finish or its
// acknowledgement. A release is a step of one participant, which does not look at the home
// group, so the parts of a release may be sent in parallel.
//
// Every state is checked for these properties:
//   - Mutual exclusion: there are no two holders, unless both share the lock.
//   - Tokens: a later grant of a lock has a greater token.
//   - Atomicity: after Decide, each granted lock has a holder or an intent with that
//     token, until it is released or the lease ends. There are no other holders.
//   - End of a lease: an ended lease is granted no locks. A participant that has
//     acknowledged Drop has no lock of the lease, and once the record of the lease is
//     deleted, this is true for all participants.
//   - Reads, releases and acquires: no response contradicts an earlier response about
//     the holder of a lock.
//
// A state is quiet if only chosen steps, of clients or failures, lead to other states. A
// quiet state has no pending or committed record, no intent, no queue entry, no ending
// lease, and no lock of an ended lease. This covers every run: all messages can be lost
// in any state, and the steps that are not chosen then come to an end (TestComesToRest
// shows it for the smaller systems). So a quiet state follows every state.
//
// A [QueueingModel] is a separate model of transactions that wait for several locks
// (R17). They cannot deadlock if all wait in the same order. A transaction that pivots
// leaves this order; it must then try the other locks without waiting for them.
//
// # Simplifications
//
// A log is a register that changes at once; raft is not modelled. There is no time: a
// timer may expire at any moment. Decide carries no term: a proposal of an earlier leader
// may still be applied, and the rules are sufficient nevertheless. The coordinator counts
// every vote that was ever sent for its transaction. It may abort at any moment, so a
// refused Prepare needs no message. Queues have no order: any waiting transaction may be
// next. Locks in the home group itself are not modelled, because Begin prepares them and
// Decide finishes them. A participant's record of a remote lease is modelled only with
// GrantsDirectly, and stays until Drop. Moves are in package moves. Each round of a waiting transaction is a transaction of its own here.
// Each participant assigns two or three tokens at most, which limits how often a late
// Prepare finds its lock free. The model does not show that pivoting transactions stop
// refusing each other, because that depends on time.
//
// # Results
//
// The number of states with all rules:
//
//	two participants                          27,270 states
//	a transaction that waits                  76,884
//	a retry                                   45,407
//	grants without a transaction              64,623
//	a shared lock                             72,754
//	a retry and reads                        139,291
//	overlapping transactions                 632,840
//	a retry in two participants              992,405
//	overlapping transactions that wait     1,604,151
//
// The larger systems have up to 14,920,267 states. The QueueingModel has 32 states, and
// 62 with pivots. Without one of the rules, the fault appears after 51 to 20,724 states,
// and three to thirteen steps from the start.
//
// # Reading a trace
//
// Each step has a number. The next line has the fields of the state after it that are not
// zero, here without the locks:
//
//  4. home applies Decide(T1, commit); the client is told
//     (remoteNamespaces 1, transactions (1: (phase committed, decidedTokens (1: 1), unfinished 1)))
//
// Sets of participants are bits: 1 is P1, 2 is P2, and 3 are both. In the phases "finished" and
// "aborted", the home group has no record of the transaction; they are shown only for the
// reader. The messages are not shown, but the steps that send them name them.
package twopc
