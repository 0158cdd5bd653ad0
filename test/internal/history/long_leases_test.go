package history

import (
	"testing"
	"time"
)

func TestLongLeases(t *testing.T) {
	const day = 24 * 60 * 60 * 1000
	permits := func(d time.Duration, op Operation) Operation {
		op.TTL = d
		return op
	}
	long := func(op Operation) Operation {
		op.LongTTL = 14 * 24 * time.Hour
		return permits(time.Hour, op)
	}
	freeze, renewal := long(got(10, 20, "a", 1)), long(alive(day, day+10, "a"))
	rival := func(at int64) Operation { return got(at, at+10, "b", 2) }
	checkVerdicts(t, []verdict{
		{"taken after its TTL", "", []Operation{freeze, rival(14*day + 20)}},
		{"taken within its TTL", "S1", []Operation{freeze, rival(13 * day)}},
		{"gone within its TTL", "S3", []Operation{freeze,
			during(day, day+10, Operation{Kind: KindKeepalive, Lease: "a", Outcome: OutcomeLeaseGone})}},
		{"a keepalive restarts the TTL", "S1", []Operation{freeze, renewal, rival(14*day + 20)}},
		{"a replay does not", "", []Operation{
			key("k", freeze), key("k", long(got(900, 910, "a", 1))), rival(14*day + 20)}},
		{"released", "", []Operation{freeze, release(30, 40, "a", 1, OutcomeReleased), rival(50)}},
		{"forced", "", []Operation{freeze, force(30, 40, OutcomeDone, 1), rival(50)}},
		{"a grant permits too much", "R26", []Operation{permits(61*time.Minute, freeze)}},
		{"a keepalive permits too much", "R26", []Operation{freeze, permits(61*time.Minute, renewal)}},
		{"the wait does not count", "", []Operation{permits(25*time.Hour, waits(long(got(0, day, "a", 1))))}},
		{"an ordinary lease", "", []Operation{permits(24*time.Hour, got(10, 20, "a", 1))}},
	})
}
