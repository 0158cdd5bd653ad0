//go:build slow

package early

func init() {
	systems = append(systems,
		system{"a duplicate and moves", withMoves(duplicate), 1_140_580},
		system{"a duplicate and failures", withFailures(duplicate), 574_910},
		system{"a retry and failures", withFailures(retry), 435_761},
		system{"moves and failures", withMoves(withFailures(reset)), 161_778},
		system{"moves, a second acquire and guessed tokens", withMoves(guesses), 424_440},
		system{"a forgotten request and moves", withMoves(forgotten), 365_428},
		system{"a forgotten request and expiry", withExpiry(forgotten), 33_171},
	)
}

func withMoves(c Config) Config {
	c.Moves, c.MovesHome, c.MovesLock = 2, true, true
	return c
}

func withExpiry(c Config) Config {
	c.Expires = true
	return c
}

func withFailures(c Config) Config {
	c.ChangesLeader, c.LosesMessages, c.HasReset = true, true, true
	return c
}
