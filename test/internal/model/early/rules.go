package early

// A Rule is one condition of the protocol that a Config can leave out.
type Rule string

// The rules. Each comment describes the protocol with the rule.
const (
	// FreshNumbers: each copy of the request gets its own number. Without it, the number is derived from the lease.
	FreshNumbers Rule = "FreshNumbers"
	// NoteIsPending: the leader responds "pending" to a query for a number that it has noted.
	NoteIsPending Rule = "NoteIsPending"
	// NoteUntilApplied: the note lasts until the entry is applied or has certainly failed, and not only until it is
	// proposed.
	NoteUntilApplied Rule = "NoteUntilApplied"
	// NoRecordAborts (R12): a query for a number without a record or a note removes the intent.
	NoRecordAborts Rule = "NoRecordAborts"
	// EntryNamesTerm (R-time): the entry is void in another term.
	EntryNamesTerm Rule = "EntryNamesTerm"
	// KeyComesFirst (R8, R30): an entry whose key is stored begins no transaction.
	KeyComesFirst Rule = "KeyComesFirst"
	// LeaseIsNew: the early number is used only by the entry that creates the lease.
	LeaseIsNew Rule = "LeaseIsNew"
	// ActivationVoidsTickets: a group that activates a range voids its tickets.
	ActivationVoidsTickets Rule = "ActivationVoidsTickets"
	// ThawVoidsTickets: so does a group that thaws a range.
	ThawVoidsTickets Rule = "ThawVoidsTickets"
	// LossVoidsTickets (R26): so does a group that learns of the loss of another one.
	LossVoidsTickets Rule = "LossVoidsTickets"
	// HomeLockIsFree: the early number is used only if the home's own lock is free.
	HomeLockIsFree Rule = "HomeLockIsFree"
	// CommitNeedsVote: an entry without the vote leaves the transaction pending.
	CommitNeedsVote Rule = "CommitNeedsVote"
	// LeaderAbortsUnused: the leader aborts an early number that the entry has not used, without waiting for a query.
	LeaderAbortsUnused Rule = "LeaderAbortsUnused"
	// HoldDelaysVotes: the leader proposes no entry with a vote during the hold of a backup.
	HoldDelaysVotes Rule = "HoldDelaysVotes"
	// HoldAwaitsEntry: a backup takes no snapshot while an entry with a vote is proposed but not applied.
	HoldAwaitsEntry Rule = "HoldAwaitsEntry"

	// SecretAfterCommit: no client can release for the lease before it was told of a commit.
	SecretAfterCommit Rule = "SecretAfterCommit"
	// ReleaseNamesToken: a release finishes only the intent whose token it names.
	ReleaseNamesToken Rule = "ReleaseNamesToken"
	// ReleaseFinishesOnlyEarly: a release finishes no intent of an ordinary transaction.
	ReleaseFinishesOnlyEarly Rule = "ReleaseFinishesOnlyEarly"
	// ReleaseSparesHeld (R10): a release finishes no intent on a lock that the lease already holds.
	ReleaseSparesHeld Rule = "ReleaseSparesHeld"
	// DecisionIsKnown (R11): an early number is also the number of its commit, even if a Decide commits. Without it,
	// that number comes from the home's counter.
	DecisionIsKnown Rule = "DecisionIsKnown"
	// DecisionsDiffer (R11): the commits of two early numbers have different numbers. A duplicate of a forgotten
	// request can create its lease again, and must not meet the report about the first grant.
	DecisionsDiffer Rule = "DecisionsDiffer"
	// SkipNeedsUnlisted: the leader omits the Finish only if the lease no longer lists the namespace.
	SkipNeedsUnlisted Rule = "SkipNeedsUnlisted"
	// SkipNeedsRecord: it does so only if the committed record is in its state. Without it, a group that the home has
	// left finds no lease, and so no list.
	SkipNeedsRecord Rule = "SkipNeedsRecord"
	// SkipSeesEndedLease (R22): the list of an ended lease counts too.
	SkipSeesEndedLease Rule = "SkipSeesEndedLease"
)
