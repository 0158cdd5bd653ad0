package lanes

// Rule is a rule of the protocol that an exploration can leave out.
type Rule string

// The rules of a group.
const (
	Replays            Rule = "an equal number gets the recorded outcome"
	RecordsRefusals    Rule = "a refusal is recorded"
	DropsSmaller       Rule = "a smaller number has no effect"
	GreaterReplaces    Rule = "a greater number forgets the outcomes"
	ChecksGrant        Rule = "a grant that has ended is not replayed as held"
	RecordsNodeRefusal Rule = "a node's refusal is recorded"
	RecordBeatsNode    Rule = "a recorded outcome wins over a node's refusal"
	OwnerReplays       Rule = "a group checks that it owns the namespace before it replays"
	SkipsWrongGroup    Rule = "a group does not record that it is the wrong one"
	FullRefuses        Rule = "an acquire without room for its outcome is not applied"
	FullRecordsRelease Rule = "the release of a holder is recorded beyond the budget"
)

// The rules of moves.
const (
	MoveCopies      Rule = "a move takes the records along"
	SourceKeeps     Rule = "the old group keeps its records"
	GreaterWins     Rule = "the greater number wins in a move"
	EqualUnite      Rule = "equal numbers unite their positions in a move"
	MoveRestartsAge Rule = "a record that a move brings has its full time" // R31
)

// The rules of time.
const (
	KeepsTwoMinutes Rule = "a record stays for two minutes" // R31
	ExpiryNamesUse  Rule = "an expiry has no effect on a record that was used after its proposal"
	BoundsFlight    Rule = "no send is in flight for longer than a minute"
)

// The rules of the client.
const (
	Abandons     Rule = "the client abandons a lane after a minute"
	AwaitsFinal  Rule = "the client takes the ordinary route only after a final result" // R31
	WholeIsNoEnd Rule = "a refusal of the whole request is not final"
)
