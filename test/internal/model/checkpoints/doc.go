// Package checkpoints is a model of one lease whose remaining time survives a change of
// leader (R25). It covers every state that a small system can reach. The tests show that
// the rules suffice, and that without any of them the lease ends before the time that its
// client was told.
//
//	go test ./test/internal/model/checkpoints -v -run TestRulesAreNeeded     # with the traces
//
// # The model
//
// Time passes in ticks. Three leaders follow each other, each in a term of its own. An
// election keeps any number of the entries that are not committed yet, and drops the
// others. The earlier leader does not know of the election until it learns of it. It can
// still answer a keepalive that was confirmed before.
//
// A leader can propose three kinds of entries at any moment: a checkpoint with the
// remaining time of the lease, a renewal, which clears the checkpoint, and the end of the
// lease when its own timer has expired. It can learn late that an entry was applied.
//
// A state is bad if the lease has ended before the time that its client relies on.
//
// # A changed TTL
//
// ExploreChangedTTL is a second model of the same lease. Its TTL changes, the leader counts the promise down (R6), and
// a planned hand-over must add no time. A leader there knows immediately that it is deposed.
//
// # Simplifications
//
// One keepalive is under way at a time. Clocks run at the same rate. A new leader starts
// its timer at the moment of its election, which is the earliest possible. Moves are in
// package moves.
package checkpoints
