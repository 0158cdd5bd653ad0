package consensus

import (
	"io"
	"time"
)

// NodeID is the id of a node. It is never given to a second node: a node that lost
// its disk joins again under a new id.
type NodeID uint64

// GroupID is the number of a raft group. Group 0 is the system group.
type GroupID uint64

// Entry is a committed entry of a group's log, as StateMachine.Apply gets it.
type Entry struct {
	Index uint64
	Term  uint64
	// Data is the data of the proposal. It is valid only during Apply.
	Data []byte
	// ProposedAt is when this replica appended the entry, 0 if the entry is not from its
	// present leadership. At that time no later leader was elected yet. When Apply runs,
	// there may be one that this replica does not know.
	ProposedAt time.Duration
	// DropsResult is set if no proposal of this replica waits for the result of Apply.
	DropsResult bool
}

// Proposal is data to append to a group's log.
type Proposal struct {
	// Data may be empty. The state machine does not see such a proposal, and its result is nil.
	Data []byte
	// RequiredTerm, if not 0, is the only term in which the proposal may be appended.
	RequiredTerm uint64
	// Done is called exactly once, with the result of Apply or with an error.
	// *NotLeaderError, ErrOverloaded and ErrStopped mean certainly not done;
	// ErrOutcomeUnknown means that the entry may still be applied. Done must not block.
	// It runs on the group's goroutine, unless the proposal is refused before it gets
	// there.
	Done func(result any, err error)

	// fromStateMachine marks a proposal of CollectProposals. It is appended even when
	// those of clients fill the leader's limit of uncommitted bytes.
	fromStateMachine bool
}

// StateMachine is the state that a group replicates. Package consensus does not interpret
// its entries.
//
// All methods except Restore are called by the goroutine that owns the group, so a
// StateMachine needs no locks for them. now is the time since the process started, on the
// node's monotonic clock.
type StateMachine interface {
	// CheckEntry returns an error if Apply could not decode an entry with this data. A
	// replica refuses to take such an entry from another node into its log, where it would
	// end the process at each start.
	CheckEntry(data []byte) error

	// Apply applies a committed entry and returns the result for its proposer. The same
	// entries must give the same state on every replica. Apply panics if it cannot decode
	// an entry: with an *OutdatedError if a newer version of the program can, with any
	// other value if the entry is corrupt.
	Apply(now time.Duration, e Entry) any

	// Query answers a read. For a linearizable read, this replica leads, a quorum has
	// confirmed its leadership after the query was received, and the log is applied up to
	// the confirmed index. received is when the query arrived at the node.
	Query(now, received time.Duration, query any) any

	// ExpectQuery is called when a linearizable query arrives. Query follows for the same
	// query, unless this replica does not lead.
	ExpectQuery(received time.Duration, query any)

	// StartLeading is called when this replica leads term and has applied an entry of
	// that term. The state machine starts all its timers in full (R-time).
	StartLeading(now time.Duration, term uint64)

	// StopLeading is called when the leadership that StartLeading announced has ended.
	// Requests that wait for this leader must fail with a retryable error.
	StopLeading()

	// CollectProposals returns the state machine's own proposals, which only a leader may
	// have, and the latest time for the next call, 0 for no limit. It is called at the
	// end of each turn of the group's loop, after all input of that turn was handled, and
	// again until it returns no proposals. resumed is when the process last resumed after
	// a standstill, 0 if it never stood still.
	CollectProposals(now, resumed time.Duration) (proposals []Proposal, wake time.Duration)

	// Snapshot returns the present state in O(1). The result must stay readable while
	// Apply continues.
	Snapshot() Snapshot

	// HasNewFormat reports whether an entry since the last Snapshot has raised the format of
	// the state. The replica then takes a snapshot soon, so that restarts need not replay
	// entries of the old format.
	HasNewFormat() bool

	// Restore reads a snapshot without changing the present state. It may be called on
	// any goroutine. install replaces the state, and is called on the group's goroutine.
	Restore(r io.Reader) (install func(), err error)
}

// ReplayEstimator may be implemented by a StateMachine whose entries can take much longer to apply than their size
// suggests.
type ReplayEstimator interface {
	// IsReplayCostly reports whether applying the entries since the last Snapshot again would slow a restart down. The
	// replica then takes a snapshot soon.
	IsReplayCostly() bool
}

// SizeEstimator may be implemented by a StateMachine whose state can become large, and shrink again.
type SizeEstimator interface {
	// EstimateSize returns a number that is roughly proportional to the size of a snapshot, or false if it cannot tell
	// now. It may be called in every turn.
	EstimateSize() (size int64, ok bool)
}

// Snapshot is the state of a StateMachine at one index.
type Snapshot interface {
	// Encode writes the state as a stream. It may take long, and runs on its own
	// goroutine.
	Encode(w io.Writer) error
}

// EarlierTime returns the earlier of two times. 0 means no time, as in the results of
// CollectProposals.
func EarlierTime(a, b time.Duration) time.Duration {
	if a == 0 || (b != 0 && b < a) {
		return b
	}
	return a
}
