package history

import "testing"

// latest is a superseding acquire with a key and a one-shot lease, which has the name of its owner.
func latest(call, ret int64, owner string, o Outcome) Operation {
	return on(call, ret, Operation{
		Kind: KindAcquire, Outcome: o, Owner: owner, IdempotencyKey: owner,
		IsOneShot: true, MayWait: true, Supersedes: true,
	})
}

func superseded(call, ret int64, owner, by string) Operation {
	op := latest(call, ret, owner, OutcomeSuperseded)
	op.Answer.Successor = Successor{Lease: by, Owner: by}
	return op
}

func TestSupersede(t *testing.T) {
	plain := func(op Operation) Operation {
		op.Supersedes = false
		return op
	}
	ofLease := func(lease string, op Operation) Operation {
		op.IsOneShot, op.Lease = false, lease
		return op
	}
	a, b := superseded(0, 20, "a", "b"), latest(10, 100, "b", OutcomeBlocked)
	grantedRetry := latest(30, 40, "a", OutcomeGranted)
	grantedRetry.Lease, grantedRetry.Token = "a", 1
	checkVerdicts(t, []verdict{
		{"a newer request", "", []Operation{a, b}},
		{"a chain", "", []Operation{a, superseded(10, 40, "b", "c"), latest(30, 100, "c", OutcomeBlocked)}},
		{"a waiter without supersede", "R33", []Operation{plain(a), b}},
		{"a successor without supersede", "R33", []Operation{a, plain(b)}},
		{"no successor", "R33", []Operation{a}},
		{"the lease of the successor", "", []Operation{a, ofLease("b", b)}},
		{"another lease", "R33", []Operation{a, ofLease("c", b)}},
		{"its own successor", "R33", []Operation{superseded(0, 20, "a", "a")}},
		{"a successor that comes later", "R33", []Operation{a, latest(30, 100, "b", OutcomeBlocked)}},
		{"a successor whose node has cancelled its wait", "", []Operation{a, latest(10, 15, "b", OutcomeNotDone)}},
		{"a successor that had ended", "R33", []Operation{
			latest(0, 10, "b", OutcomeBlocked), superseded(20, 30, "a", "b")}},
		{"a successor that may arrive late", "", []Operation{
			latest(0, 10, "b", OutcomeUnknown), superseded(20, 30, "a", "b")}},
		{"a retry learns of a successor that has ended", "", []Operation{
			latest(0, 5, "a", OutcomeUnknown), b, superseded(200, 210, "a", "b")}},
		{"a retry supersedes the successor", "R33", []Operation{
			latest(0, 5, "a", OutcomeUnknown), superseded(10, 40, "b", "a"), superseded(30, 50, "a", "b")}},
		{"a retry supersedes a later successor", "R33", []Operation{
			a, superseded(10, 40, "b", "c"), superseded(30, 60, "c", "a"), latest(50, 55, "a", OutcomeUnknown)}},
		{"the same response to a retry", "", []Operation{a, b, superseded(30, 40, "a", "b")}},
		{"another successor for a retry", "R33", []Operation{
			a, b, superseded(30, 40, "a", "c"), latest(35, 100, "c", OutcomeBlocked)}},
		{"a retry waits again", "R33", []Operation{a, b, latest(30, 90, "a", OutcomeBlocked)}},
		{"a retry is granted", "R33", []Operation{a, b, grantedRetry}},
	})
}
