package waits

import "testing"

func TestRulesSuffice(t *testing.T) {
	Explore(KeyAndRetry, "").ExpectNoViolation(t, 19_276)
	Explore(KeyAndUnkeyed, "").ExpectNoViolation(t, 29_020)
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
		{WaitOverKeepsGrant, KeyAndRetry, takenBack},
		{CancelNamesSend, KeyAndRetry, takenBack},
		{ReplayIsRecipient, KeyAndRetry, takenBack},
		{RepeatIsRecipient, KeyAndUnkeyed, takenBack},
		{CancelDeletesKey, KeyAndRetry, refusedRetry},
		{KeyStaysWhileUsed, KeyAndRetry, grantedTwice},
		{CancelKeepsVoidKey, KeyAndRetry, afterWithdrawn},
		{NodeCancelsUnkeyed, KeyAndUnkeyed, ghostHolder},
		{WithdrawalCancels, KeyAndRetry, afterWithdrawn},
		{WithdrawalVoids, KeyAndRetry, afterWithdrawn},
		{WithdrawalSpares, KeyAndUnkeyed, takenBack},
		{ClientIgnoresGrant, KeyAndRetry, takenBack},
	} {
		t.Run(string(c.without), func(t *testing.T) { Explore(c.clients, c.without).ExpectViolation(t, c.violation) })
	}
}
