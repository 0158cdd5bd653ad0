package history

import "testing"

func TestRanks(t *testing.T) {
	ranked := func(rank int64, op Operation) Operation {
		op.Supersedes, op.Rank = true, rank
		return op
	}
	outranked := func(call, ret, rank int64, owner, by string, byRank int64) Operation {
		op := ranked(rank, superseded(call, ret, owner, by))
		op.Answer.Successor.Rank = byRank
		return op
	}
	clearing := func(call, ret int64, o Outcome) Operation {
		return on(call, ret, Operation{Kind: KindClearRank, Outcome: o})
	}
	const day = 24 * 60 * 60 * 1000
	five, released := ranked(5, got(10, 20, "a", 1)), release(21, 22, "a", 1, OutcomeReleased)
	four, waiting := ranked(4, got(50, 60, "b", 2)), ranked(6, latest(10, 30, "w", OutcomeBlocked))
	checkVerdicts(t, []verdict{
		{"an equal rank", "", []Operation{five, released, ranked(5, four)}},
		{"no rank", "", []Operation{five, released, got(50, 60, "b", 2)}},
		{"a smaller rank", "R41", []Operation{five, released, four}},
		{"a smaller rank that came first", "R41", []Operation{five, released, ranked(4, waits(got(0, 60, "b", 2)))}},
		{"a day later", "", []Operation{five, released, ranked(4, got(day+50, day+60, "b", 2))}},
		{"cleared", "", []Operation{five, released, clearing(30, 40, OutcomeDone), four}},
		{"perhaps cleared", "", []Operation{five, released, clearing(0, 5, OutcomeUnknown), four}},
		{"cleared too early", "R41", []Operation{five, released, clearing(0, 5, OutcomeDone), four}},
		{"cleared too late", "R41", []Operation{five, released, four, clearing(70, 80, OutcomeDone)}},
		{"superseded by a rank that has ended", "", []Operation{five, released, outranked(50, 60, 4, "b", "a", 5)}},
		{"after a greater one has given up", "R41", []Operation{waiting, outranked(15, 20, 5, "c", "w", 6), four}},
		{"superseded by a smaller rank", "R41", []Operation{waiting, outranked(0, 20, 7, "c", "w", 6)}},
		{"superseded by a refused try", "R41", []Operation{
			five, ranked(9, refused(25, 30)), outranked(40, 50, 6, "c", "refused", 9)}},
	})
}
