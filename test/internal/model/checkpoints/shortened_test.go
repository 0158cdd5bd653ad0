package checkpoints

import "testing"

func TestRulesSufficeForAChangedTTL(t *testing.T) { ExploreChangedTTL("").ExpectNoViolation(t, 17_636) }

// TestRulesAreNeededForAChangedTTL leaves out one rule at a time.
func TestRulesAreNeededForAChangedTTL(t *testing.T) {
	for rule, violation := range map[PromiseRule]string{
		LogsPromise:          endsEarly,
		ShortensAtProposal:   endsEarly,
		RenewsBeforeChange:   endsEarly,
		NoCheckpointInChange: endsEarly,
		NoLoweringInChange:   endsEarly,
		SuccessorKeeps:       endsEarly,
		StartsFromSmaller:    endsEarly,
		HandOverLowers:       startsAnew,
		HandOverCheckpoints:  startsAnew,
	} {
		t.Run(string(rule), func(t *testing.T) { ExploreChangedTTL(rule).ExpectViolation(t, violation) })
	}
}
