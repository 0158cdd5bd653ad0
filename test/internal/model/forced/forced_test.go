package forced

import "testing"

func TestRulesSuffice(t *testing.T) { Explore("").ExpectNoViolation(t, 10_781) }

// TestRulesAreNeeded leaves out one rule at a time.
func TestRulesAreNeeded(t *testing.T) {
	for rule, violation := range map[Rule]string{
		ReadsAfterChange:   endedGrant,
		ReadsAfterLoss:     staleLoss,
		ReadForgetsLoss:    staleLoss,
		KeepsBeforeForget:  unnoticedLoss,
		ForgetsOnlyEarlier: unnoticedLoss,
		KeepsGreaterToken:  unnoticedLoss,
		NotesFirst:         unnoticedLoss,
		ChecksNotedToken:   unnoticedLoss,
		BarrierStopsGrants: overtaken,
		BarrierStopsQueue:  overtaken,
		BarrierExpires:     closedForever,
	} {
		t.Run(string(rule), func(t *testing.T) { Explore(rule).ExpectViolation(t, violation) })
	}
}
