package twopc

// A Rule is one rule of the protocol that a Config can leave out.
type Rule uint8

// The rules. Each comment describes the protocol with the rule.
const (
	// AllRules means that no rule is missing.
	AllRules Rule = iota
	// FinishNamesToken (R3): Finish makes a holder only of the intent with the committed
	// token.
	FinishNamesToken
	// DropTakesIntents (R3): Drop removes the intents and queue entries of the lease, and
	// not only its holders.
	DropTakesIntents
	// ReadsSettle (R4): a read that meets an intent queries the home group before it is
	// answered.
	ReadsSettle
	// ReadsAskAfresh (R4): that query is sent after the read has arrived.
	ReadsAskAfresh
	// ReleasesSettle (R4): a release that meets an intent, but no holder, waits until the
	// transaction is finished.
	ReleasesSettle
	// TriesSettle (R4): an acquire that meets an intent waits for the outcome of the
	// transaction, and is not told that the lock is held.
	TriesSettle
	// IntentsExclude (R9): a lock with an intent is granted to no other request, not even
	// in a shared mode.
	IntentsExclude
	// HoldersGetIntents (R10): Prepare makes an intent even if the lease already holds
	// the lock; the intent has the holder's token.
	HoldersGetIntents
	// ReleasesAbort (R10): a release waits until there is no intent of the lease on the
	// lock.
	ReleasesAbort
	// FreshNumbers (R10): a transaction that begins again gets a new number.
	FreshNumbers
	// RemoteNamespacesAtBegin (R11): Begin adds the participants to the list of the
	// lease. Without it, they are added when they acknowledge Finish.
	RemoteNamespacesAtBegin
	// RemoteNamespacesOnlyGrow (R11): a participant stays in the list until the lease
	// ends. Without it, a participant can report that the lease has no locks there any
	// more.
	RemoteNamespacesOnlyGrow
	// BeginFirst (R12): the record of a transaction exists before Prepare is sent.
	BeginFirst
	// NoRecordDrops (R12): if a transaction has no record, the home group says so, and
	// the participant removes its intents.
	NoRecordDrops
	// ConfirmedAnswers (R12): only a confirmed leader answers status queries. Without it,
	// an outdated replica may answer that there is no record.
	ConfirmedAnswers
	// QueueEntriesAsk (R12): a participant sends status queries also for queued
	// transactions.
	QueueEntriesAsk
	// UndrivenAborts (R12): the home group aborts a pending transaction without a
	// coordinator.
	UndrivenAborts
	// EndAborts (R12): the end of a lease aborts its pending transactions.
	EndAborts
	// DecideNeedsPending (R12): Decide commits only a pending transaction. An ended lease
	// has none.
	DecideNeedsPending
	// RecordUntilFinished (R12): the record of a committed transaction stays until all
	// participants have acknowledged Finish.
	RecordUntilFinished
	// EndingUntilDropped (R22): the record of an ended lease stays until all participants
	// have acknowledged Drop.
	EndingUntilDropped
	// RecordWithHolder (R22): a participant that grants locks without a transaction begins a record
	// of the lease only with a holder, and not because of a late Finish.
	RecordWithHolder

	ruleCount // the number of rules, with AllRules
)

var ruleNames = [ruleCount]string{
	"AllRules", "FinishNamesToken", "DropTakesIntents", "ReadsSettle", "ReadsAskAfresh",
	"ReleasesSettle", "TriesSettle", "IntentsExclude", "HoldersGetIntents", "ReleasesAbort",
	"FreshNumbers", "RemoteNamespacesAtBegin", "RemoteNamespacesOnlyGrow", "BeginFirst", "NoRecordDrops",
	"ConfirmedAnswers", "QueueEntriesAsk", "UndrivenAborts", "EndAborts", "DecideNeedsPending",
	"RecordUntilFinished", "EndingUntilDropped", "RecordWithHolder",
}

// String returns the name of the rule.
func (r Rule) String() string { return ruleNames[r] }
