package lease

import (
	"slices"
	"testing"
)

func TestKeyRulesHaveOneRowForEachCase(t *testing.T) {
	var rows [keyEventCount][keyStateCount]int
	for _, row := range keyRules {
		for _, event := range row.events {
			for _, state := range row.states {
				rows[event][state]++
			}
		}
	}
	for event := range keyEventCount {
		for state, count := range rows[event] {
			if count != 1 {
				t.Errorf("event %d in state %d has %d rows", event, state, count)
			}
		}
	}
}

func TestKeyRulesKeepTheirPromises(t *testing.T) {
	mayGrant := []keyAction{applyCommand, applyUnlessSuperseded, replayUnlessUndone, joinWait, replayOutcome}
	for event := range keyEventCount {
		for state := range keyStateCount {
			action := keyActions[event][state]
			for promise, isBroken := range map[string]bool{
				"a request takes effect once (R8)":       action == applyCommand && state != keyAbsent,
				"an overtaken send has no effect (R27)":  event == onEarlierSend && slices.Contains(mayGrant, action),
				"a withdrawn key is never granted (R30)": state == keyWithdrawn && slices.Contains(mayGrant, action),
				"a pending request keeps its record":     state.isPending() && action == deleteRecord,
			} {
				if isBroken {
					t.Errorf("event %d in state %d breaks: %s", event, state, promise)
				}
			}
		}
	}
}
