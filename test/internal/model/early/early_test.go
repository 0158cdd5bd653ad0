package early

import "testing"

var (
	leaders = Config{
		Tokens: 2, Rounds: 1, Releases: true, HasRival: true, Expires: true, ChangesLeader: true, LosesMessages: true,
	}
	duplicate = Config{Tokens: 2, Rounds: 1, Releases: true, HasDuplicate: true, Withdraws: true, Expires: true}
	retry     = Config{Tokens: 2, Rounds: 1, Releases: true, HasRetry: true, Withdraws: true, Expires: true}
	homeMoves = Config{Tokens: 2, Rounds: 1, Releases: true, Expires: true, Moves: 2, MovesHome: true}
	lockMoves = Config{Tokens: 2, Rounds: 1, Releases: true, Expires: true, Moves: 2, MovesLock: true}
	backups   = Config{Tokens: 2, Rounds: 1, Releases: true, Expires: true, ChangesLeader: true, HasBackups: true}
	reset     = Config{Tokens: 2, Rounds: 1, Releases: true, Expires: true, HasReset: true}
	guesses   = Config{Tokens: 3, Rounds: 1, Releases: true, Expires: true, AcquiresAgain: true, GuessesTokens: true}
	forgotten = Config{Tokens: 2, Rounds: 1, Releases: true, HasDuplicate: true, ForgetsRequest: true}
	returning = Config{Tokens: 2, Rounds: 1, Releases: true, HasDuplicate: true, ForgetsRequest: true, LeaseReturns: true}
)

type system struct {
	name   string
	config Config
	states int
}

// systems have no fault with all rules. The tag slow adds larger ones.
var systems = []system{
	{"changes of leader and a rival", leaders, 12_554},
	{"a duplicate", duplicate, 13_260},
	{"a retry", retry, 9_496},
	{"the home moves", homeMoves, 10_383},
	{"the lock moves", lockMoves, 4_355},
	{"backups", backups, 2_342},
	{"a reset", reset, 2_335},
	{"a second acquire and guessed tokens", guesses, 15_343},
	{"a duplicate of a forgotten request", forgotten, 7_841},
	{"a lease that returns", returning, 9_589},
}

func TestRulesSuffice(t *testing.T) {
	for _, test := range systems {
		t.Run(test.name, func(t *testing.T) { test.config.Explore().ExpectNoViolation(t, test.states) })
	}
}

// TestRulesAreNeeded leaves out one condition of R44 and R45 at a time.
func TestRulesAreNeeded(t *testing.T) {
	for _, test := range []struct {
		without Rule
		config  Config
		want    fault
	}{
		{FreshNumbers, duplicate, lostGrant},
		{NoteIsPending, leaders, lostGrant},
		{NoteUntilApplied, leaders, lostGrant},
		{NoRecordAborts, leaders, workStays},
		{EntryNamesTerm, leaders, lostGrant},
		{KeyComesFirst, retry, keyGrantedAgain},
		{LeaseIsNew, forgotten, leaseStays},
		{DecisionsDiffer, returning, unlistedHolder},
		{ActivationVoidsTickets, homeMoves, lostGrant},
		{ActivationVoidsTickets, lockMoves, lostGrant},
		{LossVoidsTickets, reset, lostGrant},
		{HomeLockIsFree, leaders, twoHolders},
		{CommitNeedsVote, leaders, lostGrant},
		{HoldDelaysVotes, backups, halfRestored},
		{SecretAfterCommit, guesses, lostGrant},
		{ReleaseNamesToken, leaders, ungrantedHolder},
		{ReleaseFinishesOnlyEarly, guesses, lostGrant},
		{ReleaseSparesHeld, forgotten, leaseStays},
		{DecisionIsKnown, duplicate, leaseStays},
		{SkipNeedsUnlisted, leaders, lostGrant},
		{SkipNeedsRecord, homeMoves, lostGrant},
		{SkipSeesEndedLease, leaders, lostGrant},
	} {
		t.Run(string(test.without), func(t *testing.T) {
			test.config.Without = test.without
			test.config.Explore().ExpectViolation(t, test.want.String())
		})
	}
}

// TestRulesThatSafetyDoesNotNeed leaves out the rules without which the model has no fault.
func TestRulesThatSafetyDoesNotNeed(t *testing.T) {
	for _, test := range []struct {
		without Rule
		config  Config
		states  int
	}{
		{ThawVoidsTickets, homeMoves, 9_725},    // nobody responds to queries for a frozen home
		{ThawVoidsTickets, lockMoves, 4_355},    // a frozen lock votes for nothing
		{LeaderAbortsUnused, duplicate, 11_820}, // the participant's query removes the intent
		{HoldAwaitsEntry, backups, 2_415},       // a snapshot without the entry has no lease, so the restore frees y
	} {
		t.Run(string(test.without), func(t *testing.T) {
			test.config.Without = test.without
			test.config.Explore().ExpectNoViolation(t, test.states)
		})
	}
}

func TestGuessedTokenReleasesLateIntent(t *testing.T) {
	config := guesses
	config.ChecksGuesses = true
	config.Explore().ExpectViolation(t, ungrantedHolder.String())
}
