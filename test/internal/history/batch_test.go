package history

import (
	"errors"
	"slices"
	"testing"
	"time"
)

func batched(op Operation) Operation {
	op.IsBatched = true
	return op
}

// answered is an acquire like that of lost, with a result that is no grant.
func answered(call, ret int64, owner string, o Outcome) Operation {
	op := during(call, ret, lost(call, owner))
	op.Outcome = o
	return op
}

// eventOf is an event of the second lease of the owner "a".
func eventOf(seen int64, e EventType, token int64) Operation {
	op := event(seen, e, "a2", token)
	op.Owner = "a"
	return op
}

// A node may repeat an ordinary request, and a leader may take back its grant. Neither excuses an operation of a batch.
// The first operation of each history is the one in question.
func TestBatchesPromiseMore(t *testing.T) {
	for name, c := range map[string]struct {
		rule string
		ops  []Operation
	}{
		"a lost acquire is granted twice": {"R31", []Operation{
			lost(0, "a"), event(10, EventAcquired, "a", 1), event(1500, EventExpired, "a", 1),
			eventOf(1600, EventAcquired, 2)}},
		"a grant precedes the one in the result": {"R13", []Operation{
			got(0, 60, "a", 2), eventOf(20, EventAcquired, 1), eventOf(30, EventReleased, 1)}},
		"a grant precedes a refusal": {"R13", []Operation{
			answered(0, 60, "a", OutcomeBlocked), event(20, EventAcquired, "a", 1), event(30, EventReleased, "a", 1)}},
		"a lost grant is taken back": {"S3", []Operation{
			lost(0, "a"), event(10, EventAcquired, "a", 1), event(30, EventReleased, "a", 1)}},
		"a grant is reported as ended within its TTL": {"S3", []Operation{
			answered(0, 500, "a", OutcomeNotHolder), read(10, 20, 1, held("a", 1))}},
		"a refused release ends the hold": {"S3", []Operation{
			release(20, 30, "a", 1, OutcomeNotHolder), got(0, 10, "a", 1), event(25, EventReleased, "a", 1)}},
		"a release is told of the end that it has caused": {"S3", []Operation{
			release(20, 30, "a", 1, OutcomeLeaseGone), got(0, 10, "a", 1)}},
	} {
		t.Run(name, func(t *testing.T) {
			if _, err := CheckLocks(c.ops, time.Minute); err != nil {
				t.Errorf("outside a batch: %v", err)
			}
			ops := slices.Clone(c.ops)
			ops[0] = batched(ops[0])
			_, err := CheckLocks(ops, time.Minute)
			if v, ok := errors.AsType[*Violation](err); !ok || v.Rule != c.rule {
				t.Errorf("in a batch: %v, want a violation of %s", err, c.rule)
			}
		})
	}
}

func TestGoodHistoriesOfBatches(t *testing.T) {
	for name, ops := range map[string][]Operation{
		"a grant expires before its replay": {
			batched(answered(0, 2000, "a", OutcomeNotHolder)), event(10, EventAcquired, "a", 1),
			event(1100, EventExpired, "a", 1)},
		"a grant is released by force before its replay": {
			batched(answered(0, 100, "a", OutcomeNotHolder)), read(10, 20, 1, held("a", 1)),
			force(30, 40, OutcomeDone, 1)},
		"a release is replayed after the next grant": {
			batched(got(0, 10, "a", 1)), batched(release(20, 500, "a", 1, OutcomeReleased)), got(40, 50, "b", 2)},
		"a late copy of an abandoned batch is granted": {
			batched(lost(0, "a")), got(100, 110, "b", 1), event(5000, EventAcquired, "a", 2)},
	} {
		t.Run(name, func(t *testing.T) {
			if _, err := CheckLocks(ops, time.Minute); err != nil {
				t.Error(err)
			}
		})
	}
}
