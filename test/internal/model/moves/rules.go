package moves

// A Rule is one rule of moves that a Config can leave out.
type Rule uint8

// The rules. Each comment describes the protocol with the rule.
const (
	// AllRules means that no rule is missing.
	AllRules Rule = iota

	// PurgeNamesMove (R1): Purge deletes a range only if its own move has frozen it.
	PurgeNamesMove
	// ThawNamesMove (R1): Thaw activates a range only if its own move has frozen it.
	ThawNamesMove
	// ImportNamesMove (R1): Import adds chunks only to the staging area of its own move.
	ImportNamesMove
	// ActivateNamesMove (R1): Activate uses only the staging area of its own move.
	ActivateNamesMove
	// ActivateRemembered (R1): a group remembers the number of an applied Activate.
	ActivateRemembered
	// PurgeRemembered (R1): a group remembers the number of an applied Purge.
	PurgeRemembered
	// ThawRemembered (R1): a group remembers the number of an applied Thaw.
	ThawRemembered
	// EarlyThawRemembered (R1): a group also remembers a Thaw that arrives before its
	// Freeze.
	EarlyThawRemembered
	// DiscardRemembered (R1): a group remembers the number of an applied Discard.
	DiscardRemembered
	// OneOutcome (R1): a cancelled move is never committed, and a committed one never
	// cancelled.
	OneOutcome
	// CommitAfterStaged (R1): a move is committed only when the new group has all chunks.
	CommitAfterStaged
	// ActivateAfterCommit (R1): Activate is sent only after the move is committed.
	ActivateAfterCommit
	// ThawAfterCancel (R1): Thaw is sent only after the move is cancelled.
	ThawAfterCancel
	// PurgeAfterActivate (R1): Purge is sent only after Activate is acknowledged.
	PurgeAfterActivate
	// ActivateCounts (R1): Activate refuses a staging area in which a chunk is missing.
	ActivateCounts
	// StagingApart (R1): imported content is not live before Activate.
	StagingApart
	// OwnsRanges (R1): a group owns ranges of hashes. Without it, Freeze affects only the
	// namespaces that already exist.
	OwnsRanges
	// OwnState (R1): a group checks its own state when it applies a command. Without it,
	// the group relies on the ring that its node knows.
	OwnState
	// ChunksFixed (R1): every driver and every exporter divides a range into the same
	// chunks.
	ChunksFixed
	// OverAfterPurge (R1): a committed move is over only after Purge is acknowledged.
	OverAfterPurge
	// OverAfterDiscard (R1): a cancelled move is over only after Discard is acknowledged.
	OverAfterDiscard
	// RememberedApart (R1): numbers are remembered for each range; moves of other ranges
	// do not change them.
	RememberedApart
	// OneMoveAtATime (R23): a move is opened only when the previous one of its groups is over.
	// Other groups may have moves meanwhile (see "Concurrent moves" in the package's comment).
	OneMoveAtATime

	// FrozenRefusesClients (R7): a frozen range refuses commands of clients.
	FrozenRefusesClients
	// FrozenRefusesEnds (R7): a frozen range refuses the end of a lease, by its client or
	// by its TTL.
	FrozenRefusesEnds
	// FrozenRefusesDrop (R7): a frozen range refuses Drop.
	FrozenRefusesDrop
	// FrozenRefusesPrepare (R7): a frozen range refuses Prepare.
	FrozenRefusesPrepare
	// FrozenRefusesFinish (R7): a frozen range refuses Finish.
	FrozenRefusesFinish
	// FrozenAnswersNothing (R7, R12): a status query does not get an answer from a frozen
	// range, and does not abort a transaction in it.
	FrozenAnswersNothing
	// FrozenHomeGrantsNothing (R7): a lease in a frozen range is granted no locks, not
	// even in active namespaces of its group.
	FrozenHomeGrantsNothing
	// EndTouchesActive (R7): the entry that ends a lease changes only active ranges; the
	// other ranges get a Drop.
	EndTouchesActive
	// DecideTouchesActive (R7): the entry that commits a transaction finishes it only in
	// active ranges.
	DecideTouchesActive
	// FreezeCancelsParted (R7): Freeze cancels waiting requests that the move separates
	// from their lease.
	FreezeCancelsParted
	// AbsentAnswersNothing (R12): a group without the range neither acknowledges messages
	// for it nor answers status queries.
	AbsentAnswersNothing
	// LocalIsRecorded (R11): a lease records a namespace other than its home even if both
	// are in one group.
	LocalIsRecorded
	// EndingMoves (R22): the record of an ended lease moves with its range.
	EndingMoves
	// RecordsMove (R23): the records of transactions move with their range.
	RecordsMove

	// CounterRaised (R16): Activate raises the token counter to that of the old group.
	CounterRaised
	// KeepaliveNeedsActive (R5): a keepalive is acknowledged only if the range of its
	// lease is active.
	KeepaliveNeedsActive
	// ActivateRestartsTimers (R-time): Activate starts all timers in full.
	ActivateRestartsTimers
	// ThawRestartsTimers (R7): Thaw starts all timers in full.
	ThawRestartsTimers
	// ActivateResumes (R22, R23): after Activate, the leader continues Drops and
	// transactions.
	ActivateResumes
	// ThawResumes: after Thaw, the leader continues Drops and transactions.
	ThawResumes

	ruleCount // the number of rules, with AllRules
)

var ruleNames = [ruleCount]string{
	"AllRules",
	"PurgeNamesMove", "ThawNamesMove", "ImportNamesMove", "ActivateNamesMove",
	"ActivateRemembered", "PurgeRemembered", "ThawRemembered", "EarlyThawRemembered", "DiscardRemembered",
	"OneOutcome", "CommitAfterStaged", "ActivateAfterCommit", "ThawAfterCancel", "PurgeAfterActivate",
	"ActivateCounts", "StagingApart", "OwnsRanges", "OwnState", "ChunksFixed",
	"OverAfterPurge", "OverAfterDiscard", "RememberedApart", "OneMoveAtATime",
	"FrozenRefusesClients", "FrozenRefusesEnds", "FrozenRefusesDrop", "FrozenRefusesPrepare",
	"FrozenRefusesFinish", "FrozenAnswersNothing", "FrozenHomeGrantsNothing", "EndTouchesActive",
	"DecideTouchesActive", "FreezeCancelsParted", "AbsentAnswersNothing",
	"LocalIsRecorded", "EndingMoves", "RecordsMove",
	"CounterRaised", "KeepaliveNeedsActive", "ActivateRestartsTimers", "ThawRestartsTimers",
	"ActivateResumes", "ThawResumes",
}

// String returns the name of the rule.
func (r Rule) String() string { return ruleNames[r] }
