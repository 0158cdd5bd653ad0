package registration

import "testing"

var (
	withoutMoves = Limits{Requests: 2, Registers: 3, Trims: 2}
	withMoves    = Limits{Requests: 1, Registers: 1, Trims: 1, Moves: 3}
)

func TestRulesSuffice(t *testing.T) {
	Explore(withoutMoves, "").ExpectNoViolation(t, 12_402)
	Explore(withMoves, "").ExpectNoViolation(t, 92_340)
}

// TestRulesAreNeeded leaves out one rule at a time.
func TestRulesAreNeeded(t *testing.T) {
	for _, c := range []struct {
		without   Rule
		limits    Limits
		violation string
	}{
		{ChecksTicket, withoutMoves, unlisted},
		{TicketComesFirst, withoutMoves, unlisted},
		{NeedsLiveLease, withoutMoves, leftOver},
		{RegistersAfresh, withoutMoves, unlisted},
		{ComparesNumber, withoutMoves, unlisted},
		{TrimAlwaysRaises, withoutMoves, unlisted},
		{TrimSparesWaiters, withoutMoves, leftOver},
		{DropAlwaysRaises, withoutMoves, leftOver},
		{DropCancelsWaits, withoutMoves, leftOver},
		{ActivateRaises, withMoves, unlisted},
		{ThawRaises, withMoves, unlisted},
		{RaisesAbove, withMoves, unlisted},
		{CounterFollows, withMoves, unlisted},
		{SplitsAfresh, withMoves, unlisted},
	} {
		t.Run(string(c.without), func(t *testing.T) { Explore(c.limits, c.without).ExpectViolation(t, c.violation) })
	}
}
