package history

import (
	"errors"
	"testing"
	"time"
)

// verdict is a history with the rule that it breaks, "" for none.
type verdict struct {
	name, rule string
	ops        []Operation
}

func checkVerdicts(t *testing.T, verdicts []verdict) {
	t.Helper()
	for _, c := range verdicts {
		_, err := CheckLocks(c.ops, time.Minute)
		v, isViolation := errors.AsType[*Violation](err)
		if c.rule == "" && err != nil || c.rule != "" && (!isViolation || v.Rule != c.rule) {
			t.Errorf("%s: got %v, want a violation of %q", c.name, err, c.rule)
		}
	}
}

// slotted makes an acquire one for slots out of three, which gets these numbers.
func slotted(op Operation, numbers ...int) Operation {
	op = in(op, ModePermit, max(1, len(numbers)), 3)
	op.WantsSlots, op.Answer.Slots.Numbers = true, numbers
	return op
}

func pooled(op Operation, pool []string, number int, resource string) Operation {
	op = slotted(op, number)
	op.Pool, op.Answer.Slots.Resources = pool, []string{resource}
	return op
}

func TestSlots(t *testing.T) {
	a, b := got(0, 10, "a", 1), got(20, 30, "b", 2)
	xyz, xzy := []string{"x", "y", "z"}, []string{"x", "z", "y"}
	holder := func(numbers ...int) Holder {
		return Holder{Lease: "a", Owner: "a", Mode: ModePermit, Permits: 1, Token: 1, Slots: Slots{Numbers: numbers}}
	}
	showing := func(op Operation, numbers ...int) Operation {
		op.Answer.Slots.Numbers = numbers
		return op
	}
	verify := on(20, 30, Operation{Kind: KindVerify, Outcome: OutcomeDone, Token: 1, Answer: Answer{IsValid: true}})
	acquired := in(event(20, EventAcquired, "a", 1), ModePermit, 0, 0)
	lostAcquire := slotted(lost(0, "a"))
	checkVerdicts(t, []verdict{
		{"different slots", "", []Operation{slotted(a, 0, 2), slotted(b, 1)}},
		{"one slot twice", "R32", []Operation{slotted(a, 0, 1), slotted(b, 1)}},
		{"a released slot", "", []Operation{slotted(a, 0), release(12, 25, "a", 1, OutcomeReleased), slotted(b, 0)}},
		{"a slot that is released later", "R32", []Operation{
			slotted(a, 0), slotted(b, 0), release(40, 50, "a", 1, OutcomeReleased)}},
		{"an expired slot", "", []Operation{slotted(a, 0), slotted(got(1100, 1110, "b", 2), 0)}},
		{"a smaller token for a slot", "S2", []Operation{
			slotted(got(0, 10, "a", 3), 0), release(12, 15, "a", 3, OutcomeReleased), slotted(b, 0)}},
		{"a holder that has not asked", "", []Operation{in(a, ModePermit, 2, 3), slotted(b, 0)}},
		{"slots without asking", "R32", []Operation{showing(in(a, ModePermit, 1, 3), 0)}},
		{"no slots", "R32", []Operation{slotted(a)}},
		{"too few slots", "R32", []Operation{in(slotted(a, 0), ModePermit, 2, 3)}},
		{"a slot beyond the limit", "R32", []Operation{slotted(a, 3)}},
		{"a negative slot", "R32", []Operation{slotted(a, -1)}},
		{"descending slots", "R32", []Operation{slotted(a, 1, 0)}},
		{"one slot for two permits", "R32", []Operation{slotted(a, 1, 1)}},
		{"the same slot on a retry", "", []Operation{
			key("k", slotted(a, 1)), key("k", slotted(got(20, 30, "a", 1), 1))}},
		{"another slot on a retry", "R32", []Operation{
			key("k", slotted(a, 1)), key("k", slotted(got(20, 30, "a", 1), 0))}},
		{"all show the slot", "", []Operation{
			slotted(a, 1), read(20, 30, 1, holder(1)), showing(verify, 1), showing(acquired, 1)}},
		{"a read of another slot", "R32", []Operation{slotted(a, 1), read(20, 30, 1, holder(0))}},
		{"a read without the slot", "R32", []Operation{slotted(a, 1), read(20, 30, 1, holder())}},
		{"a verify of another slot", "R32", []Operation{slotted(a, 1), showing(verify, 0)}},
		{"an event without the slot", "R32", []Operation{slotted(a, 1), acquired}},
		{"beside a lost grant", "", []Operation{lostAcquire, read(12, 15, 1, holder(0)), slotted(b, 1)}},
		{"the slot of a lost grant", "S6", []Operation{
			lostAcquire, read(12, 15, 1, holder(0)), slotted(b, 0), showing(during(40, 50, verify), 0)}},
		{"one pool", "", []Operation{pooled(a, xyz, 0, "x"), pooled(b, xyz, 1, "y")}},
		{"the name of another slot", "R32", []Operation{pooled(a, xyz, 0, "y")}},
		{"two pools", "R32", []Operation{pooled(a, xyz, 0, "x"), pooled(b, xzy, 1, "z")}},
		{"one pool after the other", "", []Operation{
			pooled(a, xyz, 0, "x"), release(12, 15, "a", 1, OutcomeReleased), pooled(b, xzy, 0, "x")}},
	})
}
