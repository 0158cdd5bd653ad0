package waits

import "testing"

func TestRulesSuffice(t *testing.T) {
	Explore(KeyAndRetry, "").ExpectNoViolation(t, 63_543)
	Explore(KeyAndUnkeyed, "").ExpectNoViolation(t, 71_339)
}

// TestRulesAreNeeded leaves out one rule at a time.
func TestRulesAreNeeded(t *testing.T) {
	for _, c := range []struct {
		without   Rule
		clients   Clients
		violation string
	}{
		{CancelsDetached, KeyAndRetry, ghostWaiter},
		{InheritsDetached, KeyAndRetry, ghostWaiter},
		{DeposedFailsCalls, KeyAndRetry, takenBack},
		{TakesBackUndelivered, KeyAndRetry, ghostHolder},
		{SparesEarlierTerms, KeyAndRetry, takenBack},
		{WaitOverKeepsGrant, KeyAndUnkeyed, takenBack},
		{CancelNamesSend, KeyAndUnkeyed, takenBack},
		{ReplayClaimsKey, KeyAndRetry, takenBack},
		{SparesSharedGrant, KeyAndRetry, takenBack},
		{CancelNamesIndex, KeyAndRetry, takenBack},
		{CancelDeletesKey, KeyAndRetry, refusedRetry},
		{RepeatProtectsHolder, KeyAndUnkeyed, takenBack},
		{NodeCancelsUnkeyed, KeyAndUnkeyed, ghostHolder},
		{NodeCancelsKey, KeyAndRetry, ghostHolder},
		{NodeSparesSharedKey, KeyAndRetry, takenBack},
		{WithdrawalCancels, KeyAndRetry, afterWithdrawn},
		{WithdrawalVoids, KeyAndRetry, afterWithdrawn},
		{WithdrawalSpares, KeyAndUnkeyed, takenBack},
		{ClientIgnoresGrant, KeyAndRetry, takenBack},
	} {
		t.Run(string(c.without), func(t *testing.T) { Explore(c.clients, c.without).ExpectViolation(t, c.violation) })
	}
}
