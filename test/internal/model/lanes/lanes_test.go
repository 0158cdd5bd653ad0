package lanes

import "testing"

func TestRulesSuffice(t *testing.T) { Explore("").ExpectNoViolation(t, 358_889) }

// TestRulesAreNeeded leaves out one rule at a time.
func TestRulesAreNeeded(t *testing.T) {
	for without, violation := range map[Rule]string{
		Replays:            twice,
		RecordsRefusals:    falseRefusal,
		DropsSmaller:       twice,
		GreaterReplaces:    falseSuccess,
		ChecksGrant:        falseHolder,
		RecordsNodeRefusal: falseRefusal,
		RecordBeatsNode:    falseRefusal,
		OwnerReplays:       falseEnd,
		SkipsWrongGroup:    neverFinishes,
		FullRefuses:        twice,
		FullRecordsRelease: twice,
		MoveCopies:         twice,
		SourceKeeps:        twice,
		GreaterWins:        twice,
		EqualUnite:         twice,
		MoveRestartsAge:    twice,
		KeepsTwoMinutes:    twice,
		ExpiryNamesUse:     twice,
		BoundsFlight:       twice,
		Abandons:           twice,
		AwaitsFinal:        twice,
		WholeIsNoEnd:       falseRefusal,
	} {
		t.Run(string(without), func(t *testing.T) { Explore(without).ExpectViolation(t, violation) })
	}
}
