package twopc

import (
	"flag"
	"slices"
	"strings"
	"testing"
)

var large = flag.Bool("model.large", false, "explore larger configurations too")

// maxStates limits the small configurations that are explored completely. The tag slow raises the limit.
var maxStates = 50_000

// The configurations. In Locks, 1 is the first participant, 2 the second, and 3 both.
var (
	two     = Config{Locks: []numberSet{3}, TokenLimit: 2}
	waiting = Config{Locks: []numberSet{3}, TokenLimit: 2, WaitsInQueue: true, HasRival: true}
	retry   = Config{Locks: []numberSet{1, 1}, TokenLimit: 3, HasRival: true, HasReleases: true}
	sharing = Config{Locks: []numberSet{1, 1}, TokenLimit: 3, HasRival: true, HasReleases: true, SharesLock: true}
	readers = Config{Locks: []numberSet{1, 1}, TokenLimit: 3, HasRival: true, HasReleases: true, HasReads: true}
	overlap = Config{Locks: []numberSet{3, 1}, TokenLimit: 2, HasRival: true, HasReleases: true}
	both    = Config{Locks: []numberSet{3, 3}, TokenLimit: 2}
	queues  = Config{Locks: []numberSet{3, 1}, TokenLimit: 2, WaitsInQueue: true, HasRival: true}
	direct  = Config{Locks: []numberSet{1, 1}, TokenLimit: 3, HasRival: true, HasReleases: true, GrantsDirectly: true}
)

// suffices is a configuration with its number of states. A different number shows that a
// change of the model has changed the explored system.
type suffices struct {
	name   string
	config Config
	states int
}

var small = []suffices{
	{"two participants", two, 27270},
	{"a transaction that waits", waiting, 76884},
	{"a retry", retry, 45407},
	{"a shared lock", sharing, 72754},
	{"grants without a transaction", direct, 64623},
	{"a retry and reads", readers, 139291},
	{"overlapping transactions", overlap, 632840},
	{"a retry in two participants", both, 992405},
	{"overlapping transactions that wait", queues, 1604151},
}

var larger = []suffices{
	{"overlapping transactions, three tokens",
		Config{Locks: []numberSet{3, 1}, TokenLimit: 3, HasRival: true, HasReleases: true}, 2793877},
	{"a retry in two participants, shared",
		Config{Locks: []numberSet{3, 3}, TokenLimit: 2, HasRival: true, HasReleases: true, SharesLock: true}, 2810391},
	{"overlapping transactions that wait, and reads",
		Config{Locks: []numberSet{3, 1}, TokenLimit: 2, HasRival: true, HasReleases: true, WaitsInQueue: true, HasReads: true}, 6011340},
	{"a retry in two participants that waits",
		Config{Locks: []numberSet{3, 3}, TokenLimit: 2, HasRival: true, HasReleases: true, WaitsInQueue: true}, 14920267},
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

// TestRulesAreNeeded leaves out one rule at a time and expects a certain fault.
func TestRulesAreNeeded(t *testing.T) {
	const (
		held     = "P1: a lease holds the lock after its Drop was acknowledged"
		lost     = "P1: L was granted the lock, but neither a hold nor an intent with that token is there"
		noRecord = "P1: a lease without a record holds the lock"
		rising   = "a later grant has no greater token"
	)
	tests := []struct {
		rule   Rule
		config Config
		want   string
	}{
		{FinishNamesToken, retry, "a hold was made that no decision granted"},
		{DropTakesIntents, two, held},
		{ReadsSettle, readers, `a read said "not held" though the holder had been told before`},
		{ReadsAskAfresh, readers, `a read said "not held" though the holder had been told before`},
		{ReleasesSettle, retry, `a release said "not holder" though the holder had been told before`},
		{TriesSettle, retry, `a try said "lock held" though it was free`},
		{IntentsExclude, sharing, rising},
		{HoldersGetIntents, retry, lost},
		{ReleasesAbort, retry, rising},
		{FreshNumbers, two, lost},
		{RemoteNamespacesAtBegin, two, noRecord},
		{RemoteNamespacesOnlyGrow, retry, noRecord},
		{BeginFirst, two, lost},
		{NoRecordDrops, two, "P1: an intent stays for ever"},
		{ConfirmedAnswers, two, lost},
		{QueueEntriesAsk, waiting, "P1: a queue entry stays for ever"},
		{UndrivenAborts, two, "the record of T1 stays for ever"},
		{EndAborts, two, "a lease that had ended was granted a lock"},
		{DecideNeedsPending, two, "a lease that had ended was granted a lock"},
		{RecordUntilFinished, two, lost},
		{EndingUntilDropped, two, "P1: an ended lease holds the lock for ever"},
		{RecordWithHolder, direct, noRecord},
	}
	if len(tests) != int(ruleCount)-1 {
		t.Errorf("%d rules are tested, there are %d", len(tests), ruleCount-1)
	}
	for i, test := range tests {
		t.Run(test.rule.String(), func(t *testing.T) {
			if test.rule != Rule(i+1) {
				t.Errorf("rule %v stands where %v should", test.rule, Rule(i+1))
			}
			config := test.config
			config.WithoutRule = test.rule
			report := config.Explore()
			t.Logf("%d states: %s\n%s", report.StateCount, report.Violation, strings.Join(report.Trace, "\n"))
			if report.Violation != test.want {
				t.Errorf("found %q, want %q", report.Violation, test.want)
			}
		})
	}
}

// TestComesToRest shows that, after all messages are lost, the steps that are not chosen
// have no cycles. All messages may be lost in any state, so a quiet state follows every
// state, and the check of quiet states covers every run.
func TestComesToRest(t *testing.T) {
	for _, test := range affordable(small) {
		if test.states > 150_000 {
			continue // the search keeps whole states in memory
		}
		m := test.config.Model()
		d := m.NewDescent()
		m.CheckState = func(s State, _ bool) string {
			if s.sentMessages == (messageSet{}) && !d.AlwaysEnds(s) {
				return "the system never comes to rest"
			}
			return ""
		}
		if report := m.Explore(); report.Violation != "" {
			t.Errorf("%s\n%s", report.Violation, strings.Join(report.Trace, "\n"))
		}
	}
}
