package moves

import (
	"flag"
	"slices"
	"strings"
	"testing"

	"lockd/test/internal/model"
)

var large = flag.Bool("model.large", false, "explore larger configurations too")

// maxStates limits the small configurations that are explored completely. The tag slow lifts the limit.
var maxStates = 20_000

var (
	empty        = Config{MoveCount: 3}
	chunks       = Config{MoveCount: 2, UsesTwoChunks: true, HasRival: true}
	namespaces   = Config{MoveCount: 2, CreatesNamespace: true}
	tokens       = Config{MoveCount: 2, HasRival: true, TokenLimit: 3}
	tokensThrice = Config{MoveCount: 3, HasRival: true, TokenLimit: 2}
	inside       = Config{MoveCount: 2, HasLeaseInside: true}
	outside      = Config{MoveCount: 2, HasLeaseOutside: true, HasRival: true}
	timers       = Config{MoveCount: 2, HasLeaseInside: true, LeaseMayExpire: true}
	insideWaits  = Config{MoveCount: 2, HasLeaseInside: true, WaitsInQueue: true}
	outsideWaits = Config{MoveCount: 2, HasLeaseOutside: true, HasRival: true, WaitsInQueue: true}
	insideTx     = Config{MoveCount: 2, HasLeaseInside: true, UsesTransactions: true}
	outsideTx    = Config{MoveCount: 2, HasLeaseOutside: true, UsesTransactions: true}
	bothLeases   = Config{MoveCount: 2, HasLeaseInside: true, HasLeaseOutside: true}
)

// suffices is a configuration with its number of states. A different number shows that a
// change of the model has changed the explored system.
type suffices struct {
	name   string
	config Config
	states int
}

var small = []suffices{
	{"an empty range, three moves", empty, 1765},
	{"a lock in the second chunk", chunks, 2466},
	{"a namespace is created", namespaces, 1324},
	{"tokens", tokens, 17899},
	{"tokens, three moves", tokensThrice, 63215},
	{"a lease inside", inside, 5957},
	{"a lease outside", outside, 25421},
	{"a lease and its timer", timers, 11948},
	{"a lease inside that waits", insideWaits, 11036},
	{"a lease outside that waits", outsideWaits, 26404},
	{"a transaction of a lease inside", insideTx, 15907},
	{"a transaction of a lease outside", outsideTx, 19940},
	{"leases inside and outside", bothLeases, 123367},
}

var larger = []suffices{
	{"both leases, with transactions", Config{MoveCount: 2, HasLeaseInside: true, HasLeaseOutside: true, UsesTransactions: true}, 978684},
	{"both leases that wait, in two chunks",
		Config{MoveCount: 2, UsesTwoChunks: true, HasLeaseInside: true, HasLeaseOutside: true, HasRival: true, WaitsInQueue: true}, 1041224},
	{"both leases, three moves", Config{MoveCount: 3, HasLeaseInside: true, HasLeaseOutside: true}, 1356413},
	{"a timer, tokens and two chunks, three moves",
		Config{MoveCount: 3, UsesTwoChunks: true, HasLeaseInside: true, LeaseMayExpire: true, HasRival: true, TokenLimit: 2}, 4262340},
}

// affordable returns the configurations with at most maxStates states.
func affordable(tests []suffices) []suffices {
	return slices.DeleteFunc(slices.Clone(tests), func(s suffices) bool { return s.states > maxStates })
}

// TestRulesSuffice explores every configuration with all rules.
func TestRulesSuffice(t *testing.T) {
	tests := affordable(small)
	if *large {
		tests = append(small, larger...)
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			report := test.config.Explore()
			if report.Violation != "" {
				t.Fatalf("%s\n%s", report.Violation, strings.Join(report.Trace, "\n"))
			}
			t.Logf("%d states, %d of them quiet", report.StateCount, report.QuietStates)
			if report.StateCount != test.states {
				t.Errorf("%d states, want %d", report.StateCount, test.states)
			}
		})
	}
}

// TestRulesAreNeeded leaves out one rule at a time and expects a fault: a bad state, or
// else a quiet state with unfinished work.
func TestRulesAreNeeded(t *testing.T) {
	const (
		twoOwners     = "two groups accept commands for the range"
		noOwner       = "no group has the range"
		lostX         = "X was granted, and is not held"
		lostY         = "Y was granted, and is not held"
		deadX         = "K holds X, and its end is complete"
		deadY         = "L holds Y, and its end is complete"
		dead          = "a lease that had ended was granted a lock"
		aliveAfterEnd = "L is alive after its end"
		earlyExpiry   = "a lease ended by time though its client had no whole TTL to renew it"
		moveStuck     = "move 1 never ends"
		unthawed      = "A stays frozen for ever"
		leftover      = "B keeps a staging for ever"
		endPending    = "the end of L is never acknowledged"
		undriven      = "the transaction of L stays for ever"
	)
	tests := []struct {
		rule   Rule
		config Config
		want   string
	}{
		{PurgeNamesMove, empty, noOwner},
		{ThawNamesMove, empty, twoOwners},
		{ImportNamesMove, inside, aliveAfterEnd},
		{ImportNamesMove, outside, lostX},
		{ActivateNamesMove, empty, twoOwners},
		{ActivateRemembered, inside, aliveAfterEnd},
		{ActivateRemembered, empty, twoOwners},
		{PurgeRemembered, empty, moveStuck},
		{ThawRemembered, empty, unthawed},
		{EarlyThawRemembered, empty, unthawed},
		{DiscardRemembered, empty, leftover},
		{RememberedApart, empty, moveStuck},
		{OneOutcome, empty, twoOwners},
		{CommitAfterStaged, empty, moveStuck},
		{ActivateAfterCommit, empty, twoOwners},
		{ThawAfterCancel, empty, twoOwners},
		{PurgeAfterActivate, empty, moveStuck},
		{OverAfterPurge, empty, unthawed},
		{OverAfterDiscard, empty, leftover},
		{OneMoveAtATime, empty, moveStuck},
		{ChunksFixed, chunks, moveStuck},
		{StagingApart, empty, twoOwners},
		{OwnsRanges, namespaces, "a namespace is lost"},
		{OwnState, empty, twoOwners},
		{FrozenRefusesClients, empty, twoOwners},
		{FrozenRefusesEnds, inside, aliveAfterEnd},
		{FrozenRefusesEnds, timers, earlyExpiry},
		{FrozenRefusesDrop, outside, deadX},
		{FrozenRefusesPrepare, outsideTx, lostX},
		{FrozenRefusesFinish, outsideTx, lostX},
		{FrozenAnswersNothing, insideTx, lostY},
		{FrozenHomeGrantsNothing, inside, deadY},
		{EndTouchesActive, outside, deadX},
		{DecideTouchesActive, outsideTx, lostX},
		{FreezeCancelsParted, insideWaits, dead},
		{FreezeCancelsParted, outsideWaits, dead},
		{AbsentAnswersNothing, outside, deadX},
		{AbsentAnswersNothing, insideTx, lostY},
		{LocalIsRecorded, inside, deadY},
		{LocalIsRecorded, outside, deadX},
		{EndingMoves, inside, deadY},
		{RecordsMove, insideTx, lostY},
		{CounterRaised, tokens, "a later grant has no greater token"},
		{KeepaliveNeedsActive, timers, earlyExpiry},
		{ActivateRestartsTimers, timers, earlyExpiry},
		{ThawRestartsTimers, timers, earlyExpiry},
		{ActivateResumes, inside, endPending},
		{ActivateResumes, insideTx, undriven},
		{ThawResumes, inside, endPending},
		{ThawResumes, insideTx, undriven},
	}
	tested := map[Rule]bool{AllRules: true, ActivateCounts: true}
	for _, test := range tests {
		tested[test.rule] = true
		t.Run(test.rule.String(), func(t *testing.T) {
			config := test.config
			config.WithoutRules = []Rule{test.rule}
			if got := config.violation(t); got != test.want {
				t.Errorf("found %q, want %q", got, test.want)
			}
		})
	}
	for r := range ruleCount {
		if !tested[r] {
			t.Errorf("%v is not tested", r)
		}
	}
}

// violation searches for a bad state first, and then for a quiet state with unfinished
// work.
func (c Config) violation(t *testing.T) string {
	states := c.Model()
	states.CheckState = func(s State, _ bool) string { return c.checkState(s, false) }
	for _, m := range []model.Model[State]{states, c.Model()} {
		if r := m.Explore(); r.Violation != "" {
			t.Logf("%d states: %s\n%s", r.StateCount, r.Violation, strings.Join(r.Trace, "\n"))
			return r.Violation
		}
	}
	return ""
}

// TestChunkCountIsRedundant shows that Activate need not count the chunks as long as all
// other rules are kept. If the chunks of two drivers are mixed, the count turns a loss of
// content into a move that never ends.
func TestChunkCountIsRedundant(t *testing.T) {
	tests := []struct {
		without []Rule
		want    string
	}{
		{[]Rule{ActivateCounts}, ""},
		{[]Rule{ActivateCounts, ChunksFixed}, "X was granted, and is not held"},
		{[]Rule{ActivateCounts, CommitAfterStaged}, "X was granted, and is not held"},
	}
	for _, test := range tests {
		config := chunks
		config.WithoutRules = test.without
		if got := config.violation(t); got != test.want {
			t.Errorf("without %v: found %q, want %q", test.without, got, test.want)
		}
	}
}

// TestComesToRest shows that the steps that are not chosen have no cycles. So they lead
// from each state to a quiet one, and the check of quiet states covers every run.
func TestComesToRest(t *testing.T) {
	for _, test := range affordable(small) {
		m := test.config.Model()
		d := m.NewDescent()
		m.CheckState = func(s State, _ bool) string {
			if !d.AlwaysEnds(s) {
				return "the system never comes to rest"
			}
			return ""
		}
		if report := m.Explore(); report.Violation != "" {
			t.Errorf("%s: %s\n%s", test.name, report.Violation, strings.Join(report.Trace, "\n"))
		}
	}
}
