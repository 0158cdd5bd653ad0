package history

import (
	"errors"
	"testing"
	"time"
)

func TestR40AlternativeIsGrantedOnce(t *testing.T) {
	alternative := func(lock, lease string, outcome Outcome, token int64) Operation {
		return Operation{
			Kind: KindAcquire, IsAlternative: true, IsOneShot: true, MayWait: true, Namespace: "lab", Lock: lock,
			Owner: "job", IdempotencyKey: "k", Lease: lease, Outcome: outcome, Token: token, ReturnedAt: 10,
		}
	}
	granted, passedOver := alternative("x", "a", OutcomeGranted, 1), alternative("y", "", OutcomeUnknown, 0)
	readOfY := func(lease string) Operation {
		return Operation{
			Kind: KindRead, Namespace: "lab", Lock: "y", Outcome: OutcomeDone, ReturnedAt: 10,
			Answer: Answer{LastToken: 2, Holders: []Holder{{Lease: lease, Owner: "job", Mode: ModeExclusive, Token: 2}}},
		}
	}
	event := Operation{
		Kind: KindEvent, EventType: EventAcquired, Namespace: "lab", Lock: "y", Lease: "a", Owner: "job", Token: 2,
		Outcome: OutcomeDone, ReturnedAt: 10,
	}
	for name, c := range map[string]struct {
		then    Operation
		isWrong bool
	}{
		"a retry gets the same lock":     {granted, false},
		"an earlier send got another":    {readOfY("b"), false},
		"a retry gets another lock":      {alternative("y", "b", OutcomeGranted, 2), true},
		"a read shows the lease twice":   {readOfY("a"), true},
		"an event shows the lease twice": {event, true},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := CheckLocks([]Operation{granted, passedOver, c.then}, time.Minute)
			violation, isViolation := errors.AsType[*Violation](err)
			if c.isWrong && (!isViolation || violation.Rule != "R40") || !c.isWrong && err != nil {
				t.Errorf("got %v, want a violation of R40: %t", err, c.isWrong)
			}
		})
	}
}
